"""Which changes of members may be made: etcd's guard and its validation (contract 13.2 to 13.4)."""

from collections.abc import Callable, Iterable, Sequence

from vard_http.raft import CONFIGURATION, Change, Proposal, decode_change
from vard_http.replica.errors import MemberConflict, MemberRemoved, MembershipError, MemberUnknown
from vard_http.statemachine import Cluster, decode_change_context

_TOO_FEW_STARTED = "etcdserver: re-configuration failed due to not enough started members"

IsConnected = Callable[[int], bool]
"""Whether a member has been connected to this one for long enough to count on it."""


def check_add(cluster: Cluster, connected: IsConnected, *, learner: bool = False) -> None:
    """Whether the cluster can bear one more member that has not started, here a voter.

    Raises MembershipError if too few members have started for the quorum with it, or if not all
    are connected. A single member may always add a second, and started members a `learner`.
    """
    members = cluster.voters
    started = sum(bool(member.name) for member in members)
    alone = started == len(members) == 1
    if not learner and started < _quorum(len(members) + 1) and not alone:
        raise MembershipError(_TOO_FEW_STARTED)
    if not all(connected(member.id) for member in members):
        raise MembershipError("etcdserver: unhealthy cluster")


def check_remove(cluster: Cluster, member: int, connected: IsConnected, *, reachable: bool) -> None:
    """Whether the cluster can do without `member`; one that is not `reachable` is no loss.

    Raises MembershipError if too few others have started, or are connected, for a quorum of them.
    """
    voters = cluster.voters
    others = [other for other in voters if other.id != member]
    if len(others) == len(voters) and member in cluster.members:
        return  # a learner
    started = sum(bool(other.name) for other in others)
    if started < _quorum(len(others)):
        raise MembershipError(_TOO_FEW_STARTED)
    if not reachable:
        return
    active = sum(connected(other.id) for other in voters)
    if active - 1 < _quorum(len(voters) - 1):
        raise MembershipError("etcdserver: unhealthy cluster")


def _quorum(members: int) -> int:
    return members // 2 + 1


def validate(cluster: Cluster, change: Change) -> None:
    """Whether `change` makes sense for the members as they are.

    Raises MemberConflict, MemberRemoved, MemberUnknown, or MembershipError about learners.
    """
    if change.node in cluster.removed:
        raise MemberRemoved("membership: ID removed")
    known = change.node in cluster.members
    if change.operation == "learn" and known:
        raise MemberConflict("membership: ID exists")
    if change.operation != "learn" and not known:
        raise MemberUnknown("membership: ID not found")
    reason = decode_change_context(change.context)
    wanted = reason.peer_urls
    others = (other for other in cluster.members.values() if other.id != change.node)
    if any(url in wanted for other in others for url in other.peer_urls):
        raise MemberConflict("membership: peerURL exists")
    learners = len(cluster.members) - len(cluster.voters)
    if change.operation == "learn" and reason.learner and learners:
        raise MembershipError("etcdserver: too many learner members in cluster")
    if change.operation == "add" and not cluster.members[change.node].learner:
        raise MembershipError("etcdserver: can only promote a learner member")


def filter_admissible(
    proposals: Iterable[Proposal], basis: int | None, in_sync: Callable[[int], bool]
) -> Sequence[Proposal]:
    """`proposals` without the changes of members that were decided on another `basis`.

    And without promotions of learners that are not `in_sync`.

    This makes the leader the one place where a change is compared with the members that it
    changes: each is made once at most, and on no other members than it was validated for. Without
    a basis no change may be made now. Whoever proposed will do so again.
    """

    def is_admissible(proposal: Proposal) -> bool:
        if proposal.kind != CONFIGURATION:
            return True
        change = decode_change(proposal.data)
        same = decode_change_context(change.context).basis == basis
        return same and (change.operation != "add" or in_sync(change.node))

    return [proposal for proposal in proposals if is_admissible(proposal)]
