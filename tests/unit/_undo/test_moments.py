"""The states that a time stands for include the true one, and are few if the clocks are right."""

import math
import random

import pytest

from vard_http._undo.moments import (
    ROUGH_NANOSECONDS,
    Clocks,
    States,
    StateSearch,
    TimedChange,
    describe_choices,
    doubt_of,
    find_states,
    lag_of,
    outermost,
    standby_author,
    with_doubt,
)

SECOND = 10**9
DAY = 24 * 3600 * SECOND
START = 1000 * DAY
COUNT = 12
ALL = States(0, COUNT)


def draw_times(rng):
    """Returns the true times of some changes, a wanted time, and the revision at that time."""
    times = [START + 10 * SECOND * each for each in sorted(rng.sample(range(100), COUNT))]
    wanted = rng.choice(times) + rng.choice((-5, 5)) * SECOND
    return times, wanted, sum(at <= wanted for at in times)


def states_of(times, wanted, clocks=None):
    changes = [TimedChange(revision, at) for revision, at in enumerate(times, 1)]
    return find_states(changes, wanted, clocks or Clocks(START + 1100 * SECOND), ALL)


def test_milliseconds_between_clocks_leave_one_state():
    rng = random.Random(0)
    for _ in range(500):
        times, wanted, true = draw_times(rng)
        jittered = [at + rng.randrange(-SECOND // 20, SECOND // 20) for at in times]
        assert states_of(jittered, wanted) == (true, true)


def test_wrong_clocks_between_right_ones_never_exclude_the_true_state():
    rng = random.Random(0)
    for _ in range(5000):
        times, wanted, true = draw_times(rng)
        errors = [0, 0, *rng.sample((-START + 1, -DAY, DAY, 9999 * DAY), 2)]
        stamped = [times[0], *(at + rng.choice(errors) for at in times[1:-1]), times[-1]]
        for now in (START + 1100 * SECOND, START + 2 * DAY):
            first, last = states_of(stamped, wanted, Clocks(now))
            assert first <= true <= last, (stamped, wanted)


def test_clocks_that_are_still_wrong_never_exclude_the_true_state():
    rng = random.Random(0)
    for _ in range(5000):
        times, wanted, true = draw_times(rng)
        errors = [rng.randrange(-300, 300) * SECOND for _ in range(rng.choice((1, 3)))]
        clocks = Clocks(START + 1100 * SECOND)
        for error in errors:
            clocks = clocks.with_offset(error, error)
        first, last = states_of([at + rng.choice(errors) for at in times], wanted, clocks)
        assert first <= true <= last


def test_times_with_a_doubt_never_exclude_the_true_state():
    rng = random.Random(0)
    for _ in range(5000):
        times, wanted, true = draw_times(rng)
        error = rng.choice((-1, 1)) * rng.choice((3, 8, 100, 10**7)) * SECOND
        start, end = sorted(rng.sample(range(COUNT + 1), 2))
        times[start:end] = [with_doubt(at + error, abs(error)) for at in times[start:end]]
        first, last = states_of(times, wanted)
        assert first <= true <= last


def test_a_small_doubt_troubles_no_time_that_is_far_from_the_changes():
    times = [with_doubt(START + 100 * SECOND * each, 3 * SECOND) for each in range(COUNT)]
    assert states_of(times, START + 150 * SECOND) == (2, 2)
    assert states_of(times, START + 103 * SECOND) == (1, 2)


@pytest.mark.parametrize(("error", "seconds"), [(2.5 * SECOND, 4), (DAY, 2**17), (math.inf, 2**34)])
def test_a_doubt_is_rounded_up_and_moves_a_time_by_less_than_a_millisecond(error, seconds):
    for at in (START, START + 702, START + 999_999):
        assert doubt_of(with_doubt(at, error)) == seconds * SECOND
        assert 0 <= with_doubt(at, error) - at < SECOND // 1000


def test_a_lag_never_excludes_the_true_state():
    rng = random.Random(0)
    for _ in range(2000):
        times, wanted, true = draw_times(rng)
        changes = []
        arrival = 0
        for revision, at in enumerate(times, 1):
            arrival = max(arrival, at + rng.choice((1, 1, 200 * SECOND)))
            author = standby_author(rng.choice((arrival - at, 0)))
            changes.append(TimedChange(revision, arrival, lag_of(author)))
        first, last = find_states(changes, wanted, Clocks(START + DAY), ALL)
        assert first <= true <= last


@pytest.mark.parametrize("max_lag", [SECOND // 3, 3 * SECOND])
def test_a_rough_time_stands_for_a_state_of_the_half_second_before_it(max_lag):
    rng = random.Random(0)
    wanted = START + 2 * SECOND
    for _ in range(2000):
        times = sorted(START + rng.randrange(4 * SECOND) for _ in range(COUNT))
        search = StateSearch(wanted, Clocks(START + DAY), ALL, is_rough=True)
        arrival = 0
        for revision, at in enumerate(times, 1):
            arrival = max(arrival, at + rng.randrange(max_lag))
            search.add([TimedChange(revision, arrival, max_lag)])
        first, last = search.states
        assert first <= sum(at <= wanted for at in times)
        assert last >= sum(at <= wanted - ROUGH_NANOSECONDS for at in times)
        assert first == last or max_lag > ROUGH_NANOSECONDS


def test_a_time_in_the_future_casts_no_doubt_on_other_changes():
    times = [START + 10 * SECOND * each for each in range(COUNT)]
    times[2] += 9999 * DAY
    assert states_of(times, times[7]) == (8, 8)
    assert states_of(times, times[1]) == (2, 3)


@pytest.mark.parametrize(
    ("author", "lag"),
    [("root@10.0.0.1", 0), ("the source@10.0.0.1", 0), ("the source", math.inf)],
)
def test_only_a_standby_has_a_lag(author, lag):
    assert lag_of(author) == lag


def test_a_long_list_of_revisions_is_shortened():
    assert describe_choices(3, outermost([9, 5])).endswith("revisions 3, 5, 9")
    text = describe_choices(3, outermost(range(10, 100)))
    assert text.endswith("revisions 3, 10, 11, 12, 13, ..., 95, 96, 97, 98, 99")
