"""No sequence of restores gives out a counter twice, or takes it back."""

from hypothesis import given, strategies

from vard_http._statemachine.bump import (
    CLOCK_COUNTS_PER_SECOND,
    DEFAULT_BUMP,
    FIRST_CLOCK_COUNTER,
    counter_after_restore,
)

SECOND_NS = 10**9
YEAR_2027_NS = 1_798_761_600 * SECOND_NS

LIVES = strategies.tuples(
    strategies.integers(0, 20),  # which of the backups so far is restored
    strategies.integers(1, 10**7),  # for how many seconds the cluster runs
    strategies.integers(0, 90_000),  # its writes per second
)


@given(strategies.integers(1, 10**11), strategies.lists(LIVES, min_size=2, max_size=10))
def test_each_restored_cluster_begins_above_all_earlier_ones(original, lives):
    backups = [original]
    now_ns = YEAR_2027_NS
    for choice, seconds, rate in lives:
        restored = backups[choice % len(backups)]
        restored += DEFAULT_BUMP if restored < FIRST_CLOCK_COUNTER else CLOCK_COUNTS_PER_SECOND
        now_ns += SECOND_NS + 10**6  # The restored cluster waits for a second.
        first = counter_after_restore(restored, now_ns)
        assert first > max(backups)
        backups += [first, first + seconds * rate]
        now_ns += seconds * SECOND_NS


@given(strategies.integers(DEFAULT_BUMP + 1, 10**15), strategies.integers(1, 10**7))
def test_a_larger_amount_gives_a_higher_counter_at_each_restore(amount, seconds):
    restored = counter_after_restore(1, YEAR_2027_NS) + amount
    first, second = (
        counter_after_restore(restored, YEAR_2027_NS + age * SECOND_NS, amount)
        for age in (1, 1 + seconds)
    )
    assert restored < first < second


@given(strategies.integers(1, 1 << 60))
def test_a_clock_that_was_never_set_leaves_a_fixed_margin(restored):
    assert counter_after_restore(restored, 0) == restored + DEFAULT_BUMP
