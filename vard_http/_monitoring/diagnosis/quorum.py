"""Counts the voters that take part in the quorum, for `vardctl check`.

Whom the check reaches says little, as it may run behind a tunnel. So the leader's own count comes
first. etcd reports none, and does not tell whether a silent member votes.
"""

from typing import Final, NamedTuple

from vard_http._monitoring.diagnosis.metrics import MemberMetrics
from vard_http._monitoring.diagnosis.snapshot import ClusterSnapshot

_DEFAULT_REQUEST_TIMEOUT_SECONDS: Final = 7.0


class QuorumCount(NamedTuple):
    """Holds the number of voters, and how many of them could store a write now."""

    voters: int
    active: int
    has_leader: bool
    """False also if the leader is about to lose its role."""
    is_certain: bool
    """If false, more voters may be active, or fewer members may vote."""
    full: int = 0
    """This many voters are not active because their disks are full."""

    @property
    def needed(self) -> int:
        return self.voters // 2 + 1


def count_quorum(snapshot: ClusterSnapshot) -> QuorumCount:
    """Counts the voters."""
    members = {id: sample.metrics for id, sample in snapshot.samples().items()}
    witness = max(members.values(), key=_authority, default=None)
    if witness is None:
        return QuorumCount(len(snapshot.members), 0, has_leader=False, is_certain=False)
    unable = {id for id, member in members.items() if not _can_store(member)}
    full = {id for id in unable if "disk" in members[id].no_space_causes}
    reported = witness.responding_voters
    if reported and witness.role == "leader":
        # A leader stays for an election timeout after most voters have gone.
        present = sum(responds or id in members for id, responds in reported.items())
        has_leader = 2 * present > len(reported)
        active = sum(responds and id not in unable for id, responds in reported.items())
        return QuorumCount(
            len(reported),
            active,
            has_leader,
            is_certain=True,
            full=len(full.intersection(reported)),
        )
    voters = list(reported) or _presumed_voters(snapshot, has_leader=bool(witness.leader))

    def is_active(id: str) -> bool:
        if id not in members:
            return reported.get(id, id == witness.leader)
        # A member that responds to us but does not follow the leader may be partitioned from it.
        return members[id].leader == witness.leader and id not in unable

    # A follower names its leader until the election timeout, even if it no longer hears it.
    has_leader = witness.leader in members or (bool(witness.leader) and is_active(witness.leader))
    is_certain = 2 * sum(id in unable for id in voters) >= len(voters)
    active = sum(map(is_active, voters))
    return QuorumCount(len(voters), active, has_leader, is_certain, len(full.intersection(voters)))


def _can_store(member: MemberMetrics) -> bool:
    """Returns false if the member's disk hangs or is full. A voter of vard_http reports that."""
    if member.id in member.responding_voters:
        return member.responding_voters[member.id]
    # A member that is only short of space still follows its leader.
    is_full = "disk" in member.no_space_causes and not member.leader
    return not is_full and (member.disk_stalled_seconds or 0.0) < _DEFAULT_REQUEST_TIMEOUT_SECONDS


def _authority(member: MemberMetrics) -> tuple[bool, int, bool, bool]:
    """Ranks a member as a source. One that is cut off can have the highest term, but no leader."""
    return bool(member.leader), member.term, member.role == "leader", bool(member.responding_voters)


def _presumed_voters(snapshot: ClusterSnapshot, *, has_leader: bool) -> list[str]:
    """Returns all members but those that are evidently learners."""
    learners = {metrics.id for _, metrics in snapshot.named_metrics() if metrics.role == "learner"}
    voters = [member for member in snapshot.members if member.id not in learners]
    started = [member for member in voters if member.client_urls]
    # There could be no leader if those that have never started were needed.
    if has_leader and 2 * len(started) <= len(voters):
        voters = started
    return [member.id for member in voters]
