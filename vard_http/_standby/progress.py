"""What the leader knows beyond the replicated state. The lag needs no clock of the source."""

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from vard_http._replica import ServerReplica
from vard_http._standby import messages
from vard_http._standby.errors import Postponed
from vard_http._standby.fence_watch import FenceWatch
from vard_http._util.units import NANOSECONDS_PER_SECOND

_MAX_SAMPLES: Final = 10_000

_FRESH_SECONDS: Final = 1.0
"""A standby that has all of a sample which is at most this old has no lag."""


class Comparison(NamedTuple):
    """Holds a comparison of keys that another connection can continue."""

    started_ns: int
    revision: int
    next_key: bytes


def stored_bound_ns(replica: ServerReplica) -> int:
    """Returns a time by which the stored copy had every write of the source, or 0.

    A seeding erases the time of the last verification. No copy is older than its cluster.
    """
    state = replica.mvcc.standby
    incarnation = replica.machine.incarnation_applier.incarnation
    return (state.verified_at_ns if state else 0) or (incarnation.time_ns if incarnation else 0)


class Progress:
    def __init__(self, now_ns: Callable[[], int], complete_at_ns: int) -> None:
        self.url = ""
        self.problem = "the leader has not reached the source yet"
        self.hash_problem = ""
        self.hash_problem_revision = 0
        self.is_seeding = False
        self.lacks_passwords = False
        self.postponed: Postponed | None = None
        self.next_snapshot_at = 0.0
        self.comparison: Comparison | None = None
        self.compared_at: float | None = None
        self.doubtful_leases: set[int] = set()
        """These have lost a key, and so may have been revoked and granted with another TTL."""
        self.is_source_unreachable = False
        self.is_source_stopped = False
        """Is known only during an abort."""
        self.fence_watch = FenceWatch()
        self.old_source_url = ""
        self.old_source_comparison: messages.Comparison = "unknown"
        self.source_revision = 0
        self.reached_ns = 0
        """The time of the last sample that the copy has reached."""
        self._now_ns = now_ns
        self._complete_at_ns = complete_at_ns or now_ns()
        """The standby has every write that the source had acknowledged by this time."""
        self._unreached: deque[tuple[int, int]] = deque(maxlen=_MAX_SAMPLES)

    def sample(self, at_ns: int, source_revision: int) -> None:
        self.source_revision = max(self.source_revision, source_revision)
        self._unreached.append((at_ns, source_revision))

    def inherit(self, caught_up_ns: int) -> None:
        """Takes over an earlier leader's bound, because the last verification may be a day old."""
        if caught_up_ns:
            self._complete_at_ns = caught_up_ns - int(_FRESH_SECONDS * NANOSECONDS_PER_SECOND)

    def forget_samples(self) -> None:
        self.source_revision = 0
        self.comparison = self.compared_at = None
        self._unreached.clear()

    def reach(self, revision: int) -> None:
        while self._unreached and self._unreached[0][1] <= revision:
            self._complete_at_ns, _ = self._unreached.popleft()
            self.reached_ns = self._complete_at_ns

    @property
    def lag_seconds(self) -> float:
        """Returns how far the copy is behind the source.

        It is an upper bound, which keeps growing while the source cannot be reached.
        """
        seconds = max(0, self._now_ns() - self._complete_at_ns) / NANOSECONDS_PER_SECOND
        return seconds if self._unreached or seconds > _FRESH_SECONDS else 0.0

    @property
    def obstacle(self) -> Postponed | None:
        """Returns why a snapshot that is still needed was given up."""
        return self.postponed if self.is_seeding or self.lacks_passwords else None
