"""Copies a Raft core, so that each branch of the search has its own."""

from collections import deque
from collections.abc import Sequence
from copy import copy
from typing import Any

from vard_http.raft import Raft
from vard_http.raft.log import Log
from vard_http.raft.progress import Progress
from vard_http.raft.read_queue import ReadQueue
from vard_http.raft.state import State

_OWN = (Raft, State, Log, Progress, ReadQueue)


def copied[T](value: T) -> T:
    """Returns a copy that shares only immutable objects with the original."""
    kind: Any = type(value)
    if isinstance(value, list | set | deque):
        return kind(value)  # type: ignore[no-any-return]
    if isinstance(value, dict):
        return kind((key, copied(item)) for key, item in value.items())  # type: ignore[no-any-return]
    if isinstance(value, _OWN):
        duplicate = copy(value)
        for name in attributes(value):
            setattr(duplicate, name, copied(getattr(value, name)))
        return duplicate
    return value


def attributes(value: object) -> Sequence[str]:
    """Returns the names of an object's attributes."""
    return getattr(value, "__slots__", None) or list(vars(value))
