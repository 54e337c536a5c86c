"""Formats and parses the times of backups and of the key history, as nanoseconds since 1970."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Final

from vard_http._gocompat.govalues import parse_duration
from vard_http._util import clocks

_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_NANOSECONDS_PER_MICROSECOND: Final = 1000

STAMP_PATTERN: Final = r"\d{8}T\d{6}\.\d{6}Z"

# `fromisoformat` alone would read "14.30" as 0.3 s after 14:00, and "14-15" as having an offset.
_TIME: Final = re.compile(
    r"""
    (?P<date>\d{4}-?(\d\d-?\d\d|W\d\d-?\d))?
    (
        (?(date)([T_-]|\ +))
        (?P<clock>
            \d?\d:\d\d(:\d\d([.,]\d+)?)?
            | (?(date)(\d{4}(\d\d([.,]\d+)?)?|\d\d(?!-))|(?!))  # Without colons, it needs a date.
        )
    )?
    \ *(?P<zone>Z|UTC|GMT|(?P<offset>[+-](0\d|1[0-4])(:?[0-5]\d)?)(\ [A-Z]{3,5})?)?
    """,
    re.VERBOSE | re.ASCII,
)


def truncate_time(time_ns: int) -> int:
    """Rounds down to what the formats below show, so that a printed time selects its backup."""
    return time_ns - time_ns % _NANOSECONDS_PER_MICROSECOND


def format_stamp(time_ns: int) -> str:
    """Returns the time as file names have it."""
    return format_time(time_ns).replace("-", "").replace(":", "")


def format_time(time_ns: int) -> str:
    moment = _EPOCH + time_ns // _NANOSECONDS_PER_MICROSECOND * _MICROSECOND
    return moment.strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def parse_stamp(stamp: str) -> int:
    """Reads a match of STAMP_PATTERN. Raises ValueError."""
    return _nanoseconds(datetime.fromisoformat(stamp))


def parse_time(text: str) -> int:
    """Parses what a user has typed: a date and time, a time of today, or an age such as `10m`.

    A time without a zone is local. Raises ValueError, also if the text has two meanings.
    """
    now_ns = clocks.time_ns()
    with suppress(ValueError):
        age_ns = parse_duration(text.strip().removesuffix(" ago"))
        return truncate_time(now_ns - abs(age_ns))
    try:
        match = _TIME.fullmatch(text.strip().upper())
        if match is None or not (match["date"] or match["clock"]):
            raise ValueError
        moment = _datetime_of(match)
        first, second = (moment.replace(fold=fold).astimezone() for fold in (0, 1))
        time_ns = _nanoseconds(first.astimezone(UTC))
    except ValueError, OverflowError:
        raise ValueError(
            f"{text!r} is not a time such as 2026-03-01T14:30:00Z, '2026-03-01 14:30 UTC' or 9:30,"
            " nor an age such as 1h30m"
        ) from None
    if first != second:
        raise ValueError(
            f"{text!r} is repeated or skipped by daylight saving time; give {first.isoformat()} or"
            f" {second.isoformat()}"
        )
    if not match["date"] and time_ns > now_ns:
        raise ValueError(f"{text!r} is still to come today; give the date too")
    return time_ns


def _datetime_of(match: re.Match[str]) -> datetime:
    offset = match["offset"] or ("Z" if match["zone"] else "")
    clock = re.sub(r"^(?=\d:)", "0", match["clock"] or "00")
    zone = datetime.fromisoformat(f"{_EPOCH.date()}T00{offset}").tzinfo
    date = match["date"] or clocks.now(zone).date()
    return datetime.fromisoformat(f"{date}T{clock}{offset}")


def _nanoseconds(moment: datetime) -> int:
    return (moment - _EPOCH) // _MICROSECOND * _NANOSECONDS_PER_MICROSECOND
