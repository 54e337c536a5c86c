"""Leases: what is replicated of them, and what the leader alone knows (contract 5).

All members know a lease's id, its granted TTL and its keys. When it ends is known to the leader
only: keepalives are not replicated, and a new leader gives every lease its full time again.
"""

from collections.abc import Callable, Iterable, Iterator
from heapq import heapify, heappop, heappush
from typing import Final

import msgspec

from vard_http.v3.mvcc.errors import LEASE_EXISTS, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE

MAX_TTL_SECONDS: Final = 9_000_000_000
MAX_REVOKED_PER_CHECK: Final = 500
"""Leases that the leader revokes at one check."""
MAX_EXAMINED_PER_CHECK: Final = 10_000
"""Deadlines that it examines at one check; most belong to leases that were renewed since."""

_NANOSECONDS_PER_SECOND: Final = 1_000_000_000


class Lease(msgspec.Struct, gc=False):
    """`ttl` is in seconds, as granted."""

    id: int
    ttl: int
    keys: set[bytes] = msgspec.field(default_factory=set)


class Leases:
    """The leases of the cluster; the leader is told of each that is granted or ends."""

    def __init__(self) -> None:
        self._leases: dict[int, Lease] = {}
        self.drop_callbacks()

    def drop_callbacks(self) -> None:
        """Stop reporting grants and revocations."""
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
        if ttl > MAX_TTL_SECONDS:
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


class LeaseClock:
    """The time by which leases age, in nanoseconds from 0 on.

    It follows the monotonic clock for at most `max_step` after each `advance`, and then stops. The
    leader advances it whenever it has shown that it can renew leases. It never runs faster than
    the monotonic clock, so a stall can only lengthen a lease.
    """

    def __init__(self, monotonic: int, max_step: int) -> None:
        self._max_step = max_step
        self._advanced_at = monotonic
        self._time = 0

    def read(self, monotonic: int) -> int:
        return self._time + min(monotonic - self._advanced_at, self._max_step)

    def advance(self, monotonic: int) -> int:
        """Let the clock run on, and return the time up to which leases may be expired now.

        After a stall that is the time before it: renewals may still wait in the sockets.
        """
        stalled = monotonic - self._advanced_at > self._max_step
        before, self._time = self._time, self.read(monotonic)
        self._advanced_at = monotonic
        return before if stalled else self._time


class Deadlines:
    """When each lease expires, on the leader; times are nanoseconds of a LeaseClock.

    A heap has an entry for each lease, at or before its deadline. A renewal leaves that entry
    where it is, and `due` moves it when it comes up, so a keepalive takes constant time.
    """

    def __init__(self, leases: Leases, now: int, extra: int) -> None:
        """Every lease gets its full time, and `extra` more."""
        self._deadlines = {
            lease.id: now + lease.ttl * _NANOSECONDS_PER_SECOND + extra for lease in leases
        }
        self._rebuild_heap()

    def _rebuild_heap(self) -> None:
        self._heap = [(end, number) for number, end in self._deadlines.items()]
        heapify(self._heap)

    def renew(self, lease: Lease, now: int) -> None:
        """Give a lease, which may be new, its full time from `now` on."""
        previous = self._deadlines.get(lease.id)
        self._deadlines[lease.id] = end = now + lease.ttl * _NANOSECONDS_PER_SECOND
        if previous is None or end < previous:
            heappush(self._heap, (end, lease.id))

    def in_order(self, leases: Iterable[Lease]) -> list[Lease]:
        """Sort `leases` by their deadlines."""
        return sorted(leases, key=lambda lease: self._deadlines[lease.id])

    def remaining(self, lease: Lease, now: int) -> int:
        """Return the whole seconds that are left, rounded down."""
        return max(0, (self._deadlines[lease.id] - now) // _NANOSECONDS_PER_SECOND)

    def is_expired(self, lease: Lease, now: int) -> bool:
        return self._deadlines[lease.id] <= now

    def forget(self, lease: Lease) -> None:
        """Drop a revoked lease. Its heap entry stays until such entries are the majority."""
        self._deadlines.pop(lease.id, None)
        if len(self._heap) > 2 * len(self._deadlines) + MAX_REVOKED_PER_CHECK:
            self._rebuild_heap()

    def requeue(self, lease: Lease) -> None:
        """Watch a lease again that was due but has not been revoked."""
        if (end := self._deadlines.get(lease.id)) is not None:
            heappush(self._heap, (end, lease.id))

    def due(self, now: int) -> list[int]:
        """Take the ids of expired leases, earliest first; see `requeue`."""
        heap, expired = self._heap, dict[int, None]()
        for _ in range(MAX_EXAMINED_PER_CHECK):
            if not heap or heap[0][0] > now or len(expired) == MAX_REVOKED_PER_CHECK:
                break
            number = heappop(heap)[1]
            end = self._deadlines.get(number)
            if end is None:
                continue
            if end <= now:
                expired[number] = None  # a dict, because a lease may have two entries
            else:
                heappush(heap, (end, number))
        return list(expired)
