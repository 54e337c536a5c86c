"""The strict reconfiguration check of 0.12.0, which went by open connections."""

from collections.abc import Callable
from typing import Final

from vard_http._member.replica.errors import MembershipError
from vard_http._member.statemachine import Cluster

HEALTH_INTERVAL_SECONDS: Final = 5.0

_TOO_FEW_STARTED = "etcdserver: re-configuration failed due to not enough started members"

IsConnected = Callable[[int], bool]
"""An IsConnected returns whether a member has been connected for long enough to count as healthy.
"""


def check_add(cluster: Cluster, connected: IsConnected, *, learner: bool = False) -> None:
    """Checks that the cluster keeps its quorum if a member is added that has not started yet.

    Raises MembershipError unless the quorum after the change has started and is connected. The
    exception is a single member that adds a second one.
    """
    members = cluster.voters
    # A member has a name only after its first start.
    started = sum(member.has_started for member in members)
    is_single_member = started == len(members) == 1
    if not learner and started < _quorum(len(members) + 1) and not is_single_member:
        raise MembershipError(_TOO_FEW_STARTED)
    quorum = _quorum(len(members) if learner or is_single_member else len(members) + 1)
    if sum(connected(member.id) for member in members) < quorum:
        raise MembershipError("etcdserver: unhealthy cluster")


def check_remove(cluster: Cluster, member: int, connected: IsConnected, *, reachable: bool) -> None:
    """Checks that the cluster keeps its quorum without `member`.

    Raises MembershipError if too few of the other voters have started or are connected. The second
    condition does not apply if `member` is not `reachable`, since its removal then loses nothing.
    """
    voters = cluster.voters
    others = [other for other in voters if other.id != member]
    if len(others) == len(voters) and member in cluster.members:
        return  # Removing a learner does not affect the quorum.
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
