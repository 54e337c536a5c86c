"""Clocks are compared by when their seconds change."""

from __future__ import annotations

import math
import random

import pytest

from vard_http.health.poll import CLOCK_PROBE_INTERVAL_SECONDS, CLOCK_PROBES
from vard_http.health.snapshot import ClockOffset, largest_skew

NOW = 1_764_000_000.25


def narrow(offset: ClockOffset, truth: float, sent: float, delay: float) -> ClockOffset:
    """One more answer of a clock that is `truth` ahead, written in the middle of the round trip."""
    written = sent + delay / 2 + truth
    return offset.narrowed(sent, sent + delay, math.floor(written))


@pytest.mark.parametrize("truth", [0.0, 0.3, -0.499, 12.7, -3600.01, 1e-4])
@pytest.mark.parametrize("delay", [0.0005, 0.02])
def test_answers_at_many_places_of_a_second_find_the_offset(truth: float, delay: float) -> None:
    offset = ClockOffset()
    for number in range(CLOCK_PROBES):
        offset = narrow(offset, truth, NOW + number * CLOCK_PROBE_INTERVAL_SECONDS, delay)
    assert offset.low <= truth <= offset.high
    assert offset.high - offset.low <= 0.06 + 2 * delay


def test_the_offset_is_right_whatever_the_delays() -> None:
    choose = random.Random(1)
    for _ in range(200):
        truth, offset, now = choose.uniform(-2, 2), ClockOffset(), NOW
        for _ in range(10):
            delay = choose.expovariate(20)
            offset = narrow(offset, truth, now, delay)
            now += delay + choose.random() / 10
        assert offset.low <= truth <= offset.high


def test_a_clock_that_was_set_is_measured_anew() -> None:
    before = narrow(ClockOffset(), 0.0, NOW, 0.001)
    after = narrow(before, 100.0, NOW, 0.001)
    assert after.low <= 100.0 <= after.high


def test_the_largest_skew_is_the_one_that_is_certain() -> None:
    offsets = {
        "1a": ClockOffset(-0.01, 0.01),
        "2a": ClockOffset(1.99, 2.01),
        "3a": ClockOffset(-1.0, 9.0),
    }
    skew = largest_skew(offsets)
    assert skew is not None
    assert (skew.first, skew.second) == ("1a", "2a")
    assert skew[:3] == pytest.approx((1.98, 2.0, 0.02))


def test_clocks_may_agree_as_far_as_is_known() -> None:
    skew = largest_skew({"1a": ClockOffset(-0.01, 0.01), "2a": ClockOffset(-0.02, 0.03)})
    assert skew is not None
    assert skew.minimum == 0
    assert skew.error == pytest.approx(0.035)


def test_one_clock_alone_is_not_compared() -> None:
    assert largest_skew({"1a": ClockOffset(0, 1)}) is None
