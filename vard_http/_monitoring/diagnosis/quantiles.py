"""Estimates a percentile from the buckets of a histogram."""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

MIN_FSYNC_SAMPLES: Final = 20
"""A disk is not judged by the 99th percentile of fewer fsyncs."""


def p99(bounds: Sequence[float], counts: Sequence[float], min_samples: int = 1) -> float | None:
    """Returns the 99th percentile, or None if there are fewer than `min_samples` observations.

    `counts` has the number of observations in each bucket, and ends with those above all bounds.
    The result is interpolated within its bucket, as by Prometheus's `histogram_quantile`.
    """
    totals = list(accumulate(counts))
    if not bounds or totals[-1] < min_samples:
        return None
    rank = 0.99 * totals[-1]
    bucket = bisect_left(totals, rank)
    if bucket >= len(bounds):
        return bounds[-1]
    lower = bounds[bucket - 1] if bucket else 0.0
    share = 1 - (totals[bucket] - rank) / counts[bucket]
    return lower + (bounds[bucket] - lower) * share
