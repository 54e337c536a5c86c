"""Leases: what is replicated of them, and what the leader alone knows (contract 5).

All members know a lease's id, its granted TTL and its keys. When it ends is known to the leader
only: keepalives are not replicated, and a new leader gives every lease its full time again.
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import nsmallest
from typing import Final

import msgspec

from vard_http.mvcc.errors import LEASE_EXISTS, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE

MAX_TTL: Final = 9_000_000_000
MAX_REVOKED: Final = 500
"""Leases that the leader ends at one look."""

_NANOSECONDS: Final = 1_000_000_000
_REVOKED_AGAIN: Final = 3 * _NANOSECONDS
_NEVER: Final = 1 << 63


class Lease(msgspec.Struct, gc=False):
    """`ttl` is in seconds, as granted."""

    id: int
    ttl: int
    keys: set[bytes] = msgspec.field(default_factory=set)


class Leases:
    """The leases of the cluster; the leader is told of each that is granted or ends."""

    def __init__(self) -> None:
        self._leases: dict[int, Lease] = {}
        self.on_grant: Callable[[Lease], None] = lambda _: None
        self.on_end: Callable[[Lease], None] = lambda _: None

    def __iter__(self) -> Iterator[Lease]:
        return iter(self._leases.values())

    def __len__(self) -> int:
        return len(self._leases)

    def get(self, number: int) -> Lease | None:
        return self._leases.get(number)

    def find(self, number: int) -> Lease:
        """Raises StatusError if there is no such lease."""
        lease = self._leases.get(number)
        if lease is None:
            raise LEASE_NOT_FOUND.error()
        return lease

    def grant(self, number: int, ttl: int) -> Lease:
        """Raises StatusError."""
        if ttl > MAX_TTL:
            raise LEASE_TTL_TOO_LARGE.error()
        if number in self._leases:
            raise LEASE_EXISTS.error()
        lease = self._leases[number] = Lease(number, ttl)
        self.on_grant(lease)
        return lease

    def end(self, lease: Lease) -> None:
        """Forget a lease whose keys are deleted."""
        del self._leases[lease.id]
        self.on_end(lease)

    def move(self, key: bytes, old: int, new: int) -> None:
        """Take `key` from lease `old` to lease `new`; 0 is none."""
        if old and (lease := self._leases.get(old)) is not None:
            lease.keys.discard(key)
        if new:
            self._leases[new].keys.add(key)


class Deadlines:
    """When each lease ends, on the leader; times are in nanoseconds of one clock.

    A lease that has ended is asked to be revoked, again after a while if that got lost, and cannot
    be renewed any more.
    """

    def __init__(self, leases: Leases, now: int, extra: int) -> None:
        """Every lease gets its full time, and `extra` more."""
        self._ends = {lease.id: now + lease.ttl * _NANOSECONDS + extra for lease in leases}
        self._ended: set[int] = set()
        self._earliest = now
        """No lease ends before this."""

    def begin(self, lease: Lease, now: int) -> None:
        """Give a lease its full time from `now` on."""
        self._ends[lease.id] = end = now + lease.ttl * _NANOSECONDS
        self._earliest = min(self._earliest, end)

    def renew(self, lease: Lease, now: int) -> bool:
        """As `begin`, but False for a lease that has ended.

        A leader that stood still may not know yet that another one has revoked it.
        """
        if lease.id in self._ended or self._ends[lease.id] <= now:
            return False
        self.begin(lease, now)
        return True

    def in_order(self, leases: Iterable[Lease]) -> list[Lease]:
        """`leases` by when they end."""
        return sorted(leases, key=lambda lease: self._ends[lease.id])

    def remaining(self, lease: Lease, now: int) -> int:
        """Whole seconds that are left, rounded down; -1 once the lease has ended."""
        if lease.id in self._ended:
            return -1
        return max(-1, (self._ends[lease.id] - now) // _NANOSECONDS)

    def forget(self, lease: Lease) -> None:
        self._ends.pop(lease.id, None)
        self._ended.discard(lease.id)

    def due(self, now: int) -> list[int]:
        """The ids of leases to be revoked now, those that ended first first."""
        if now < self._earliest:
            return []
        late = ((end, number) for number, end in self._ends.items() if end <= now)
        chosen = [number for _, number in nsmallest(MAX_REVOKED, late)]
        self._ended.update(chosen)
        for number in chosen:
            self._ends[number] = now + _REVOKED_AGAIN
        self._earliest = min(self._ends.values(), default=_NEVER)
        return chosen
