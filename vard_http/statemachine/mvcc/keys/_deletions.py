"""Decides which deleted keys leave the key history first, and remembers where some are missing.

Both go by directory, so that a queue affects no other keys. Directories are hashed into a fixed
number of *buckets*, which bounds the memory and stores no name that a purge would have to erase.
"""

import copy
import re
import struct
from collections.abc import Iterator
from functools import lru_cache
from heapq import heappop, heappush, heapreplace
from itertools import chain
from typing import Final, Self
from zlib import crc32

import msgspec

from vard_http.statemachine.mvcc.keys.key_history import DeletionLimits
from vard_http.statemachine.mvcc.keys.key_index import Item
from vard_http.statemachine.mvcc.keys.stamps import DELETION, revision_of, size_of

DELETED_KEY_MEMORY_BYTES: Final = 500
"""The index takes this much for a deleted key with its two rows, besides the key's name."""

_BUCKETS: Final = 4096
_MAX_DIRECTORY_BYTES: Final = 128

_IDENTIFIER: Final = re.compile(rb"[0-9a-fA-F-]{8,}|[0-9]+")
"""Matches UUIDs, hashes and numbers. A queue may have a directory for each of its jobs."""

_GAP_FORMAT: Final = struct.Struct(">Hq")
"""A bucket and a revision. The hash and the two limits above are part of this format."""


def _buckets_of(key: bytes) -> tuple[int, ...]:
    """Returns the bucket of all keys, and then that of each directory down to the key's own."""
    return _buckets_of_directory(key[: key.rfind(b"/", 0, _MAX_DIRECTORY_BYTES) + 1])


@lru_cache(maxsize=256)
def _buckets_of_directory(directory: bytes) -> tuple[int, ...]:
    checksums = [0]
    for name in _IDENTIFIER.sub(b"0", directory).split(b"/")[:-1]:
        checksums.append(crc32(name + b"/", checksums[-1]))
    return tuple(checksum % _BUCKETS for checksum in checksums)


class DeletedRow(msgspec.Struct, order=True, gc=False):
    """Is the last value of a deleted key, or its deletion, which sorts right after that."""

    deleted_at: int
    key: bytes
    stamp: int
    item: Item

    @property
    def revision(self) -> int:
        """A compaction at this revision has made the row unreadable."""
        return self.deleted_at + (self.stamp & DELETION)


class ProtectedRows:
    """Holds the rows of recently deleted keys. Beyond the limits, *replaced* keys go first.

    Each deleted key replaces its own size of the oldest in its directory, among those that were
    gone before it was written. So nearly all keys of a queue are replaced. Those of an accident
    existed together, and do not replace each other, whether one request has deleted them or many.
    """

    def __init__(self) -> None:
        self._replaced: list[DeletedRow] = []
        self._by_bucket: dict[int, list[DeletedRow]] = {}
        self._buckets: list[tuple[int, int]] = []
        """Has each bucket, after a lower bound of its `deleted_at`. All these lists are heaps."""
        self._count = 0
        self._memory_bytes = 0
        self.value_bytes = 0
        self.row_bytes = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[DeletedRow]:
        return chain(self._replaced, *self._by_bucket.values())

    def copy(self) -> Self:
        other = copy.copy(self)
        other._replaced = self._replaced.copy()
        other._by_bucket = {bucket: rows.copy() for bucket, rows in self._by_bucket.items()}
        other._buckets = self._buckets.copy()
        return other

    def add(self, row: DeletedRow) -> None:
        """Rows must be added in the order in which compactions free them."""
        self._account(row, 1)
        bucket = _buckets_of(row.key)[-1]
        if bucket not in self._by_bucket:
            self._by_bucket[bucket] = []
            heappush(self._buckets, (row.deleted_at, bucket))
        rows = self._by_bucket[bucket]
        heappush(rows, row)
        self._move_lone_deletion(rows)
        size = 0 if row.stamp & DELETION else size_of(row.stamp)
        while size > 0 and rows and rows[0].deleted_at <= revision_of(row.stamp):
            size -= size_of(rows[0].stamp)
            heappush(self._replaced, heappop(rows))
            self._move_lone_deletion(rows)

    def take_excess(self, limits: DeletionLimits, unprotected: int) -> DeletedRow | None:
        """Removes a row beyond the limits, or one deleted up to the revision `unprotected`."""
        fits = limits.max_bytes and limits.holds(self.value_bytes, self._memory_bytes)
        replaced = self._replaced
        oldest = self._oldest_bucket()
        if oldest and oldest[0].deleted_at <= unprotected:
            rows = oldest
        elif replaced and (replaced[0].deleted_at <= unprotected or replaced[0].stamp & DELETION):
            rows = replaced
        elif self._count and not fits:
            rows = replaced or oldest
        else:
            return None
        row = heappop(rows)
        self._account(row, -1)
        self._move_lone_deletion(oldest)
        return row

    def _move_lone_deletion(self, rows: list[DeletedRow]) -> None:
        """A deletion follows its value out of the bucket, because it keeps the key in memory."""
        if rows and rows[0].stamp & DELETION:
            heappush(self._replaced, heappop(rows))

    def _oldest_bucket(self) -> list[DeletedRow]:
        while self._buckets:
            bound, bucket = self._buckets[0]
            rows = self._by_bucket[bucket]
            if not rows:
                heappop(self._buckets)
                del self._by_bucket[bucket]
            elif rows[0].deleted_at > bound:
                heapreplace(self._buckets, (rows[0].deleted_at, bucket))
            else:
                return rows
        return []

    def _account(self, row: DeletedRow, sign: int) -> None:
        """The value counts for both rows, since those of a large deletion come after all values."""
        size = sign * size_of(row.stamp)
        self._count += sign
        self.row_bytes += size
        if not row.stamp & DELETION:
            self.value_bytes += size
            self._memory_bytes += sign * (DELETED_KEY_MEMORY_BYTES + len(row.key))


class DeletionGaps:
    """Knows up to which revision deleted keys may be missing. It errs only toward a later one."""

    def __init__(self, everywhere: int = 0) -> None:
        self._everywhere = everywhere
        self._by_bucket: dict[int, int] = {}

    def add(self, row: DeletedRow) -> None:
        for bucket in _buckets_of(row.key):
            if row.deleted_at > self._by_bucket.get(bucket, 0):
                self._by_bucket[bucket] = row.deleted_at

    def last_below(self, prefix: bytes) -> int:
        last = min(self._by_bucket.get(bucket, 0) for bucket in _buckets_of(prefix))
        return max(self._everywhere, last)

    def encode(self) -> bytes:
        gaps = {_BUCKETS: self._everywhere, **self._by_bucket}
        return b"".join(map(_GAP_FORMAT.pack, gaps, gaps.values()))

    @classmethod
    def decode(cls, data: bytes) -> Self:
        (_, everywhere), *by_bucket = _GAP_FORMAT.iter_unpack(data)
        gaps = cls(everywhere)
        gaps._by_bucket = dict(by_bucket)
        return gaps
