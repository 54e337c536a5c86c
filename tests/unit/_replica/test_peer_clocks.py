"""A change's time has a doubt exactly while its member does not know that the clocks agree."""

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

    async def compare(self, *errors, is_alone=False):
        async def read(peer):
            error = errors[peer]
            return None if error is None else int(EPOCH_SECONDS + self.seconds + error)

        await self.clocks.compare(range(len(errors)), read, is_alone=is_alone)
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
