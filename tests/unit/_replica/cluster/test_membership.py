"""Tests of etcd's rules for membership changes (v2 contract 13.2 to 13.4)."""

from collections.abc import Mapping

import pytest

from vard_http._replica.cluster.membership import (
    filter_admissible,
    validate,
)
from vard_http._replica.errors import (
    MemberConflict,
    MemberRemoved,
    MembershipError,
    MemberUnknown,
)
from vard_http._statemachine import ChangeContext, Cluster, MemberRecord, encode_change_context
from vard_http.raft import CONFIGURATION, NORMAL, Change, Operation, Proposal, encode_change


def cluster(started: int, waiting: int = 0, removed: frozenset[int] = frozenset()) -> Cluster:
    """Returns a cluster with the members 1, 2, and so on. The last `waiting` have not started."""
    members: Mapping[int, MemberRecord] = {
        number: MemberRecord(
            number, (f"http://127.0.0.1:{number}",), f"n{number}" * (number <= started)
        )
        for number in range(1, started + waiting + 1)
    }
    return Cluster(members, removed)


def change(operation: Operation, member: int, *peer_urls: str) -> Change:
    return Change(operation, member, encode_change_context(ChangeContext(peer_urls)))


@pytest.mark.parametrize(
    ("wanted", "error", "text"),
    [
        (change("learn", 4, "http://127.0.0.1:4"), None, ""),
        (change("learn", 4, "http://127.0.0.1:2"), MemberConflict, "membership: peerURL exists"),
        (change("learn", 1, "http://127.0.0.1:4"), MemberConflict, "membership: ID exists"),
        (change("learn", 9, "http://127.0.0.1:4"), MemberRemoved, "membership: ID removed"),
        (change("remove", 1), None, ""),
        (change("remove", 4), MemberUnknown, "membership: ID not found"),
        (change("remove", 9), MemberRemoved, "membership: ID removed"),
        (change("update", 1, "http://127.0.0.1:1"), None, ""),
        (change("update", 1, "http://127.0.0.1:4"), None, ""),
        (change("update", 1, "http://127.0.0.1:2"), MemberConflict, "membership: peerURL exists"),
        (change("update", 4, "http://127.0.0.1:2"), MemberUnknown, "membership: ID not found"),
        (change("update", 9, "http://127.0.0.1:9"), MemberRemoved, "membership: ID removed"),
    ],
)
def test_a_change_is_validated_against_the_current_members(
    wanted: Change, error: type[MembershipError] | None, text: str
) -> None:
    members = cluster(3, removed=frozenset({9}))
    if error is None:
        validate(members, wanted)
    else:
        with pytest.raises(error, match=text):
            validate(members, wanted)


def test_a_leader_drops_changes_validated_against_another_membership() -> None:
    def proposed(basis: int) -> Proposal:
        context = encode_change_context(ChangeContext(("http://a:1",), basis))
        return Proposal(CONFIGURATION, encode_change(Change("learn", 4, context)))

    write = Proposal(NORMAL, b"write")
    proposals = [proposed(7), write, proposed(8)]
    assert filter_admissible(proposals, 8, bool) == [write, proposed(8)]
    assert filter_admissible(proposals, None, bool) == [write]
