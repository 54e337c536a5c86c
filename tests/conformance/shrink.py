"""Finding the few steps of a seed that a difference needs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol, TypeVar


class Failure(Protocol):
    """A difference: what it is, at which step, and all steps up to this one."""

    @property
    def what(self) -> str: ...

    @property
    def step(self) -> Any: ...

    @property
    def done(self) -> Sequence[Any]: ...


F = TypeVar("F", bound=Failure)


def shrink(found: F, replay: Callable[[Sequence[Any]], F | None]) -> F:
    """Drops ever smaller runs of steps as long as the same kind of difference remains.

    `replay` does the steps to a fresh pair of servers. Steps that name an index of the original
    run may lose their meaning, so the result is small, not always the smallest.
    """
    size = max(len(found.done) // 2, 1)
    while True:
        end = len(found.done)
        while end > 0:
            start = max(end - size, 0)
            fewer = replay([*found.done[:start], *found.done[end:]])
            if fewer is not None and _same_kind(fewer, found):
                found = fewer
            end = min(start, len(found.done))
        if size == 1:
            return found
        size = max(size // 2, 1)


def _same_kind(one: Failure, other: Failure) -> bool:
    return one.what == other.what and one.step.category == other.step.category
