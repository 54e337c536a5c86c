"""Formats durations, sizes, counts and keys in a short, human-readable form."""

from collections.abc import Sequence
from typing import Final

UNKNOWN: Final = "-"

MAX_PATHS_IN_SUMMARY: Final = 10
_SIZE_UNITS: Final = "BKMGTP"
_AGE_UNITS: Final = (("d", 86_400), ("h", 3600), ("m", 60))


def format_seconds(value: float) -> str:
    """Returns a duration such as `0.21ms`, `3.4ms`, `120ms` or `1.5s`."""
    if value < 0.9995:  # anything larger would round to 1000ms
        return f"{_three_digits(value * 1000)}ms"
    return f"{_three_digits(value)}s"


def format_age(seconds: float) -> str:
    """Returns a long duration in its largest unit, such as `40s`, `12m`, `1.5h` or `3d`."""
    for unit, unit_seconds in _AGE_UNITS:
        if seconds >= unit_seconds:
            return f"{round(seconds / unit_seconds, 1):g}{unit}"
    return f"{seconds:.0f}s"


def format_rate(value: float | None) -> str:
    """Returns a number per second, such as `0`, `0.05`, `7.3` or `12500`."""
    if value is None:
        return UNKNOWN
    if 0 < value < 0.01:
        return "<0.01"
    return _three_digits(round(value, 2 if value < 1 else 1))


def format_size(value: float | None) -> str:
    """Returns a number of bytes in binary units, such as `512B`, `1.5K` or `24M`."""
    if value is None:
        return UNKNOWN
    for unit in _SIZE_UNITS[:-1]:
        if value < 1000:  # not 1024, so that there are at most three digits
            return f"{value:.0f}{unit}" if unit == "B" else f"{_three_digits(value)}{unit}"
        value /= 1024
    return f"{_three_digits(value)}{_SIZE_UNITS[-1]}"


def printable_path(path: bytes) -> str:
    """Formats a path for a message, on one line whatever bytes it contains."""
    text = path.decode(errors="backslashreplace")
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def summarize_paths(paths: Sequence[bytes]) -> str:
    """Formats the first few paths for a message."""
    summary = ", ".join(map(printable_path, paths[:MAX_PATHS_IN_SUMMARY]))
    return summary + ", ..." if len(paths) > MAX_PATHS_IN_SUMMARY else summary


def pluralize(number: int, one: str, many: str) -> str:
    """Returns the number followed by the singular or the plural."""
    return f"{number} {one if number == 1 else many}"


def pluralize_all(number: int, one: str, many: str) -> str:
    """Counts a whole set, as in `all 3 keys` or `the only key`."""
    return f"the only {one}" if number == 1 else f"all {number} {many}"


def _three_digits(value: float) -> str:
    """Rounds to three significant digits, without trailing zeros or an exponent for 1000 and up."""
    return f"{value:.0f}" if value >= 99.95 else f"{value:.3g}"
