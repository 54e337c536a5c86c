"""Formats the numbers of a report."""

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
