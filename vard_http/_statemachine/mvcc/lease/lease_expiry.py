"""Tracks when leases expire (v3 contract 5). It is used only on the leader.

Keepalives are not replicated, so a new leader gives every lease its full TTL again, or the time of
its checkpoint. The caller supplies the time and proposes the revocations; see
v3/leases/lessor.py.
"""

from collections.abc import Iterable
from heapq import heapify, heappop, heappush
from typing import Final

from vard_http._statemachine.mvcc.lease.leases import Lease, Leases
from vard_http._util.units import NANOSECONDS_PER_SECOND

MAX_REVOKED_PER_CHECK: Final = 500

MAX_EXAMINED_PER_CHECK: Final = 10_000
"""One check pops at most this many heap entries. Most belong to leases that were renewed since."""

_SLOW_STEP_FACTOR: Final = 3
"""A round can wait for three writes: the leader's, a follower's, and the leader's next."""


class LeaseClock:
    """Measures the time by which leases age, in nanoseconds starting at 0.

    It follows the monotonic clock for at most `max_step` after each `advance`, and then stops. The
    leader advances it whenever it has shown that it can renew leases. It never runs faster than
    the monotonic clock, so a stall can only lengthen a lease.

    A longer gap of up to `max_slow_step` may be a stall, or the pace of a cluster with slow disks.
    The first one counts as a stall, and allows for similar gaps in the near future. Time is never
    added afterwards, because that would shorten a lease that was renewed while the clock stood.
    """

    def __init__(self, monotonic: int, max_step: int, max_slow_step: int = 0) -> None:
        self._max_step = max_step
        self._max_slow_step = max_slow_step
        self._step = max_step
        self._slow_until = monotonic
        self._advanced_at = monotonic
        self._time = 0

    def read(self, monotonic: int) -> int:
        """Returns the lease time that corresponds to a reading of the monotonic clock."""
        return self._time + min(monotonic - self._advanced_at, self._step)

    def advance(self, monotonic: int) -> int:
        """Lets the clock run on, and returns the time up to which leases may be expired now.

        After a stall this is the time before the stall, because renewals may still be waiting in
        the sockets.
        """
        gap = monotonic - self._advanced_at
        stalled = gap > self._step
        previous = self._time
        self._time = self.read(monotonic)
        self._advanced_at = monotonic
        if self._max_step < gap <= self._max_slow_step:
            self._step = min(_SLOW_STEP_FACTOR * gap, self._max_slow_step)
            self._slow_until = monotonic + self._max_slow_step
        elif monotonic > self._slow_until:
            self._step = self._max_step
        return previous if stalled else self._time


class Deadlines:
    """Tracks the deadline of each lease, in nanoseconds of a LeaseClock.

    A heap has an entry for each lease, at or before its deadline. A renewal leaves that entry
    where it is, and `due` moves it when it reaches the top, so a keepalive takes constant time.
    """

    def __init__(self, leases: Leases, now: int, extra: int) -> None:
        """Gives every lease its checkpoint's time or its full TTL, plus `extra` nanoseconds."""
        self._deadlines = {
            lease.id: now + (lease.checkpoint or lease.ttl) * NANOSECONDS_PER_SECOND + extra
            for lease in leases
        }
        self._heap: list[tuple[int, int]] = []
        self._rebuild_heap()

    def _rebuild_heap(self) -> None:
        self._heap = [(deadline, lease_id) for lease_id, deadline in self._deadlines.items()]
        heapify(self._heap)

    def renew(self, lease: Lease, now: int) -> None:
        """Gives a new or existing lease its full TTL from `now` on."""
        previous = self._deadlines.get(lease.id)
        deadline = now + lease.ttl * NANOSECONDS_PER_SECOND
        self._deadlines[lease.id] = deadline
        # The deadline moves earlier if the previous one included the `extra` of a new leader.
        if previous is None or deadline < previous:
            heappush(self._heap, (deadline, lease.id))

    def in_order(self, leases: Iterable[Lease]) -> list[Lease]:
        """Returns `leases` sorted by deadline."""
        return sorted(leases, key=lambda lease: self._deadlines[lease.id])

    def remaining(self, lease: Lease, now: int) -> int:
        """Returns the lease's remaining time in seconds, rounded down."""
        return max(0, (self._deadlines[lease.id] - now) // NANOSECONDS_PER_SECOND)

    def remaining_rounded_up(self, lease: Lease, now: int) -> int:
        """Returns a number of seconds that is no less than the lease's remaining time."""
        return max(0, -((now - self._deadlines[lease.id]) // NANOSECONDS_PER_SECOND))

    def is_expired(self, lease: Lease, now: int) -> bool:
        return self._deadlines[lease.id] <= now

    def forget(self, lease: Lease) -> None:
        """Drops a revoked lease. Its heap entry stays until stale entries are the majority."""
        self._deadlines.pop(lease.id, None)
        if len(self._heap) > 2 * len(self._deadlines) + MAX_REVOKED_PER_CHECK:
            self._rebuild_heap()

    def requeue(self, lease: Lease) -> None:
        """Puts back a lease that `due` returned but that has not been revoked."""
        deadline = self._deadlines.get(lease.id)
        if deadline is not None:
            heappush(self._heap, (deadline, lease.id))

    def due(self, now: int) -> list[int]:
        """Pops expired leases from the heap and returns their IDs, earliest first."""
        heap = self._heap
        # The dict serves as an ordered set, because a lease may have two heap entries.
        expired: dict[int, None] = {}
        for _ in range(MAX_EXAMINED_PER_CHECK):
            if not heap or heap[0][0] > now or len(expired) == MAX_REVOKED_PER_CHECK:
                break
            _, lease_id = heappop(heap)
            deadline = self._deadlines.get(lease_id)
            if deadline is None:
                # The lease has been revoked.
                continue
            if deadline <= now:
                expired[lease_id] = None
            else:
                # The lease was renewed after this entry was pushed.
                heappush(heap, (deadline, lease_id))
        return list(expired)
