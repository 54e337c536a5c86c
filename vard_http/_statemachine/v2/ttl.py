"""Computes expiry times and finds the nodes that expire next (v2 contract 8).

The index consists of a dictionary from path to expiry time and a heap of (time, path) entries. Only
the dictionary is authoritative, because removing an entry from the middle of a heap would need a
search. Every time in the dictionary is also in the heap. A heap entry is stale, and is skipped, if
the dictionary has another time for its path or none at all.

All members must expire the same nodes in the same order. The order therefore depends on the time
and the path, which are replicated, and never on the heap's layout, which is not.
"""

from heapq import heapify, heappop, heappush
from typing import Final

from vard_http._util.units import NANOSECONDS_PER_SECOND

_INT64_MIN: Final = -(2**63)
_INT64_MAX: Final = 2**63 - 1
_YEAR_2000: Final = 946_684_800 * NANOSECONDS_PER_SECOND
_STALE_ENTRY_ALLOWANCE: Final = 64
"""The heap may exceed twice the live entries by this many, so a small one is rarely rebuilt."""


def expiration(now: int, ttl: int) -> int:
    """Returns the time that is `ttl` seconds (a uint64) after `now`, both in nanoseconds.

    An int64 ends in the year 2262. For a later time it returns 0, which the store treats as "no
    TTL". etcd lets the sum wrap instead, so that such a key can expire at once.
    """
    expires = now + ttl * NANOSECONDS_PER_SECOND
    return expires if expires <= _INT64_MAX else 0


def normalize_expiry(expires: int) -> int:
    """Returns the expiry that set and create store: a time before the year 2000 means no TTL."""
    return expires if expires >= _YEAR_2000 else 0


def remaining_seconds(expires: int, now: int) -> int:
    """Returns the seconds until `expires`, rounded up.

    The difference saturates as it does in Go.
    """
    distance = expires - now
    if not _INT64_MIN <= distance <= _INT64_MAX:
        distance = _INT64_MIN if distance < 0 else _INT64_MAX
    return -(-distance // NANOSECONDS_PER_SECOND)


class TTLIndex:
    """Orders paths by expiry time, and by path for equal times.

    Stale heap entries stay until they reach the top. Once they outnumber the live ones the heap is
    rebuilt, so it never holds much more than twice the live paths.
    """

    def __init__(self) -> None:
        self.expires: dict[bytes, int] = {}
        """Maps each path to its expiry time. Only this class may change it."""
        self._heap: list[tuple[int, bytes]] = []

    def __len__(self) -> int:
        return len(self.expires)

    def set(self, path: bytes, expires: int) -> None:
        """Sets the expiry time of `path`; 0 means never."""
        if not expires:
            self.discard(path)
            return
        self.expires[path] = expires
        heappush(self._heap, (expires, path))
        self._compact()

    def discard(self, path: bytes) -> None:
        """Removes the expiry time of `path`, if it has one."""
        self.expires.pop(path, None)
        self._compact()

    def pop_due(self, cutoff: int) -> bytes | None:
        """Removes and returns the path that expires first, or None if that is after `cutoff`."""
        heap = self._heap
        while heap and heap[0][0] <= cutoff:
            expires, path = heappop(heap)
            if self.expires.get(path) == expires:
                del self.expires[path]
                return path
        return None

    def cutoff(self, now: int, limit: int) -> int:
        """Returns `now`, or the earlier time by which `limit` paths expire (more with ties).

        It visits the heap's entries in order without removing them, using a second heap.
        """
        heap = self._heap
        frontier = [(heap[0][0], 0)] if heap else []
        while frontier and frontier[0][0] <= now:
            expires, position = heappop(frontier)
            if self.expires.get(heap[position][1]) == expires:  # the entry is not stale
                limit -= 1
            if not limit:
                return expires
            # In a binary heap, the children of position n are at 2n + 1 and 2n + 2.
            for child in range(2 * position + 1, min(2 * position + 3, len(heap))):
                heappush(frontier, (heap[child][0], child))
        return now

    def _compact(self) -> None:
        if len(self._heap) > 2 * len(self.expires) + _STALE_ENTRY_ALLOWANCE:
            self._heap = [(expires, path) for path, expires in self.expires.items()]
            heapify(self._heap)
