"""Compares received bodies with the golden records, which contain placeholders."""

import json
import re
from typing import Any

# Matches RFC 3339 in UTC, with up to nine decimals and no trailing zero (v2 contract 2).
EXPIRATION = re.compile(rb'"expiration":"(-?\d{4,}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{0,8}[1-9])?Z)"')
ADDED = "<id:added>"


class Placeholders:
    """Holds the values of the placeholders in one scenario."""

    def __init__(self, values: dict[str, str]) -> None:
        self.values = values

    def fill(self, text: str) -> str:
        for name, value in self.values.items():
            text = text.replace(name, value)
        return text

    def learn_added(self, expected: str, received: str) -> None:
        """Learns the id of an added member from the first response that contains it."""
        if ADDED in self.values or ADDED not in expected:
            return
        pattern = re.escape(expected).replace(re.escape(ADDED), "([0-9a-f]{1,16})")
        match = re.fullmatch(pattern, received)
        if match is not None:
            self.values[ADDED] = match.group(1)


def describe_difference(
    mode: str, expected: str, body: bytes, placeholders: Placeholders
) -> str | None:
    """Returns None if `body` matches `expected` in `mode` (bytes, unordered or shape)."""
    masked = EXPIRATION.sub(b'"expiration":"<expiration>"', body)
    received = masked.decode("utf-8", "surrogateescape")
    placeholders.learn_added(expected, received)
    expected = placeholders.fill(expected)
    if received == expected:
        return None
    if mode == "unordered" and _unordered(received) == _unordered(expected):
        return None
    if mode == "shape" and shape(_pairs(received)) == shape(_pairs(expected)):
        return None
    return f"  expected {expected!r}\n  received {received!r}"


class _Object(tuple[tuple[str, Any], ...]):
    """Holds the fields of a JSON object in their original order."""


def _pairs(text: str) -> Any:
    try:
        return json.loads(text, object_pairs_hook=_Object)
    except ValueError:
        return None


def _unordered(text: str) -> Any:
    """Parses `text` and sorts its `nodes` and `members` lists, but nothing else.

    The result also says whether `text` ends with a newline, which parsing would lose.
    """
    return _sorted(_pairs(text)), text.endswith("\n")


def _sorted(value: Any) -> Any:
    if isinstance(value, _Object):
        return _Object((name, _sorted_member(name, member)) for name, member in value)
    return value


def _sorted_member(name: str, member: Any) -> Any:
    if isinstance(member, list):
        items = [_sorted(item) for item in member]
        return sorted(items, key=repr) if name in ("nodes", "members") else items
    return _sorted(member)


def shape(value: Any) -> Any:
    """Returns `value` with each scalar replaced by the name of its type."""
    if isinstance(value, _Object):
        return [(name, shape(member)) for name, member in value]
    if isinstance(value, list):
        return [shape(item) for item in value]
    return type(value).__name__
