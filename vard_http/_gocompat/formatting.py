"""Formats floats, local times and durations as Go does, for the /v2/stats endpoints."""

from datetime import datetime
from decimal import Decimal

import orjson

from vard_http._util.units import NANOSECONDS_PER_SECOND


def format_float(value: float) -> orjson.Fragment:
    """Returns the JSON number that Go writes: the shortest digits that parse back to `value`.

    Magnitudes below 1e-6 and from 1e21 up get an exponent.
    """
    form = "f" if not value or 1e-6 <= abs(value) < 1e21 else "e"
    return orjson.Fragment(format(Decimal(repr(value)).normalize(), form))


def format_local_time(nanoseconds: int) -> str:
    """Formats nanoseconds since 1970 as RFC 3339 in the local zone, without trailing zeros."""
    seconds, fraction = divmod(nanoseconds, NANOSECONDS_PER_SECOND)
    moment = datetime.fromtimestamp(seconds).astimezone().isoformat().replace("+00:00", "Z")
    zone_start = len("2006-01-02T15:04:05")
    decimals = _decimal(fraction, NANOSECONDS_PER_SECOND).removeprefix("0")
    return moment[:zone_start] + decimals + moment[zone_start:]


def format_duration(nanoseconds: int) -> str:
    """Formats a duration like Go's Duration.String: `512.5µs`, `6.5s`, `1m2.5s`, `1h0m3s`."""
    if nanoseconds < 1000:
        return f"{nanoseconds}ns" if nanoseconds else "0s"
    for unit, size in (("µs", 1000), ("ms", 1_000_000)):
        if nanoseconds < size * 1000:
            return _decimal(nanoseconds, size) + unit
    minutes, rest = divmod(nanoseconds, 60 * NANOSECONDS_PER_SECOND)
    text = _decimal(rest, NANOSECONDS_PER_SECOND) + "s"
    if minutes >= 60:
        return f"{minutes // 60}h{minutes % 60}m{text}"
    return f"{minutes}m{text}" if minutes else text


def _decimal(number: int, unit: int) -> str:
    """Formats `number / unit` exactly, without trailing zeros. `unit` is a power of ten."""
    whole, fraction = divmod(number, unit)
    digits = str(fraction).zfill(len(str(unit)) - 1).rstrip("0")
    return f"{whole}.{digits}" if digits else str(whole)
