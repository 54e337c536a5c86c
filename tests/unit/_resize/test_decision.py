"""Shrinks every cluster of up to five members, in every state of health."""

import itertools

import pytest

from vard_http._resize.decision import (
    Refuse,
    TransferLeadership,
    next_step,
    objection,
    unconfirmed,
)
from vard_http._resize.messages import NoReply, Reply
from vard_http._statemachine import MemberRecord


def has_quorum(members, healthy):
    voters = {member.id for member in members if not member.learner}
    return 2 * len(voters & healthy) > len(voters)


def clusters():
    for states in itertools.product(("absent", "learner", "down", "voter"), repeat=5):
        present = {id: state for id, state in enumerate(states) if state != "absent"}
        members = [
            MemberRecord(id, (str(id),), learner=state == "learner")
            for id, state in present.items()
        ]
        healthy = {id for id, state in present.items() if state != "down"}
        if has_quorum(members, healthy):
            yield from ((members, healthy, id) for id in present if present[id] == "voter")


@pytest.mark.parametrize("size", [1, 3, 5])
def test_each_step_keeps_the_quorum_and_a_refusal_costs_no_voter(size):
    leaving = {str(id) for id in range(size, 5)}
    for members, healthy, leader in clusters():
        voters = [member for member in members if not member.learner]
        staying = [member for member in members if member.id < size]
        is_safe = staying and all(each in voters and each.id in healthy for each in staying)
        for _ in range(6):
            step = next_step(members, leaving, leader, healthy)
            if step is None or isinstance(step, Refuse):
                break
            if isinstance(step, TransferLeadership):
                leader = step.member_id
            else:
                members = [member for member in members if member.id != step.member_id]
            assert has_quorum(members, healthy)
            assert leader in healthy & {member.id for member in members}
        assert (step is None) == (members == staying)
        if is_safe:
            assert step is None
        else:
            assert all(voter in members for voter in voters)


ABSENT = NoReply("no such host", is_absent=True)
SILENT = NoReply("timed out")


@pytest.mark.parametrize(
    ("staying", "leaving", "may_stop"),
    [
        (Reply(is_done=True, is_leader=True), SILENT, True),
        (Reply(is_done=True, is_leader=True), Reply(is_done=False), True),
        (Reply(is_done=False, is_leader=True), ABSENT, False),
        (ABSENT, ABSENT, True),
        (SILENT, ABSENT, True),
        (SILENT, SILENT, False),
        (Reply(is_done=True), SILENT, False),
        (Reply(is_done=False), ABSENT, False),
        (ABSENT, Reply(is_done=False), False),
    ],
)
def test_without_a_leader_only_absent_members_may_be_stopped(staying, leaving, may_stop):
    assert (objection({"staying": staying, "leaving": leaving}, {"leaving"}) is None) == may_stop


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ((("alias", "kept"),), None),
        ((("kept",), ("meant",)), "the member at meant is in neither --keep nor --remove"),
    ],
)
def test_a_member_that_is_left_over_reveals_a_typo(members, reason):
    leader = Reply(is_done=True, is_leader=True, members=members)
    assert unconfirmed({"kept": leader, "typo": ABSENT}, {"kept", "joining"}) == reason


def test_a_typo_in_every_url_is_no_success():
    assert unconfirmed({"typo": ABSENT}, {"typo"}) == "no leader has responded; typo: no such host"


def test_one_mistyped_url_keeps_all_members():
    members = [MemberRecord(id, (str(id),)) for id in range(3)]
    step = next_step(members, {"typo", "2"}, 0, {0, 1, 2}, kept_urls={"0"})
    assert step == Refuse("the member at 1 is in neither --keep nor --remove")
