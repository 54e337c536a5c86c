"""Formats the numbers of a report."""

from __future__ import annotations


def number(value: float | None) -> str:
    """Formats three significant digits, or the whole integer part. None becomes "-"."""
    if value is None:
        return "-"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"
