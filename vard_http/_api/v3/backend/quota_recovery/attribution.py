"""Finds the prefixes at fault, from the live keys alone, so that all members find the same ones.

They are those of the data that filled the last tenth of the capacity. The size of a prefix does not
matter, because the largest is often the one that the store is there for.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence, Set
from operator import attrgetter
from typing import Final, NamedTuple

from vard_http._api.common.accounting.prefixes import parent_of, prefix_of
from vard_http._api.v3.backend.quota_recovery import policy
from vard_http._api.v3.backend.quota_recovery.policy import SMALL_BYTES, Put, Usage
from vard_http._replica.write_limits import (
    FULL_LEVEL,
    LOCK_LEVEL,
    RESERVE,
    RESERVE_LEVEL,
    SUSPECT_LEVEL,
    UPDATE_LEVEL,
)

MIN_SHARE: Final = RESERVE / 5
"""A prefix has to hold this share of the capacity to be at fault."""

NO_DIRECTORY: Final = b""
"""Stands for all keys outside any directory, not for all keys."""


class SampledKey(NamedTuple):
    """Describes a live key, which stands for `size` bytes of itself and its neighbours."""

    key: bytes
    created: int
    modified: int
    size: int
    is_lock: bool


class Fault(NamedTuple):
    """Holds the prefixes of the newest keys, those of the newest values, and those with many locks.

    The first two differ if one client rewrites old keys while another creates new ones. The keys do
    not show which of them has filled the store, so each is limited only in what it does.
    """

    creating: Set[bytes] = frozenset()
    writing: Set[bytes] = frozenset()
    leasing: Set[bytes] = frozenset()

    def max_level(self, put: Put) -> float:
        """Returns the level up to which `put` may add live data."""
        prefixes = set(prefixes_of(put.key))
        is_writing = bool(prefixes & self.writing)
        if put.old_size:
            if put.new_size - put.old_size <= SMALL_BYTES:
                return UPDATE_LEVEL
            return FULL_LEVEL if is_writing else RESERVE_LEVEL
        if policy.is_lock(put.new_size, put.lease) and not prefixes & self.leasing:
            return LOCK_LEVEL
        if not prefixes & self.creating:
            return RESERVE_LEVEL
        return FULL_LEVEL if is_writing else SUSPECT_LEVEL


def find_fault(sample: Sequence[SampledKey], usage: Usage) -> Fault:
    """Returns the prefixes that fill the resource, or would if it were full now."""
    min_bytes = MIN_SHARE * usage.capacity
    return Fault(
        creating=_deepest(_last_to_fit(sample, "created", usage), min_bytes),
        writing=_deepest(_last_to_fit(sample, "modified", usage), min_bytes),
        leasing=_deepest((key for key in sample if key.is_lock), min_bytes),
    )


def _last_to_fit(sample: Sequence[SampledKey], order: str, usage: Usage) -> Iterator[SampledKey]:
    """Yields the newest data within the capacity. Whoever uses the reserve is not at fault."""
    top = min(usage.live, usage.capacity)
    bottom = top - round(RESERVE * usage.capacity)
    end = usage.live
    for key in sorted(sample, key=attrgetter(order), reverse=True):
        start = end - key.size
        if start < top:
            yield key._replace(size=min(end, top) - max(start, bottom))
        if start <= bottom:
            return
        end = start


def _deepest(keys: Iterable[SampledKey], min_bytes: float) -> Set[bytes]:
    """Returns the prefixes that hold `min_bytes` of the keys, unless a deeper one does too."""
    sizes: Counter[bytes] = Counter()
    for key in keys:
        for prefix in prefixes_of(key.key):
            sizes[prefix] += key.size
    large = {prefix for prefix, size in sizes.items() if size >= min_bytes}
    return large.difference(*map(_ancestors, large))


def prefixes_of(key: bytes) -> list[bytes]:
    """Returns the prefixes that a key counts toward, deepest first."""
    prefix = prefix_of(key)
    return [prefix, *_ancestors(prefix)]


def _ancestors(prefix: bytes) -> Iterator[bytes]:
    if prefix and not prefix.endswith(b"/"):
        yield NO_DIRECTORY
    while parent := parent_of(prefix):
        yield parent
        prefix = parent
