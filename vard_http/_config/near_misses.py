"""Recognizes values that would parse, but not as what their author meant.

A value that cannot have worked as intended is an error. One that can, such as a token whose quotes
are the same on all members, gets a warning.
"""

import re
from typing import Final

from vard_http._gocompat.govalues import duration_hint as duration_hint
from vard_http._util.mistyped import describe_mistyped_path, is_quoted
from vard_http._util.units import NANOSECONDS_PER_SECOND

NEVER_EMPTY: Final = ("backup-recipient",)
"""An empty value of these, as from an unset variable of a template, does not count as unset."""

_MILLISECOND_NS: Final = NANOSECONDS_PER_SECOND // 1000

_MAX_FACTOR_BELOW_DEFAULT: Final = 10_000
"""A number that was meant as milliseconds is a million times too small as nanoseconds."""

_HOST_SETTINGS: Final = (
    "host-whitelist",
    "client-cert-allowed-hostname",
    "peer-cert-allowed-hostname",
    "discovery-srv",
)
_LOG_STREAMS: Final = ("default", "stderr", "stdout")

_SMALLEST_PLAUSIBLE: Final = {
    "heartbeat-interval": (5, "milliseconds"),
    "election-timeout": (25, "milliseconds"),
    "proxy-failure-wait": (100, "milliseconds"),
    "proxy-refresh-interval": (100, "milliseconds"),
    "proxy-dial-timeout": (100, "milliseconds"),
    "proxy-write-timeout": (100, "milliseconds"),
    "proxy-read-timeout": (100, "milliseconds"),
}
_SMALLEST_PLAUSIBLE_BYTES: Final = (10_000, "bytes")


def check_bare_duration(number: int, default_ns: int) -> None:
    """Raises ValueError for a number in a file that is too small to be meant as nanoseconds."""
    smallest = default_ns // _MAX_FACTOR_BELOW_DEFAULT if default_ns else 100 * _MILLISECOND_NS
    if 0 < abs(number) < max(smallest, _MILLISECOND_NS):
        raise ValueError(f'a number without a unit means nanoseconds; did you mean "{number}s"?')


def check_meaning(name: str, value: object) -> None:
    """Raises ValueError if the parsed value of the setting `name` cannot work as intended."""
    if name in ("data-dir", "dbpath") and (problem := describe_mistyped_path(str(value))):
        raise ValueError(problem)
    for item in map(str, value if isinstance(value, tuple) else [value]):
        if name in _HOST_SETTINGS and re.search(r"[/\s]|^[^:]*:[0-9]+$", item):
            raise ValueError("expected a host name, without a scheme, port or space")
        if name == "log-outputs" and item.lower() in _LOG_STREAMS and not item.islower():
            raise ValueError(f'that would be a file; did you mean "{item.lower()}"?')


def describe_doubt(name: str, text: str) -> str | None:
    """Says what is suspicious about a valid value, without repeating it: it may be a password."""
    if is_quoted(text):
        return "has quotes, which are part of the value"
    if name == "name" and "://" in text:
        return "is a URL, but should be a name"
    bounds = _SMALLEST_PLAUSIBLE_BYTES if name.endswith("-bytes") else _SMALLEST_PLAUSIBLE.get(name)
    if bounds and text.isdecimal():
        smallest, unit = bounds
        if 0 < int(text) < smallest:
            return f"is unusually small: its unit is {unit}"
    return None
