"""Decides which backups have had their time."""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from vard_http._util.units import NANOSECONDS_PER_SECOND

_MINUTE_NS: Final = 60 * NANOSECONDS_PER_SECOND


def count_expired(times_ns: Sequence[int], keep: int, interval_ns: int) -> int:
    """Returns how many backups may be deleted, given the times of all, oldest first.

    A backup lasts for `keep` intervals, and each later one ages it by at most one interval. So
    neither a burst of backups nor a jump of the clock or an outage makes it expire early.

    An interval of milliseconds may be a slip for minutes, and ends no backup of a slower schedule.
    """
    expired = 0
    while len(times_ns) - expired > keep:
        to_next_ns = times_ns[expired + 1] - times_ns[expired]
        if 0 < interval_ns < NANOSECONDS_PER_SECOND and to_next_ns >= _MINUTE_NS:
            break
        gaps = (later - earlier for earlier, later in pairwise(sorted(times_ns[expired:])))
        if sum(min(gap, interval_ns) for gap in gaps) < keep * interval_ns:
            break
        expired += 1
    return expired
