"""Tries `choose_transfer` on all combinations of links and disks, and the backoff on its own."""

from itertools import combinations, product

import pytest

from tests.harness.tiers import first_in_smoke
from vard_http._replica.cycle.peer_links import are_linked
from vard_http._replica.leader_choice import Cause, Follower, Leader, choose_transfer
from vard_http._replica.transfer_backoff import LASTING_SECONDS, TransferBackoff
from vard_http.raft import NOBODY, Configuration

LEADER = 1
FAST = 0.001
SLOW = 0.3
HUNG = 60.0


def subsets(items):
    return [set(chosen) for count in range(len(items) + 1) for chosen in combinations(items, count)]


def leader_of(disks, cut=(), *, preferred=(), **follower_fields):
    """Returns what the leader knows a minute after these faults began, under a steady load.

    `disks` maps each voter to the time of its writes, and `cut` has the pairs without a link.
    """

    def reached_by(member):
        return {other for other in disks if tuple(sorted((member, other))) not in cut}

    storing = {member for member in reached_by(LEADER) if disks[member] != HUNG}
    commits = 2 * len(storing) > len(disks)
    fields = {"steady_seconds": HUNG} | follower_fields
    followers = {
        member: Follower(
            id=member,
            priority=1 + (member in preferred),
            write_seconds=disks[member],
            reached=reached_by(member),
            match_index=10 * (member in storing),
            is_caught_up=member in storing or not commits,
            **fields,
        )
        for member in reached_by(LEADER) - {LEADER}
    }
    hangs = disks[LEADER] == HUNG
    return Leader(
        id=LEADER,
        priority=1,
        configuration=Configuration(tuple(disks)),
        followers=followers,
        election_timeout=1.0,
        blocked_seconds=0.0 if commits else HUNG,
        stalled_seconds=HUNG if hangs else 0.0,
        is_behind=hangs and commits,
        sustained_write_seconds=FAST if hangs else disks[LEADER],
    )


def clusters(size):
    """Yields the disks and the cut links with which the leader keeps a quorum that responds."""
    members = range(1, size + 1)
    speeds = (FAST, SLOW, HUNG) if size == 3 else (FAST, HUNG)
    for cut in subsets([*combinations(members, 2)]):
        if 2 * sum(LEADER in link for link in cut) < size:
            for disks in product(speeds, repeat=size):
                yield dict(zip(members, disks, strict=True)), cut


@pytest.mark.parametrize("size", first_in_smoke([3, 5]))
def test_a_leader_gives_way_to_a_working_majority_and_otherwise_cuts_nobody_off(size):
    for disks, cut in clusters(size):
        leader = leader_of(disks, cut, preferred={2})
        transfer = choose_transfer(leader)
        working = [member for member in disks if disks[member] != HUNG]
        has_majority = any(
            not cut.intersection(combinations(majority, 2))
            for majority in combinations(working, size // 2 + 1)
        )
        if leader.blocked_seconds and has_majority:
            assert transfer.cause is Cause.BLOCKED, (disks, cut)
        if transfer is not None:
            assert transfer.to in working, (disks, cut)
        if transfer is not None and not leader.blocked_seconds:
            reached = leader.followers[transfer.to].reached
            assert leader.followers.keys() <= reached, (disks, cut)


def test_a_leader_stays_for_its_reads_if_the_disks_of_a_majority_hang():
    for disks in product((FAST, HUNG), repeat=5):
        if disks.count(HUNG) >= 3:
            assert choose_transfer(leader_of(dict(enumerate(disks, start=1)))) is None


@pytest.mark.parametrize(
    ("own_disk", "preferred", "cause"),
    [(SLOW, (), Cause.SLOW), (FAST, (2, 3), Cause.PRIORITY)],
)
def test_a_working_leader_waits_for_the_backoff(own_disk, preferred, cause):
    def transfer_after(seconds):
        disks = {1: own_disk, 2: FAST, 3: FAST}
        return choose_transfer(
            leader_of(disks, preferred=preferred, steady_seconds=seconds, backoff_seconds=20)
        )

    assert transfer_after(19) is None
    assert transfer_after(20).cause is cause


@pytest.mark.parametrize(("cut", "cause"), [({(1, 3)}, Cause.BLOCKED), ((), Cause.HANGS)])
def test_a_leader_that_cannot_commit_or_store_waits_only_briefly_for_the_backoff(cut, cause):
    disks = {1: HUNG, 2: FAST, 3: FAST}
    leader = leader_of(disks, cut, steady_seconds=0, backoff_seconds=300)

    def transfer_after(seconds):
        blocked = min(seconds, leader.blocked_seconds)
        return choose_transfer(leader._replace(blocked_seconds=blocked, stalled_seconds=seconds))

    assert transfer_after(4.9) is None
    assert transfer_after(5).cause is cause


@pytest.mark.parametrize(
    ("change", "moves"),
    [
        ({}, True),
        ({"wider_reach_seconds": 4}, False),
        ({"priority": 0}, False),
        ({"write_seconds": SLOW}, False),
        ({"backoff_seconds": 80}, False),
    ],
)
def test_a_lasting_wider_reach_decides_between_members_that_are_otherwise_equal(change, moves):
    leader = leader_of({1: FAST, 2: FAST, 3: FAST}, {(1, 3)}, wider_reach_seconds=5)
    leader.followers[2] = leader.followers[2]._replace(**change)
    assert choose_transfer(leader) == ((2, Cause.REACH) if moves else None)


def test_the_backoff_grows_with_each_transfer_that_does_not_last_and_ends_with_one_that_does():
    backoff = TransferBackoff()
    seen = []
    now = 0.0
    for attempt, seconds in enumerate((5, 5, 5, 5, LASTING_SECONDS, 5)):
        backoff.observe(2 * attempt + 1, 2, now)
        now += seconds
        backoff.observe(2 * attempt + 2, NOBODY, now)
        seen.append(backoff.seconds(2))
    assert seen == [20, 80, 300, 300, 0, 20]
    assert backoff.seconds(3) == 0


def test_elections_cause_no_backoff():
    backoff = TransferBackoff()
    for term in range(5):
        backoff.observe(term, NOBODY, term)
    assert backoff.seconds(2) == 0


@pytest.mark.parametrize(
    ("unheard", "is_linked"),
    [
        ({2: (), 3: ()}, True),
        ({2: (3,), 3: ()}, False),
        ({2: (), 3: (2,)}, False),
        ({2: ()}, True),
        ({2: (3,)}, False),
        ({2: (3,), 3: None}, True),
    ],
)
def test_a_link_needs_both_directions_unless_one_end_is_too_old_to_ping(unheard, is_linked):
    assert are_linked(2, 3, unheard) == are_linked(3, 2, unheard) == is_linked
