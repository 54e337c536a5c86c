"""Enumerates every change of one to five voters and a learner, for each set of silent members."""

import re
from itertools import combinations

import pytest

from vard_http._replica.cluster.quorum_rule import (
    ChangeRequest,
    check_started,
    explain_rejection,
    has_majority,
    required_voters,
)
from vard_http._replica.errors import MembershipError
from vard_http._statemachine import Cluster, MemberRecord
from vard_http.raft import Change, ChangeRejected, Configuration
from vard_http.raft.configuration import changed, is_quorum

LEARNER = 8
NEW = 9


def subsets(members):
    return [set(each) for size in range(len(members) + 1) for each in combinations(members, size)]


def requests(voters):
    yield ChangeRequest(1, "learn", NEW)
    yield ChangeRequest(1, "learn", NEW, is_learner=True)
    yield ChangeRequest(1, "add", LEARNER)
    for member in (*voters, LEARNER):
        yield ChangeRequest(1, "remove", member)
        yield ChangeRequest(1, "update", member)


def commits_afterwards(voters, request, responding):
    """Asks the Raft core, which a new voter reaches as a promotion."""
    is_new_voter = request.operation == "learn" and not request.is_learner
    change = Change("add" if is_new_voter else request.operation, request.member)
    try:
        return is_quorum(changed(Configuration(tuple(voters), (LEARNER,)), change), responding)
    except ChangeRejected:
        return False


def cluster_of(voters, started):
    members = {id: MemberRecord(id, (), f"n{id}" if id in started else "") for id in voters}
    return Cluster(members | {LEARNER: MemberRecord(LEARNER, (), f"n{LEARNER}", learner=True)})


@pytest.mark.parametrize("size", range(1, 6))
def test_a_change_is_allowed_exactly_if_the_cluster_commits_afterwards(size):
    voters = set(range(1, size + 1))
    for responding in subsets([*voters, LEARNER]):
        for request in requests(voters):
            expected = commits_afterwards(voters, request, responding)
            if size == 1 and request == ChangeRequest(1, "learn", NEW):
                expected = 1 in responding
            required = required_voters(voters, request)
            assert has_majority(required, responding) == expected, (responding, request)
            if not expected:
                text = explain_rejection(cluster_of(voters, voters), required, responding)
                assert {*map(int, re.findall(r"\bn(\d)", text))} == required - responding - {NEW}


@pytest.mark.parametrize("size", range(1, 6))
def test_a_cluster_with_a_quorum_can_remove_any_silent_member(size):
    voters = set(range(1, size + 1))
    for responding in subsets(voters):
        for silent in {*voters, LEARNER} - responding if 2 * len(responding) > size else ():
            request = ChangeRequest(1, "remove", silent)
            assert has_majority(required_voters(voters, request), responding)
            check_started(cluster_of(voters, responding), request)


@pytest.mark.parametrize(
    ("size", "started", "change"),
    [
        (1, {1}, ChangeRequest(1, "remove", 1)),
        (2, {1}, ChangeRequest(1, "remove", 1)),
        (2, {1}, ChangeRequest(1, "learn", NEW)),
        (3, {1, 2}, ChangeRequest(1, "learn", NEW)),
    ],
)
def test_too_few_started_members_get_etcds_text(size, started, change):
    with pytest.raises(MembershipError, match=r"not enough started members$"):
        check_started(cluster_of(range(1, size + 1), started), change)
