"""Counts the voters that take part in the quorum, for `vardctl check`.

Whom the check reaches says little, as it may run behind a tunnel. So the leader's own count comes
first. etcd and versions before 0.13.0 report none, and do not tell whether a silent member votes.
"""

from collections.abc import Collection
from typing import NamedTuple

from vard_http._features.monitoring.diagnosis.metrics import MemberMetrics
from vard_http._features.monitoring.diagnosis.snapshot import ClusterSnapshot


class QuorumCount(NamedTuple):
    """Holds the number of voters, and how many of them could store a write now."""

    voters: int
    active: int
    has_leader: bool
    """False also if the leader is about to lose its role."""
    is_certain: bool
    """If false, more voters may be active, or fewer members may vote."""

    @property
    def needed(self) -> int:
        return self.voters // 2 + 1


def count_quorum(snapshot: ClusterSnapshot, hung: Collection[str]) -> QuorumCount:
    """Counts the voters. `hung` has the IDs of the members that report a disk that hangs."""
    members = {id: sample.metrics for id, sample in snapshot.samples().items()}
    witness = max(members.values(), key=_authority, default=None)
    if witness is None:
        return QuorumCount(len(snapshot.members), 0, has_leader=False, is_certain=False)
    reported = witness.responding_voters
    if reported and witness.role == "leader":
        # A leader stays for an election timeout after most voters have gone.
        present = sum(responds or id in members for id, responds in reported.items())
        has_leader = 2 * present > len(reported)
        return QuorumCount(len(reported), sum(reported.values()), has_leader, is_certain=True)
    voters = list(reported) or _presumed_voters(snapshot, has_leader=bool(witness.leader))

    def is_active(id: str) -> bool:
        if id not in members:
            return reported.get(id, id == witness.leader)
        # A member that responds to us but does not follow the leader may be partitioned from it.
        return members[id].leader == witness.leader and id not in hung

    # A follower names its leader until the election timeout, even if it no longer hears it.
    has_leader = witness.leader in members or (bool(witness.leader) and is_active(witness.leader))
    is_certain = 2 * sum(id in hung for id in voters) >= len(voters)
    return QuorumCount(len(voters), sum(map(is_active, voters)), has_leader, is_certain)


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
