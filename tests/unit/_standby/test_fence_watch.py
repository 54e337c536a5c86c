from itertools import combinations

import pytest

from vard_http._standby.fence_watch import MAX_GAP_SECONDS, FenceWatch


def checked_watch():
    watch = FenceWatch()
    watch.record_check(0)
    return watch


def sight(watch, members, voters, start, end):
    for tenth in range(10 * start, 10 * end + 1):
        watch.record_attempt(tenth / 10)
        for member in members:
            watch.record_sighting(member, voters, tenth / 10)


def test_sightings_without_a_check_prove_nothing():
    watch = FenceWatch()
    sight(watch, [1], [1], 0, 5)
    assert not watch.is_unbroken(5)
    assert not watch.is_unbroken(5, silence_is_stop=True)


@pytest.mark.parametrize("size", range(1, 6))
def test_the_unseen_voters_must_not_be_a_majority(size):
    voters = range(size)
    for count in range(size + 1):
        for seen in combinations(voters, count):
            watch = checked_watch()
            sight(watch, [*seen, "learner"], voters, 0, 5)
            assert watch.is_unbroken(5) == (2 * (size - count) <= size)


def test_only_a_later_check_makes_up_for_a_gap():
    watch = checked_watch()
    sight(watch, [1], [1], 0, 2)
    assert watch.is_unbroken(2 + MAX_GAP_SECONDS)
    sight(watch, [1], [1], 5, 9)
    watch.record_check(2)  # Its response has waited in a socket.
    assert not watch.is_unbroken(9)
    assert not watch.is_unbroken(9, silence_is_stop=True)
    watch.record_check(6)
    assert watch.is_unbroken(9)


def test_a_breach_counts_however_soon_the_source_stops():
    watch = checked_watch()
    watch.record_breach(0.1)
    assert not watch.is_unbroken(0.2)
    assert not watch.is_unbroken(0.2, silence_is_stop=True)


def test_silence_is_a_stop_only_for_the_run_in_which_it_began():
    watch = checked_watch()
    sight(watch, [], [1], 0, 9)
    assert (watch.is_unbroken(9), watch.is_unbroken(9, silence_is_stop=True)) == (False, True)
    watch.record_new_run(9)
    assert not watch.is_unbroken(9, silence_is_stop=True)
