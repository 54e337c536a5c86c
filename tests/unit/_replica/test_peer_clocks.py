"""A change's time has a doubt exactly while its member does not know that the clocks agree."""

from itertools import combinations

import pytest

from vard_http._replica.peer_clocks import PeerClocks
from vard_http._undo.moments import doubt_of

SECOND = 10**9
EPOCH_SECONDS = 1_800_000_000


class Member:
    """`errors` has the seconds by which each peer's clock is ahead, or None if it is silent."""

    def __init__(self):
        self.seconds = 50.25
        self.clocks = PeerClocks(self)

    def monotonic(self):
        return self.seconds

    async def compare(self, *errors, is_alone=False, learners=()):
        async def read(peer):
            error = errors[peer]
            if error is None:
                return None
            seconds = int(EPOCH_SECONDS + self.seconds + error)  # 0.14 tells no more.
            return seconds * SECOND, (seconds + 1) * SECOND

        await self.clocks.compare(range(len(errors)), read, is_alone=is_alone, learners=learners)
        self.seconds += 3

    def doubt(self, own_error=0):
        now_ns = EPOCH_SECONDS * SECOND + int((self.seconds + own_error) * SECOND)
        return doubt_of(self.clocks.stamp(now_ns)) / SECOND


async def test_clocks_within_two_seconds_leave_no_doubt():
    member = Member()
    await member.compare(1.9, -1.9)
    assert member.doubt() == 0


async def test_no_time_gets_a_doubt_by_chance():
    member = Member()
    await member.compare(0, 0)
    start_ns = (EPOCH_SECONDS + int(member.seconds)) * SECOND
    assert not any(doubt_of(member.clocks.stamp(start_ns + offset)) for offset in range(2000))


@pytest.mark.parametrize("error", [-600, -4, 4, 600])
async def test_a_jump_of_the_own_clock_is_noticed_without_asking(error):
    member = Member()
    await member.compare(0, 0)
    assert abs(error) <= member.doubt(error) <= 2 * abs(error)
    assert member.doubt() == 0


async def test_one_peer_that_disagrees_is_enough_until_it_is_corrected_or_silent():
    member = Member()
    for later in (0, None):
        await member.compare(0, 600)
        assert member.doubt() == 1024
        await member.compare(0, later)
        assert member.doubt() == 0


async def test_the_last_answers_count_while_all_peers_are_silent():
    member = Member()
    await member.compare(0, 0)
    await member.compare(None, None)
    assert (member.doubt(), member.doubt(600)) == (0, 1024)


async def test_only_the_only_voter_trusts_its_clock_without_any_answer():
    member = Member()
    await member.compare(None, None)
    assert member.doubt() > EPOCH_SECONDS
    await member.compare(None, is_alone=True)
    assert member.doubt(600) == 0


async def test_the_only_voter_keeps_trusting_its_clock_until_an_added_one_answers():
    member = Member()
    await member.compare(is_alone=True)
    await member.compare(None)
    assert member.doubt() == 0
    await member.compare(600)
    assert member.doubt() == 1024


async def view_of(member, errors, silent, learners=()):
    """Returns the PeerClocks of the member at this position of `errors`, and its time."""
    clock = Member()
    times_ns = [(EPOCH_SECONDS + error) * SECOND for error in errors]

    async def read(peer):
        return None if peer in silent else (times_ns[peer], times_ns[peer])

    peers = [peer for peer in range(len(errors)) if peer != member]
    await clock.clocks.compare(peers, read, is_alone=False, learners=learners)
    return clock.clocks, times_ns[member]


@pytest.mark.parametrize("size", range(2, 8))
async def test_no_ttl_begins_before_a_time_that_any_leader_takes_for_reached(size):
    """All clocks differ, and each member knows those of any majority."""
    errors = range(0, 10 * size, 10)
    views = [
        await view_of(member, errors, silent)
        for count in range((size + 1) // 2)
        for silent in combinations(range(size), count)
        for member in range(size)
        if member not in silent
    ]
    earliest_start_ns = min(clocks.start_of_ttl(now_ns) for clocks, now_ns in views)
    latest_expiry_ns = max(clocks.stamp_expiry(now_ns) for clocks, now_ns in views)
    assert latest_expiry_ns < earliest_start_ns + SECOND // 1000  # A doubt adds less than that.


@pytest.mark.parametrize("error", [-3600, 3600])
@pytest.mark.parametrize("voter_errors", [(), (0, None)])
async def test_the_clock_of_a_learner_moves_no_ttl(error, voter_errors):
    member = Member()
    await member.compare(error, *voter_errors, is_alone=not voter_errors, learners=[0])
    now_ns = EPOCH_SECONDS * SECOND + int(member.seconds * SECOND)
    assert member.clocks.start_of_ttl(now_ns) == now_ns
    assert member.clocks.stamp_expiry(now_ns) >= now_ns
    assert member.doubt() == 4096


@pytest.mark.parametrize("voter_count", range(1, 6))
async def test_a_slow_learner_begins_no_ttl_before_the_time_of_a_fast_leader(voter_count):
    errors = range(0, 10 * (voter_count + 1), 10)
    learner, learner_ns = await view_of(0, errors, (), learners=[0])
    leader, leader_ns = await view_of(voter_count, errors, (), learners=[0])
    assert leader.stamp_expiry(leader_ns) < learner.start_of_ttl(learner_ns) + SECOND // 1000


async def test_clocks_that_agree_move_no_ttl():
    member = Member()
    await member.compare(0, 0)
    now_ns = EPOCH_SECONDS * SECOND + int(member.seconds * SECOND)
    assert member.clocks.start_of_ttl(now_ns) == member.clocks.stamp_expiry(now_ns) == now_ns


async def test_a_time_from_the_majority_still_has_the_doubt_of_the_own_clock():
    clocks, now_ns = await view_of(0, [600, 0, 0], ())
    assert doubt_of(clocks.stamp_expiry(now_ns)) == 1024 * SECOND
