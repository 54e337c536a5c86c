"""Decides under which key prefixes a request is counted."""

import re
from typing import Final

MAX_PREFIX_BYTES: Final = 128
MAX_PREFIX_SEGMENTS: Final = 6

_DIRECTORIES: Final = re.compile(rb"/?(?:[^/]*/){1,%d}" % MAX_PREFIX_SEGMENTS)
_STEM: Final = re.compile(rb".[^0-9:]*:?", re.DOTALL)
"""Matches `user-` in `user-17`, and `session:` in `session:af31`."""


def prefix_of(key: bytes, range_end: bytes = b"") -> bytes:
    """Returns the deepest prefix under which a key or a v3 range is counted.

    That is its directory. A key outside any directory is cut at its first digit or colon instead.
    The prefix is empty for a range that spans unrelated keys.
    """
    key = key[:MAX_PREFIX_BYTES]
    if range_end:
        key = _shared_by_range(key, range_end[:MAX_PREFIX_BYTES])
    match = _DIRECTORIES.match(key) if b"/" in key[1:] else _STEM.match(key)
    return match[0] if match else key


def _shared_by_range(key: bytes, range_end: bytes) -> bytes:
    """Returns the prefix that all keys of a range share."""
    # In etcd's API, a single zero byte means "all keys from `key` on".
    if range_end == b"\0":
        return b""
    # The range of a prefix ends at the prefix with its last byte incremented. A later page of a
    # listing starts within the prefix, and has the same end.
    last = range_end[:-1] + bytes((max(0, range_end[-1] - 1),))
    return common_prefix(key, last)


def common_prefix(one: bytes, other: bytes) -> bytes:
    """Returns the longest prefix of both keys."""
    for position, byte in enumerate(one[: len(other)]):
        if byte != other[position]:
            return one[:position]
    return one[: len(other)]


def parent_of(prefix: bytes) -> bytes | None:
    """Returns the directory above `prefix`, or None at the top. The root `/` is no directory."""
    end = prefix.rfind(b"/", 1, -1)
    return prefix[: end + 1] if end > 0 else None


def end_of(prefix: bytes) -> bytes | None:
    """Returns the first key after all keys that start with `prefix`, or None if there is none."""
    # The byte 0xff cannot be incremented, so the one before it is.
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes((stem[-1] + 1,)) if stem else None
