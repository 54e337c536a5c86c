"""Copies of a core, as many as a search has branches."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from copy import copy
from typing import Any, TypeVar

from vard_http.raft import Raft
from vard_http.raft.log import Log
from vard_http.raft.progress import Progress
from vard_http.raft.read_queue import ReadQueue
from vard_http.raft.state import State

T = TypeVar("T")

_OWN = (Raft, State, Log, Progress, ReadQueue)


def copied(value: T) -> T:
    """A copy of the core that shares with it only what never changes."""
    kind: Any = type(value)
    if isinstance(value, list | set | deque):
        return kind(value)  # type: ignore[no-any-return]
    if isinstance(value, dict):
        return kind((key, copied(held)) for key, held in value.items())  # type: ignore[no-any-return]
    if isinstance(value, _OWN):
        twin = copy(value)
        for name in attributes(value):
            setattr(twin, name, copied(getattr(value, name)))
        return twin
    return value


def attributes(value: object) -> Sequence[str]:
    """The names of an object's variables."""
    return getattr(value, "__slots__", None) or list(vars(value))
