"""Decides whether a membership change is allowed (v2 contract 13.2 to 13.4).

`validate` checks a change against the current members. The leader applies `filter_admissible` just
before it appends a change. quorum_rule.py has the rule that protects the quorum.
"""

from collections.abc import Callable, Iterable, Sequence

from vard_http._replica.cluster.succession import predecessors, rejoining
from vard_http._replica.errors import (
    ChangeRefused,
    MemberConflict,
    MemberRemoved,
    MemberUnknown,
)
from vard_http._statemachine import (
    ChangeContext,
    Cluster,
    MemberRecord,
    decode_change_context,
    encode_change_context,
)
from vard_http.raft import CONFIGURATION, Change, Configuration, Proposal, decode_change


def validate(cluster: Cluster, change: Change, max_learners: int = 1) -> None:
    """Checks that `change` is consistent with the current members.

    Raises MemberConflict, MemberRemoved or MemberUnknown, or ChangeRefused if it violates
    a rule about learners.
    """
    # The operation "learn" adds a learner, and "add" promotes a learner to a voter.
    if change.node in cluster.removed:
        raise MemberRemoved("membership: ID removed")
    exists = change.node in cluster.members
    if change.operation == "learn" and exists:
        raise MemberConflict("membership: ID exists")
    if change.operation != "learn" and not exists:
        raise MemberUnknown("membership: ID not found")
    context = decode_change_context(change.context)
    new_urls = context.peer_urls
    if change.operation == "learn" and (old := _predecessor(cluster, change.node)) is not None:
        # A successor shares its predecessor's URLs, and has its own limit instead of the learners'.
        for other in rejoining(cluster):
            if other.id != old or next(predecessors(cluster, other)) in cluster.members:
                raise ChangeRefused(f"member {other.id:x} rejoins first; remove it if it is lost")
        return
    others = (other for other in cluster.members.values() if other.id != change.node)
    if any(url in new_urls for other in others for url in other.peer_urls):
        raise MemberConflict("membership: peerURL exists")
    learners = len(cluster.members) - len(cluster.voters)
    if change.operation == "learn" and context.learner and learners >= max_learners:
        raise ChangeRefused("etcdserver: too many learner members in cluster")
    if change.operation == "add" and not cluster.members[change.node].learner:
        raise ChangeRefused("etcdserver: can only promote a learner member")


def _predecessor(cluster: Cluster, member: int) -> int | None:
    """Returns the ID of the member that `member` succeeds, or None.

    Raises MemberRemoved if an operator has removed that predecessor in the meantime.
    """
    old = next(predecessors(cluster, MemberRecord(member, ())), None)
    if old in cluster.removed:
        raise MemberRemoved("membership: ID removed")
    return old


def missing_promotion(cluster: Cluster, configuration: Configuration) -> Change | None:
    """Returns a change that makes both agree about a member's role. They must be of one index.

    A new voter is at first a learner to Raft. The reverse is left by --force-new-cluster on a
    learner, and by a fault of 0.7 and 0.8. Raft cannot take a vote back, so the list follows it.
    """
    for member in cluster.members.values():
        if member.id in configuration.learners and not member.learner:
            return Change("add", member.id)
        # Once a successor is listed as a voter, nothing would remove its predecessor.
        has_predecessor = next(predecessors(cluster, member), None) in cluster.members
        if member.id in configuration.voters and member.learner and not has_predecessor:
            context = ChangeContext(member.peer_urls, cluster.changed_at)
            return Change("add", member.id, encode_change_context(context))
    return None


def filter_admissible(
    proposals: Iterable[Proposal], basis: int | None, in_sync: Callable[[int], bool]
) -> Sequence[Proposal]:
    """Returns `proposals` without the membership changes that must not be appended now.

    A change is dropped if it was validated against another membership than `basis` (a value of
    `Cluster.changed_at`), or if it promotes a learner that is not `in_sync`. A `basis` of None
    drops all changes. The proposer retries a dropped change.

    Because only the leader makes this comparison, each change is made at most once, and only to the
    membership that it was validated for.
    """

    def is_admissible(proposal: Proposal) -> bool:
        if proposal.kind != CONFIGURATION:
            return True
        change = decode_change(proposal.data)
        is_current = decode_change_context(change.context).basis == basis
        return is_current and (change.operation != "add" or in_sync(change.node))

    return [proposal for proposal in proposals if is_admissible(proposal)]
