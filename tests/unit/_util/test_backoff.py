"""Tests of the delay that doubles."""

from vard_http._util.backoff import Backoff


def test_the_delay_doubles_up_to_its_maximum_and_starts_over_after_a_reset():
    backoff = Backoff(1, 5)
    assert [backoff.seconds, *(backoff.increase() for _ in range(5))] == [0, 1, 2, 4, 5, 5]
    backoff.reset()
    assert (backoff.seconds, backoff.increase()) == (0, 1)


def test_the_delay_doubles_from_a_lowered_maximum():
    backoff = Backoff(1)
    assert [backoff.increase(limit) for limit in (9, 9, 9, 1, 9)] == [1, 2, 4, 1, 2]
