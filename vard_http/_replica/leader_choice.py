"""Decides whether a leader should transfer its leadership, and to whom. It is pure.

A leader that cannot commit gives way to any follower that could. One rule covers every other
`Cause`: the successor must reach every member that the leader reaches, and must have followed it
without a break for the time of its backoff (`transfer_backoff`).

If the disks of a majority are slow or hang, the leader stays, and still serves reads and leases.
"""

from collections.abc import Collection, Mapping
from enum import Enum
from typing import Final, NamedTuple

from vard_http.raft.configuration import is_quorum
from vard_http.raft.messages import Configuration

SLOW_WRITE_SECONDS: Final = 0.1
SLOWER_FACTOR: Final = 5

HANG_FACTOR: Final = 10
"""A step of a checkpoint takes several syncs, so a slow disk pauses for longer than one write."""

MAX_STUCK_ELECTION_TIMEOUTS: Final = 5
"""A leader that cannot commit or store waits for a backoff only this long, as others wait too."""

SETTLE_SECONDS: Final = 5.0
"""A higher priority or a wider reach must last this long: a member may be starting or stopping."""


class Cause(Enum):
    BLOCKED = "it cannot commit, and another member can"
    HANGS = "its disk hangs"
    SLOW = "its disk is far slower than another member's"
    PRIORITY = "another member has a higher priority"
    REACH = "another member reaches more members"


class Follower(NamedTuple):
    """Describes a voter or a learner that has responded recently."""

    id: int
    priority: int
    write_seconds: float | None
    """Includes the write in progress. It is None if the member's version does not report it."""
    reached: Collection[int]
    """The members that it can exchange messages with, including itself and the leader."""
    match_index: int
    is_caught_up: bool
    steady_seconds: float
    """It has responded to this leader without a break for this long."""
    backoff_seconds: float = 0.0
    wider_reach_seconds: float = 0.0
    """For this long it has heard everyone whom the leader hears, and a further member."""


class Leader(NamedTuple):
    id: int
    priority: int
    configuration: Configuration
    followers: Mapping[int, Follower]
    election_timeout: float
    blocked_seconds: float
    """Writes have waited for this long, and none has been committed."""
    stalled_seconds: float
    """Its disk has not completed the write in progress for this long."""
    is_behind: bool
    """Its disk lacks a committed entry, so the disks of others work."""
    sustained_write_seconds: float
    """Each of its recent writes has taken at least this long."""
    was_transferred: bool = False
    """The previous leader has chosen it, perhaps in order to stop or to be removed."""
    gives_way_if_slow: bool = True


class Transfer(NamedTuple):
    to: int
    cause: Cause


def choose_transfer(leader: Leader) -> Transfer | None:
    """Returns the best successor with its cause, or None if the leader should stay."""
    for follower in sorted(leader.followers.values(), key=_rank, reverse=True):
        if follower.id in leader.configuration.voters and (cause := _find_cause(leader, follower)):
            return Transfer(follower.id, cause)
    return None


def _rank(follower: Follower) -> tuple[bool, int, int]:
    return follower.is_caught_up, follower.priority, follower.match_index


def _find_cause(leader: Leader, follower: Follower) -> Cause | None:
    stuck_seconds = max(leader.blocked_seconds, leader.stalled_seconds)
    can_wait = stuck_seconds < MAX_STUCK_ELECTION_TIMEOUTS * leader.election_timeout
    if can_wait and follower.steady_seconds < follower.backoff_seconds:
        return None
    if _cannot_commit(leader):
        return Cause.BLOCKED if _would_commit(leader, follower, leader.blocked_seconds) else None
    reaches_all = all(member in follower.reached for member in leader.followers)
    if not (reaches_all and follower.is_caught_up):
        return None
    if leader.is_behind and _would_commit(leader, follower, leader.stalled_seconds):
        return Cause.HANGS
    # A slow leader still serves at full speed, so it is better than one with the priority 0.
    may_replace = leader.gives_way_if_slow and follower.priority > 0
    if may_replace and _is_far_slower(leader.sustained_write_seconds, follower.write_seconds):
        return Cause.SLOW
    if _is_far_slower(follower.write_seconds, leader.sustained_write_seconds):
        return None
    if follower.priority == leader.priority and follower.wider_reach_seconds >= SETTLE_SECONDS:
        return Cause.REACH
    is_settled = follower.steady_seconds >= SETTLE_SECONDS
    is_due = is_settled or not (leader.priority or leader.was_transferred)
    return Cause.PRIORITY if follower.priority > leader.priority and is_due else None


def _cannot_commit(leader: Leader) -> bool:
    """Returns whether writes wait because its disk hangs, or too few of its followers can store."""
    timeout = leader.election_timeout
    storing = _storing(leader, [leader.id, *leader.followers], timeout)
    has_cause = leader.id not in storing or not is_quorum(leader.configuration, storing)
    return has_cause and leader.blocked_seconds >= timeout


def _would_commit(leader: Leader, follower: Follower, waited_seconds: float) -> bool:
    """Returns whether the follower and a quorum that it reaches write far faster than that wait."""
    storing = _storing(leader, follower.reached, waited_seconds / HANG_FACTOR)
    has_waited = waited_seconds >= leader.election_timeout
    return has_waited and follower.id in storing and is_quorum(leader.configuration, storing)


def _storing(leader: Leader, members: Collection[int], limit_seconds: float) -> list[int]:
    """Returns the members whose writes take less than the limit, or are unknown to the leader."""
    writes = {member: follower.write_seconds for member, follower in leader.followers.items()}
    writes[leader.id] = leader.stalled_seconds
    return [member for member in members if (writes.get(member) or 0) < limit_seconds]


def _is_far_slower(seconds: float | None, other: float | None) -> bool:
    """Returns whether a write of `seconds` is slow, and far slower than one of `other` seconds.

    A disk whose time is unknown is neither slower nor faster.
    """
    if seconds is None or other is None:
        return False
    return seconds >= max(SLOW_WRITE_SECONDS, SLOWER_FACTOR * other)
