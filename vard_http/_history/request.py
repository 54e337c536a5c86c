"""Defines the request of POST /vard/history, and the error for one that cannot be served."""

from typing import Annotated, Final

import msgspec

from vard_http._statemachine.key_history import (
    V3,
)
from vard_http._statemachine.mvcc.bulk_writes import BulkWrite
from vard_http._undo.plan import HIDDEN_NAME_START
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

NO_END: Final = b"\0"
"""As in etcd, a range with this end has none."""

UNLIMITED: Final = 1 << 62

MAX_POINT_IN_TIME_BYTES: Final = 32 << 20
"""Limits the total size of the past keys and values in one response."""

TOO_MUCH: Final = "Too much has changed since"


class HistoryUnavailable(Exception):
    """Reports that the requested values cannot be determined. The message is for the client."""


class Scan(msgspec.Struct):
    """Selects the v3 keys with these bytes in them, for scan.py."""

    contains: bytes = b""
    suffix: bytes = b""
    changes: bool = False
    """Lists only the keys that have changed since, with their versions up to revision `until`."""
    until: int = 0
    after: tuple[bytes, int] | None = None
    """Comes from the previous page."""


class Summary(msgspec.Struct):
    """Selects the last `count` writes, or deletions, for summary.py."""

    count: Annotated[int, msgspec.Meta(ge=1, le=10_000)] = 20
    deleted: bool = False


class HistoryQuery(msgspec.Struct):
    """Describes the JSON body of POST /vard/history. For v2, a revision is an etcd index."""

    key: bytes
    """The key, in base64 in the JSON. A v2 key looks like `/app/flag`."""
    api: int = V3
    before: int = UNLIMITED
    """Lists only the changes before this revision."""
    whole: bool = False
    """Lists whole values instead of previews."""
    then: int | None = None
    """Requests the values at this revision, for the keys that have changed since."""
    at: int | None = None
    """Does the same as `then` for a time, in milliseconds since 1970."""
    below: bool = False
    """Includes all keys with the prefix `key`. For v2, the prefix must be followed by a slash."""
    leases: bool = False
    """Adds the lease and the TTL that each key had at `then` or `at`, and the latest revision."""
    undo: bool = False
    """Requests the writes that lead back to `then` or `at`, instead of the values."""
    scan: Scan | None = None
    """Requests all keys at `then` or `at`, in pages."""
    objects: bool = False
    """Names the Kubernetes object in each change, and its field manager."""
    render: Annotated[list[int], msgspec.Meta(max_length=2)] = []
    """Requests one revision of an object as YAML, or two for a diff, in which 0 means no object."""
    secrets: bool = False
    """Renders a Secret without masks."""
    start: bytes | None = None
    """Requests the v3 values at `then` or `at` in pages, from this key on.

    A moment before the history's start is then no error, and gets the keys that are still known.
    """
    summary: Summary | None = None
    space: BulkWrite | None = None
    """Asks whether these writes, which lead back to `then` or `at`, would fit."""
    partial: bool = False
    """Requests the keys that are still known at `then` or `at`, with a list of what is missing.

    Without it or `start`, a history that lacks any of the keys is an error.
    """
    hidden: bool = True
    """Includes v2's hidden keys below `key`. The member clears it unless the client is root."""
    is_restricted: bool = False
    """The member sets this unless the client may see all old values (old_values.py)."""
    states: bool = False
    """Requests the first and the last revision that `at` can stand for, instead of values."""
    rough: bool = False
    """Says that `at` comes from an age or a time in whole seconds, so it is not exact."""
    until: int = 0
    """Asks whether the keys differ between the states from `then` to this revision."""
    now: int | None = None
    """The client's clock, in milliseconds since 1970."""
    behind: int = 0
    """The member sets this to the milliseconds by which its clock is behind `now`."""
    max_bytes: int = MAX_POINT_IN_TIME_BYTES
    """The member sets this to the size of past keys and values that its memory has room for."""

    def omitted_prefix(self, key: bytes) -> bytes:
        """Returns a hidden key up to the underscore that hides it, or b"" for one to be listed."""
        if self.hidden:
            return b""
        position = key.find(HIDDEN_NAME_START, len(self.key.rstrip(b"/")))
        return b"" if position < 0 else key[: position + len(HIDDEN_NAME_START)]

    @property
    def time_ns(self) -> int:
        return (self.at or 0) * NANOSECONDS_PER_MILLISECOND

    def precedes(self, revision: int, time_ns: int) -> bool:
        """Returns whether `then`, or else `at`, is before a change with this revision and time."""
        return time_ns > self.time_ns if self.then is None else revision > self.then


def key_range(query: HistoryQuery) -> tuple[bytes, bytes]:
    """Returns the start and the exclusive end of the keys that the query can match."""
    if not query.below:
        return query.key, query.key + b"\0"
    # The end of a prefix is the prefix with its last byte incremented, which 0xFF cannot be.
    stem = query.key.rstrip(b"\xff")
    if not stem:
        return query.key, NO_END
    return query.key, stem[:-1] + bytes([stem[-1] + 1])
