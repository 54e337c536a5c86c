"""The key history: a record of which key changed, when, and by which client.

The v2 store adds a record for each change as it is applied, with the previous value, so that every
change can be undone. _storage/history/ persists the records. The v3 store needs no records:
its rows hold the same information, and stay after a compaction (obsolete.py). Versions up to 0.6
turned compacted rows into records, which are still read.

A row is the stored form of one change of one v3 key (rows.py).
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, Protocol

import msgspec

from vard_http._undo.plan import KUBERNETES_ROOTS

# These are the values of `Change.api`.
V2: Final = 2
V3: Final = 3
V2_DIRECTORY: Final = 1
"""Marks the deletion of a v2 directory, or an update by which it gets a TTL or loses it.

Its `key` ends with a slash, `since` is the index that created it, and `expires` is 0 without a TTL.
"""

DEFAULT_EXCLUDED_PREFIXES: Final = tuple(
    b"%b%b/" % (root, kind)
    for root in KUBERNETES_ROOTS
    for kind in (b"secrets", b"events", b"leases", b"masterleases")
)
"""Has Kubernetes' Secrets, and what would displace all else."""

PERMANENT: Final = -1
"""The `Change.expires` of a value that is known to have had no TTL."""

MAX_AUTHOR_NAME_BYTES: Final = 256
"""Every change repeats its author, and no quota counts that, so a longer name is cut off."""


def with_default_exclusions(prefixes: Collection[bytes]) -> list[bytes]:
    """Returns what a value of --history-exclude excludes. It adds to the defaults, unless empty."""
    return sorted({*prefixes, *DEFAULT_EXCLUDED_PREFIXES}) if prefixes else []


def author_of(user: bytes, address: str) -> str:
    """Returns USER@ADDRESS, or the one that is known. Unlike a name, it is valid text."""
    name = user[:MAX_AUTHOR_NAME_BYTES].decode("utf-8", "backslashreplace")
    return f"{name}@{address}" if name and address else name or address


class Change(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Records a change of `key`, which had held the value `before` since revision `since`.

    If the key had no value, `before` is None and `since` is 0. `revision` is the v3 revision or the
    v2 etcd index. `at` is the time of the request in nanoseconds since 1970. `by` is the client, as
    USER@ADDRESS or an address, and is empty for a change that the cluster itself made.
    """

    api: int
    revision: int
    at: int
    by: str
    action: str
    key: bytes
    since: int = 0
    before: bytes | None = None
    expires: int = 0
    """When the TTL of `before` was to end, or 0 if unknown, as in records from before 0.9."""
    directory_expires: int = 0
    """When the first of the directories above the key was to expire, or 0."""


class Purge(msgspec.Struct, array_like=True, frozen=True):
    """Removes the history of all keys that start with `prefix`, up to one point in time.

    That point is `v2_index` in v2, `v3_revision` in v3, and `at` in nanoseconds since 1970. It is
    part of the command, so every member removes the same changes no matter when it applies it.
    """

    prefix: bytes
    v2_index: int
    v3_revision: int
    at: int

    def last(self, api: int) -> int:
        """Returns the last purged revision of an API."""
        return self.v3_revision if api == V3 else self.v2_index

    def covers(self, change: Change) -> bool:
        """Returns whether this purge removes `change`."""
        return change.key.startswith(self.prefix) and change.revision <= self.last(change.api)

    def includes(self, other: Purge) -> bool:
        """Returns whether this purge removes everything that `other` removes."""
        later = self.v2_index >= other.v2_index and self.v3_revision >= other.v3_revision
        return later and other.prefix.startswith(self.prefix)


_DELETION_AGE_NS: Final = 24 * 3600 * 10**9


class DeletionLimits(msgspec.Struct, frozen=True):
    """Bounds the recently deleted v3 keys, which stay in addition to the rest of the history."""

    max_bytes: int = 0
    max_memory_bytes: int = 0
    margin_bytes: int | None = None
    """If set, they may also take no more than the live data at its peak, plus this."""

    def holds(self, size: int, memory_bytes: int) -> bool:
        return size <= self.max_bytes and memory_bytes <= self.max_memory_bytes


class HistoryRules(msgspec.Struct, frozen=True):
    """Says which compacted v3 rows stay as key history. By default none does."""

    max_row_bytes: int = 0
    max_age_ns: int = 0
    excluded: tuple[bytes, ...] = ()
    purges: Sequence[Purge] = ()
    deletions: DeletionLimits = DeletionLimits()
    max_rows: int = 0
    """0 means no limit."""

    @property
    def deletion_age_ns(self) -> int:
        """Returns for how long a deletion counts as recent."""
        return min(_DELETION_AGE_NS, self.max_age_ns)

    def holds(self, size: int, rows: int) -> bool:
        return size <= self.max_row_bytes and not 0 < self.max_rows < rows

    def hides(self, key: bytes, revision: int) -> bool:
        """Returns whether the change of a v3 key at `revision` is excluded or purged."""
        if key.startswith(self.excluded):
            return True
        return bool(self.purges) and any(
            revision <= purge.v3_revision and key.startswith(purge.prefix) for purge in self.purges
        )


type Span = tuple[int, int]
"""A span is the first and the last number of a few hundred changes that are read together."""


class KeyHistory(Protocol):
    """Stores the most recent changes, up to a size limit and an age limit."""

    @property
    def purges(self) -> Sequence[Purge]:
        """Returns the active purges. Changes that they cover are neither stored nor returned."""

    def set_purges(self, purges: Sequence[Purge]) -> None:
        """Replaces the active purges."""

    @property
    def rules(self) -> HistoryRules:
        """Returns the rules for the v3 rows. Their share of the size limit is at least half."""

    def share_limits(self, row_bytes: int, now: int) -> None:
        """Reports the size of the v3 rows' history and the time. Either can make records expire."""

    @property
    def is_enabled(self) -> bool:
        """Returns whether changes are recorded at all."""

    @property
    def size(self) -> int:
        """Returns the size in bytes of the changes on disk."""

    @property
    def latest(self) -> int:
        """Returns the highest time in the last span on disk, or 0 if there is none."""

    def last_time(self, until: int) -> int:
        """Returns the time of the last change on disk up to the time `until`, or 0."""

    def add(self, change: Change) -> None: ...

    def add_all(self, changes: Iterator[Change]) -> None:
        """Records many changes. The iterator is consumed lazily, possibly in another thread."""

    def resume(self, index: int) -> int:
        """Prepares for a replay of v2 changes from `index`, and returns the last recorded index.

        A crash may have left the last index incomplete, so its changes are deleted if the replay
        will produce them again.
        """

    def spans(self) -> Sequence[Span]:
        """Returns the spans on disk, oldest first."""

    def read(self, span: Span, api: int = 0, first: bytes = b"", end: bytes = b"") -> list[Change]:
        """Returns the changes of a span, newest first.

        If `api` is given, only that API's changes of keys with first <= key < end are returned.
        """

    def replace(self, changes: Iterable[Sequence[Change]]) -> None:
        """Replaces the whole history with these changes."""
