"""Decides whether a leader should transfer its leadership, and to whom. It is pure.

| cause | the leader | the successor |
| --- | --- | --- |
| hang | has completed no write for an election timeout | has stored more, and can be elected |
| slow disk | has needed 100 ms for each recent write | writes five times as fast |
| priority | has led for 5 s, or was elected with 0 | has a higher priority, and is not slow |

Every cause compares two members, so leadership stays where it is if all disks are slow. No two
causes can undo each other: a member that is too slow to keep the leadership is too slow to get it.

Disks that lag in turn would still pass the leadership round and round. Each election restarts the
transfer of a snapshot and the TTLs of leases, so neither would ever end. Therefore a leader that
has recently lost the leadership for its disk gives it up again only for a long hang.
"""

from collections.abc import Sequence
from enum import Enum
from typing import Final, NamedTuple

SLOW_WRITE_SECONDS: Final = 0.1
SLOWER_FACTOR: Final = 5

HANG_FACTOR: Final = 10
"""A step of a checkpoint takes several syncs, so a slow disk pauses for longer than one write."""

LONG_HANG_ELECTION_TIMEOUTS: Final = 5
"""With the default settings, this is still shorter than the request timeout."""

FIT_FACTOR: Final = 2
"""A slow member gets the leadership for its priority only if it is not this much slower."""

SETTLE_SECONDS: Final = 5.0
"""Priority waits this long after an election or a restart: that member may be about to stop."""

_MIN_SUSTAINED_WRITES: Final = 3
_SUSTAINED_SECONDS: Final = 2.0


class Cause(Enum):
    HANGS = "its disk hangs"
    SLOW = "its disk is far slower than another member's"
    PRIORITY = "another member has a higher priority"


class Leader(NamedTuple):
    priority: int
    led_seconds: float
    stalled_seconds: float
    """The job in progress has not completed a write for this long."""
    sustained_write_seconds: float
    """See `sustained`."""
    voters: int
    was_transferred: bool = False
    """The previous leader has chosen it, perhaps in order to stop or to be removed."""
    was_reelected: bool = False
    """Its disk has recently cost it the leadership of an earlier term."""


class Candidate(NamedTuple):
    """A voter that has responded recently."""

    id: int
    priority: int
    write_seconds: float | None
    """None if its version does not report it."""
    match_index: int
    is_caught_up: bool
    is_ahead: bool
    """Its disk has entries that the leader's lacks."""
    connected_seconds: float


class Transfer(NamedTuple):
    to: int
    cause: Cause


def sustained(write_seconds: Sequence[float], capacity: int) -> float:
    """Returns the fastest of the latest writes, or 0 if they are too few to show a lasting state.

    `write_seconds` has the newest last, and never more than `capacity`.
    """
    total = 0.0
    for count, seconds in enumerate(reversed(write_seconds), start=1):
        total += seconds
        if count == capacity or (count >= _MIN_SUSTAINED_WRITES and total >= _SUSTAINED_SECONDS):
            return min(write_seconds[-count:])
    return 0.0


def choose_transfer(
    leader: Leader, candidates: Sequence[Candidate], election_timeout: float
) -> Transfer | None:
    """Returns None if the leader should stay."""
    # A leader whose disk hangs cannot vote, but it still serves reads and renews leases.
    # A voter that does not respond counts, as it may be cut off only from the leader.
    hung = 1 + sum(_hangs_too(leader, each) for each in candidates)
    can_elect = 2 * hung < leader.voters
    for cause, qualifies in (
        (Cause.HANGS, lambda each: can_elect and _relieves_hang(leader, each, election_timeout)),
        (Cause.SLOW, lambda each: not leader.was_reelected and _is_far_faster(leader, each)),
        (Cause.PRIORITY, lambda each: _is_preferred(leader, each)),
    ):
        if qualified := [*filter(qualifies, candidates)]:
            return Transfer(max(qualified, key=_rank).id, cause)
    return None


def _rank(candidate: Candidate) -> tuple[bool, int, int]:
    return candidate.is_caught_up, candidate.priority, candidate.match_index


def _hangs_too(leader: Leader, candidate: Candidate) -> bool:
    return HANG_FACTOR * (candidate.write_seconds or 0.0) > leader.stalled_seconds


def _relieves_hang(leader: Leader, candidate: Candidate, election_timeout: float) -> bool:
    timeouts = LONG_HANG_ELECTION_TIMEOUTS if leader.was_reelected else 1
    limit = max(timeouts * election_timeout, HANG_FACTOR * (candidate.write_seconds or 0.0))
    return candidate.is_ahead and leader.stalled_seconds >= limit


def _is_far_faster(leader: Leader, candidate: Candidate) -> bool:
    """A slow leader still serves at full speed, so it is better than one with the priority 0."""
    if candidate.write_seconds is None or not (candidate.is_caught_up and candidate.priority):
        return False
    limit = max(SLOW_WRITE_SECONDS, SLOWER_FACTOR * candidate.write_seconds)
    return leader.sustained_write_seconds >= limit


def _is_preferred(leader: Leader, candidate: Candidate) -> bool:
    if candidate.priority <= leader.priority or not candidate.is_caught_up:
        return False
    is_settled = min(leader.led_seconds, candidate.connected_seconds) >= SETTLE_SECONDS
    if not is_settled and (leader.priority or leader.was_transferred):
        return False
    limit = max(SLOW_WRITE_SECONDS, FIT_FACTOR * leader.sustained_write_seconds)
    return (candidate.write_seconds or 0.0) < limit
