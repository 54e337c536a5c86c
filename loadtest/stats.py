"""Formats the numbers of a report, and compares the rounds of two servers."""

from __future__ import annotations

from collections.abc import Mapping
from statistics import median


def number(value: float | None) -> str:
    """Formats three significant digits, or the whole integer part. None becomes "-"."""
    if value is None:
        return "-"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def median_and_range(rounds: Mapping[int, float]) -> str:
    values = sorted(rounds.values())
    if len(values) < 2:
        return "".join(map(number, values))
    return f"{number(median(values))} ({number(values[0])} to {number(values[-1])})"


def ratio_of_medians(ours: Mapping[int, float], theirs: Mapping[int, float]) -> float | None:
    """Divides the two medians as `number` prints them, so that a reader gets the same result.

    Returns None if either server has no rounds, or the divisor is zero.
    """
    if not (ours and theirs):
        return None
    dividend, divisor = (
        float(number(median(rounds.values())).replace(",", "")) for rounds in (ours, theirs)
    )
    return dividend / divisor if divisor else None


def rounds_overlap(ours: Mapping[int, float], theirs: Mapping[int, float]) -> bool:
    """Tells whether the ranges of the two servers' rounds have a value in common."""
    return min(ours.values()) <= max(theirs.values()) and min(theirs.values()) <= max(ours.values())
