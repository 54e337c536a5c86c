"""Selects which actions of a run take place, so that a failing run can be minimized.

Faults, requests and message faults are numbered, and each derives its randomness only from the seed
and its number. Omitting one of them therefore does not change the others.
"""

from collections import Counter
from collections.abc import Hashable

Action = tuple[Hashable, ...]
"""An action is its kind, followed by the values that identify it within that kind."""

_ODD = 0x9E3779B97F4A7C15
_WORD = (1 << 64) - 1


def bits(*key: int) -> int:
    """Returns 64 pseudo-random bits derived from `key`. They are the same in every process."""
    mixed = (hash(key) * _ODD) & _WORD
    mixed ^= mixed >> 29
    return (mixed * _ODD) & _WORD


class Schedule:
    """Permits all actions, or those in `only`. `taken` lists the permitted ones in order."""

    def __init__(self, only: frozenset[Action] | None = None) -> None:
        self.taken: list[Action] = []
        self.counts: Counter[str] = Counter()
        self._only = only

    def permits(self, action: Action) -> bool:
        """Returns whether `action` should take place, and records it if so."""
        if self._only is not None and action not in self._only:
            return False
        self.taken.append(action)
        return True

    def count(self, kind: str) -> None:
        """Counts an event of this kind in `counts`."""
        self.counts[kind] += 1
