"""Formats values as Go does."""

from datetime import datetime
from decimal import Decimal

import orjson

_NANOSECONDS = 1_000_000_000


def format_float(value: float) -> orjson.Fragment:
    """The shortest digits that read back as `value`; an exponent below 1e-6 and from 1e21 on."""
    form = "f" if not value or 1e-6 <= abs(value) < 1e21 else "e"
    return orjson.Fragment(format(Decimal(repr(value)).normalize(), form))


def format_local_time(nanoseconds: int) -> str:
    """RFC 3339 in the local zone, the fraction without trailing zeros."""
    seconds, fraction = divmod(nanoseconds, _NANOSECONDS)
    moment = datetime.fromtimestamp(seconds).astimezone().isoformat().replace("+00:00", "Z")
    return moment[:19] + _decimal(fraction, _NANOSECONDS).removeprefix("0") + moment[19:]


def format_duration(nanoseconds: int) -> str:
    """`512.5µs`, `5.128673ms`, `6.5s`, `1m2.5s`, `1h0m3s`."""
    if nanoseconds < 1000:
        return f"{nanoseconds}ns" if nanoseconds else "0s"
    for unit, size in (("µs", 1000), ("ms", 1_000_000)):
        if nanoseconds < size * 1000:
            return _decimal(nanoseconds, size) + unit
    minutes, rest = divmod(nanoseconds, 60 * _NANOSECONDS)
    text = _decimal(rest, _NANOSECONDS) + "s"
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m{text}"
    return f"{minutes}m{text}" if minutes else text


def _decimal(number: int, unit: int) -> str:
    whole, fraction = divmod(number, unit)
    digits = str(fraction).zfill(len(str(unit)) - 1).rstrip("0")
    return f"{whole}.{digits}" if digits else str(whole)
