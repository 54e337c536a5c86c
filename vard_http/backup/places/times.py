"""Formats and parses the times of backups, which are nanoseconds since 1970."""

from datetime import UTC, datetime, timedelta
from typing import Final

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_NANOSECONDS_PER_MICROSECOND: Final = 1000

STAMP_PATTERN: Final = r"\d{8}T\d{6}\.\d{6}Z"


def truncate_time(time_ns: int) -> int:
    """Rounds down to what the formats below show, so that a printed time selects its backup."""
    return time_ns - time_ns % _NANOSECONDS_PER_MICROSECOND


def format_stamp(time_ns: int) -> str:
    """Returns the time as file names have it."""
    return format_time(time_ns).replace("-", "").replace(":", "")


def format_time(time_ns: int) -> str:
    moment = _EPOCH + time_ns // _NANOSECONDS_PER_MICROSECOND * _MICROSECOND
    return moment.strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def parse_time(text: str) -> int:
    """Parses ISO 8601. A time without a zone is local. Raises ValueError."""
    try:
        moment = datetime.fromisoformat(text).astimezone(UTC)
    except (ValueError, OverflowError):
        raise ValueError(f"{text!r} is not a time such as 2026-03-01T14:30:00Z") from None
    return (moment - _EPOCH) // _MICROSECOND * _NANOSECONDS_PER_MICROSECOND
