"""Minimizes the steps that are needed to reproduce a difference."""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

SHRINK_TIMEOUT_SECONDS = 2.0
"""While shrinking, watches get only this long to become equal, because many replays fail."""


class Failure(Protocol):
    """Describes a difference: `what` differs, at which `step`, and the steps `done` up to it."""

    @property
    def what(self) -> str: ...

    @property
    def step(self) -> Any: ...

    @property
    def done(self) -> Sequence[Any]: ...


def shrink[F: Failure](failure: F, replay: Callable[[Sequence[Any]], F | None]) -> F:
    """Removes ever shorter runs of steps for as long as the same kind of difference remains.

    `replay` runs steps on two fresh servers. A step that refers to an index of the original run may
    lose its meaning, so the result is small but not always minimal.
    """
    size = max(len(failure.done) // 2, 1)
    while True:
        end = len(failure.done)
        while end > 0:
            start = max(end - size, 0)
            smaller = replay([*failure.done[:start], *failure.done[end:]])
            if smaller is not None and _same_kind(smaller, failure):
                failure = smaller
            end = min(start, len(failure.done))
        if size == 1:
            return failure
        size = max(size // 2, 1)


def _same_kind(first: Failure, second: Failure) -> bool:
    return first.what == second.what and first.step.category == second.step.category
