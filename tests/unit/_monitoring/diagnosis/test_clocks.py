"""How clock offsets and skew are estimated from Date headers."""

import math
import random

import pytest

from vard_http._monitoring.diagnosis.clock import ClockOffset, largest_skew
from vard_http._monitoring.diagnosis.poll import CLOCK_PROBE_INTERVAL_SECONDS, CLOCK_PROBES

NOW = 1_764_000_000.25


def narrow(offset: ClockOffset, true_offset: float, sent: float, delay: float) -> ClockOffset:
    """Applies one response from a clock that is `true_offset` ahead, dated mid-round-trip."""
    written = sent + delay / 2 + true_offset
    return offset.narrowed(sent, sent + delay, math.floor(written))


@pytest.mark.parametrize("true_offset", [0.0, 0.3, -0.499, 12.7, -3600.01, 1e-4])
@pytest.mark.parametrize("delay", [0.0005, 0.02])
def test_probes_across_a_second_narrow_the_offset(true_offset: float, delay: float) -> None:
    offset = ClockOffset()
    for number in range(CLOCK_PROBES):
        offset = narrow(offset, true_offset, NOW + number * CLOCK_PROBE_INTERVAL_SECONDS, delay)
    assert offset.low <= true_offset <= offset.high
    assert offset.high - offset.low <= 0.06 + 2 * delay


def test_bounds_hold_for_random_delays() -> None:
    rng = random.Random(1)
    for _ in range(200):
        true_offset = rng.uniform(-2, 2)
        offset = ClockOffset()
        now = NOW
        for _ in range(10):
            delay = rng.expovariate(20)
            offset = narrow(offset, true_offset, now, delay)
            now += delay + rng.random() / 10
        assert offset.low <= true_offset <= offset.high


def test_bounds_are_reset_when_a_clock_is_set() -> None:
    before = narrow(ClockOffset(), 0.0, NOW, 0.001)
    after = narrow(before, 100.0, NOW, 0.001)
    assert after.low <= 100.0 <= after.high


def test_largest_skew_prefers_the_certain_one() -> None:
    offsets = {
        "1a": ClockOffset(-0.01, 0.01),
        "2a": ClockOffset(1.99, 2.01),
        "3a": ClockOffset(-1.0, 9.0),
    }
    skew = largest_skew(offsets)
    assert skew is not None
    assert (skew.first, skew.second) == ("1a", "2a")
    assert skew[:3] == pytest.approx((1.98, 2.0, 0.02))


def test_overlapping_offsets_have_no_certain_skew() -> None:
    skew = largest_skew({"1a": ClockOffset(-0.01, 0.01), "2a": ClockOffset(-0.02, 0.03)})
    assert skew is not None
    assert skew.minimum == 0
    assert skew.error == pytest.approx(0.035)


def test_single_clock_has_no_skew() -> None:
    assert largest_skew({"1a": ClockOffset(0, 1)}) is None
