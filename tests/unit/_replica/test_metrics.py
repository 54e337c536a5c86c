"""The histograms and rates of a replica's metrics."""

import pytest

from vard_http._replica.metrics import (
    DISK_BUCKETS_SECONDS,
    RATE_WINDOW_SAMPLES,
    Histogram,
    Rate,
    exponential_buckets,
)


def test_bucket_bounds_double() -> None:
    assert exponential_buckets(0.001, 4) == (0.001, 0.002, 0.004, 0.008)
    assert DISK_BUCKETS_SECONDS[-1] == 8.192


@pytest.mark.parametrize(
    ("value", "bucket"),
    [(0.0, 0), (0.5, 0), (1.0, 0), (1.01, 1), (2.0, 1), (4.0, 2), (4.01, 3)],
)
def test_a_value_is_counted_in_the_first_bucket_that_holds_it(value: float, bucket: int) -> None:
    histogram = Histogram((1.0, 2.0, 4.0))
    histogram.observe(value)
    assert histogram.counts.index(1) == bucket
    assert histogram.total == value


def test_merging_histograms_moves_their_counts_into_coarser_buckets() -> None:
    fine = Histogram((1.0, 2.0, 4.0))
    for value in (0.5, 2.0, 3.0, 9.0):
        fine.observe(value)
    merged = Histogram.merged((2.0,), [fine, fine])
    assert (merged.counts, merged.total) == ([4, 4], 29.0)


def test_a_rate_divides_by_the_time_between_the_first_and_last_sample() -> None:
    rate = Rate()
    for second in range(5):
        rate.record(10.0 + second, 2, 100)
    assert rate.per_second(14.0) == (2.5, 125.0)


@pytest.mark.parametrize(
    ("times", "now"), [([], 5.0), ([5.0], 5.0), ([5.0, 5.0], 5.0), ([4.0, 5.0], 6.01)]
)
def test_there_is_no_rate_without_time_or_recent_traffic(times: list[float], now: float) -> None:
    rate = Rate()
    for sample_time in times:
        rate.record(sample_time, 1, 1)
    assert rate.per_second(now) == (0.0, 0.0)


def test_a_rate_uses_only_the_latest_samples() -> None:
    rate = Rate()
    rate.record(0.0, 1_000_000, 1_000_000)
    for number in range(RATE_WINDOW_SAMPLES):
        rate.record(100.0 + number / RATE_WINDOW_SAMPLES, 1, 1)
    messages, _ = rate.per_second(101.0)
    assert messages == pytest.approx(RATE_WINDOW_SAMPLES, rel=0.02)
