"""Decides whether a membership change would cost the quorum (--strict-reconfig-check). It is pure.

A change is rejected if the members that respond would be no majority of the voters afterwards.
The exception is etcd's: a single voter may add a second one, which cannot respond yet.
"""

from collections.abc import Collection, Set
from typing import Final

import msgspec

from vard_http._config.identity import format_id
from vard_http._replica.errors import ChangeRefused
from vard_http._statemachine import Cluster, decode_change_context
from vard_http.raft import Change, Operation

_TOO_FEW_STARTED: Final = "etcdserver: re-configuration failed due to not enough started members"


class ChangeRequest(msgspec.Struct, frozen=True):
    """Holds what the rule needs to know of a change. It is a format between versions."""

    id: int
    """Stays the same when the change is proposed again."""
    operation: Operation
    member: int
    is_learner: bool = False
    """An added member is not promoted automatically."""
    is_strict: bool = True
    """False if the member that got the request runs with --strict-reconfig-check=false."""


def request_of(change: Change, *, is_strict: bool) -> ChangeRequest:
    """Returns the request that a proposed change belongs to."""
    context = decode_change_context(change.context)
    return ChangeRequest(
        context.request_id, change.operation, change.node, context.learner, is_strict
    )


def required_voters(voters: Set[int], request: ChangeRequest) -> Set[int]:
    """Returns the members of which a majority must respond: the voters after the change."""
    match request.operation:
        case "remove":
            return voters - {request.member}
        case "add":  # Raft's "add" promotes a learner, and "learn" adds a member.
            return voters | {request.member}
        case "learn" if not request.is_learner and len(voters) > 1:
            return voters | {request.member}
        case _:
            return voters


def has_majority(voters: Set[int], responding: Collection[int]) -> bool:
    """Returns whether more than half of the voters respond."""
    return 2 * sum(voter in responding for voter in voters) > len(voters)


def check_started(cluster: Cluster, request: ChangeRequest) -> None:
    """Raises ChangeRefused if too few voters have ever started for an addition or a removal.

    That needs no leader to find out, and etcd has a text of its own for it.
    """
    voters = {member.id for member in cluster.voters}
    required = required_voters(voters, request)
    started = [member.id for member in cluster.voters if member.has_started]
    changes_voters = request.operation != "add" and required != voters
    if changes_voters and not has_majority(required, started):
        raise ChangeRefused(_TOO_FEW_STARTED)


def explain_rejection(cluster: Cluster, voters: Set[int], responding: Collection[int]) -> str:
    """Returns etcd's error text, followed by the names of the silent members among `voters`."""
    silent = [
        cluster.members[id] for id in voters if id in cluster.members and id not in responding
    ]
    names = ", ".join(sorted(member.name or format_id(member.id) for member in silent))
    count = sum(voter in responding for voter in voters)
    return (
        f"etcdserver: unhealthy cluster: no response from {names or 'the new member'}, so only"
        f" {count} of {len(voters)} voters would store writes after this change"
    )
