"""The MVCC core: it keeps every change of a key until that is compacted.

A write that changes anything creates one revision, however many keys it changes (v3 contract 3.1).
Each change is a `Row`, which holds the encoded KeyValue exactly as it is sent to clients. Rows are
numbered in the order of their creation and stored by a `Rows`, on disk or in memory. The key index
holds only the stamps of each key's rows; a stamp is a row's reference, packed into an integer (see
stamps.py).

A compaction takes effect immediately for new reads (v3 contract 3.7). The rows that it makes
unreadable stay for a while as key history. sweeping.py drops them later, in slices.

copying.py adds rows that exist already, and past.py reads old ones.
"""

from collections.abc import Iterable, Sequence
from itertools import islice, starmap
from typing import Final

from vard_http._statemachine.mvcc.errors import COMPACTED, FUTURE_REVISION
from vard_http._statemachine.mvcc.keys.ages import AgeCheck
from vard_http._statemachine.mvcc.keys.key_index import Item, KeyIndex, KeyRange, bounds
from vard_http._statemachine.mvcc.keys.keyvalue import (
    encode_deletion,
    encode_kv,
)
from vard_http._statemachine.mvcc.keys.obsolete import ObsoleteRows
from vard_http._statemachine.mvcc.keys.readers import Readers
from vard_http._statemachine.mvcc.keys.rows import Row, Rows
from vard_http._statemachine.mvcc.keys.stamps import (
    DELETION,
    REVISION_SHIFT,
    is_deletion,
    number_of,
    revision_of,
    size_of,
    stamp_of,
    start_of,
)

FIRST_REVISION: Final = 1
"""The revision of an empty store."""

NEVER_COMPACTED: Final = -1

PRELOAD_ROWS: Final = 256
"""Callers of `preload` look this far ahead."""

_MAX_PRELOADED_BYTES: Final = 2 << 10

MAX_RETURNED_DELETIONS: Final = 5000
"""A write stops collecting its deletions at this many rows, as they would double the keys' memory.

It must exceed what watchers get from memory (watch/delivery.py). They read larger writes from disk.
"""


class WriteInProgress(Exception):
    """A long write is half applied. The read can be retried after the next Ready cycle."""


def mod_revision_of(item: Item) -> int:
    """Returns the revision of a key's last change."""
    return item.last >> REVISION_SHIFT


class Revisions:
    """Stores keys and their changes. A write is a series of `put` and `delete`, then `commit`."""

    def __init__(self, rows: Rows) -> None:
        self.rows = rows
        self.revision = FIRST_REVISION
        """The last committed revision."""
        self.compacted = NEVER_COMPACTED
        """Revisions before this one can no longer be read."""
        self.bumped_to = 0
        """--bump-revision has led to this revision, at which etcd has a row without a key."""
        self.readers = Readers()
        self.index = KeyIndex()
        self.next_number = 1
        """The next row gets this number."""
        self._uncommitted: list[Row] = []
        """The rows of the write in progress, without the rest of a large deletion."""
        self.at = 0
        """New rows record this as the time of their request, in nanoseconds since 1970."""
        self.by = ""
        """New rows record this as their client."""
        self.size = 0
        """The total size of the KeyValues that no compaction has freed."""
        self.obsolete = ObsoleteRows()
        self.swept_to = NEVER_COMPACTED
        """Every row that a compaction at this revision frees is dropped or part of the history."""
        self.ages = AgeCheck()
        self.copied_revision = 0
        self.staged = 0
        """A standby has stored this many rows from `next_number` on, which nobody can read yet."""
        self.is_committing_staged = False

    @property
    def is_writing(self) -> bool:
        """Returns whether a write is in progress. Between its slices, reads need a revision."""
        return bool(self._uncommitted) or self.is_committing_staged

    @property
    def current(self) -> int:
        """Returns the revision that reads report. It includes a write that has changed a key."""
        return self.revision + bool(self._uncommitted or self.is_committing_staged)

    @property
    def end(self) -> int:
        """Returns a bound above the stamps of all existing rows and below those of future rows."""
        return stamp_of(self.current, self.next_number)

    @property
    def committed_end(self) -> int:
        """Works like `end`, but excludes the rows of a write in progress."""
        if self._uncommitted or self.is_committing_staged:
            return start_of(self.revision + 1)
        return stamp_of(self.revision, self.next_number)

    def state(self) -> tuple[int, int, int]:
        """Returns `revision`, `compacted` and `next_number` as of the last committed write."""
        return self.revision, self.compacted, self.next_number - self.changed

    def record_live(self, revision: int) -> None:
        """Tells the budget of deleted keys how much is live. That must precede each deletion."""
        size = self.size - self.obsolete.readable_bytes
        index = self.index
        budget = self.obsolete.deletion_budget
        budget.record_live(revision, size, index.live_count, index.live_key_bytes)

    def index_pieces(self) -> list[object]:
        return self.index.pieces()

    @property
    def chunks(self) -> int:
        """Returns the number of chunks in the index, each of which has a few hundred keys."""
        return len(self.index)

    @property
    def readable_rows(self) -> int:
        """Counts the rows that make up `size`."""
        return self.index.live_count + self.obsolete.readable_count

    @property
    def live_keys(self) -> tuple[int, int]:
        """Returns the number of keys that currently exist, and the total length of their names."""
        return self.index.live_count, self.index.live_key_bytes

    @property
    def deleted_keys(self) -> tuple[int, int]:
        """Works like `live_keys` for the deleted keys that are still in the index."""
        return self.index.deleted_count, self.index.deleted_key_bytes

    # Reading.

    def get(self, key: bytes) -> Item | None:
        """Returns the item of a key that has a stored row, even if that is a deletion."""
        return self.index.get(key)

    def get_live(self, key: bytes) -> Item | None:
        """Returns the item of a key that currently exists, or None."""
        item = self.index.get(key)
        return item if item is not None and item.created else None

    def first_live(self, key: bytes, range_end: bytes, limit: int) -> list[Item]:
        """Returns the first `limit` items of the keys in a range that currently exist."""
        if not range_end:
            return self.live_in_range(key, range_end)[:limit]
        return list(islice(self.index.live_between(*bounds(key, range_end)), limit))

    def live_in_range(self, key: bytes, range_end: bytes) -> list[Item]:
        """Returns the items of the keys in a range that currently exist, in key order."""
        if not range_end:
            item = self.get_live(key)
            return [] if item is None else [item]
        return list(self.index.live_between(*bounds(key, range_end)))

    def kv(self, stamp: int) -> bytes:
        """Returns the encoded KeyValue of a change."""
        return self.rows.kv(number_of(stamp))

    def cached(self, stamp: int) -> bytes | None:
        """Works like `kv`, but returns None instead of reading from the disk."""
        return self.rows.cached(number_of(stamp))

    def preload(self, stamps: Iterable[int]) -> None:
        """Caches the small rows among `stamps`. Read one by one, each would cost a whole page."""
        small = (stamp for stamp in stamps if size_of(stamp) <= _MAX_PRELOADED_BYTES)
        numbers = [
            number_of(stamp)
            for stamp in small
            if not is_deletion(stamp) and self.cached(stamp) is None
        ]
        if numbers:
            for number, kv in zip(numbers, self.rows.kvs(numbers), strict=True):
                self.rows.cache(number, kv)

    def preload_keys(self, keys: Iterable[bytes]) -> None:
        """Works like `preload` for the newest rows of `keys`."""
        self.preload(item.last for key in keys if (item := self.get_live(key)))

    def newest(self, item: Item) -> bytes:
        """Returns the current encoded KeyValue of a live key."""
        return self.rows.kv(number_of(item.last))

    def check(self, revision: int) -> None:
        """Raises StatusError if `revision` cannot be read. Zero or less means the latest."""
        if revision > self.revision:
            raise FUTURE_REVISION.error()
        if 0 < revision < self.compacted:
            raise COMPACTED.error()

    def stamps_at(
        self, first: bytes, end: bytes | None, revision: int, limit: int
    ) -> tuple[list[int], bytes | None]:
        """Visits up to `limit` keys and returns the stamps of those that existed at `revision`.

        It also returns the key to continue from, or None at the end of the range.
        """
        return self.stamps_below(first, end, start_of(revision + 1), limit)

    def stamps_below(
        self, first: bytes, end: bytes | None, bound: int, limit: int
    ) -> tuple[list[int], bytes | None]:
        """Works like `stamps_at`, but sees exactly the rows whose stamps are below `bound`."""
        items, next_key = self.visit(first, end, bound, limit)
        stamps = []
        for item in items:
            stamp = item.last
            if stamp >= bound:
                stamp = item.before(bound)
            if not stamp & DELETION:
                stamps.append(stamp)
        return stamps, next_key

    def visit(
        self, first: bytes, end: bytes | None, bound: int, limit: int
    ) -> tuple[list[Item], bytes | None]:
        """Returns up to `limit` keys that may exist as of the stamp `bound`, and the next key."""
        index = self.index
        # A read of the current state can skip deleted keys. A read of the past cannot.
        between = index.live_between if bound >= self.end else index.between
        items = list(islice(between(first, end), limit))
        # Appending a zero byte gives the next key in byte order.
        return items, items[-1].key + b"\0" if len(items) == limit else None

    def count(self, key: bytes, range_end: bytes) -> int:
        """Returns the number of keys in a range that currently exist."""
        return self.index.count_live(*bounds(key, range_end))

    def count_unchanged(
        self, first: bytes, end: bytes | None, bound: int
    ) -> tuple[int, list[KeyRange]]:
        """Counts the keys of a range as of the stamp `bound`, as far as the live counts show them.

        It also returns the parts of the range that the count omits, whose keys must be visited.
        """
        index = self.index
        changed = index.changed_ranges(first, end, revision_of(bound)) if bound < self.end else []
        return index.count_live(first, end) - sum(starmap(index.count_live, changed)), changed

    def exists(self, row: Row, revision: int) -> bool:
        """Returns whether `row` is its key's value at `revision`, which must not precede it."""
        item = self.index.get(row.key)
        if item is None:
            return False  # The row has been swept since it was read.
        return not row.deleted and item.before(start_of(revision + 1)) == row.stamp

    # Writing.

    def put(self, key: bytes, value: bytes, lease: int) -> int:
        """Sets a key, and returns the lease that it had. Lease 0 means no lease."""
        uncommitted = self._uncommitted
        # To save memory, all rows of a write share one int object for their revision.
        revision = uncommitted[0].revision if uncommitted else self.revision + 1
        item = self.index.get_for_put(key, revision)
        if item.created:
            self.obsolete.supersede(item, revision)
        else:
            item.created = revision
        previous_lease = item.lease
        item.version += 1
        item.lease = lease
        kv = encode_kv(key, item.created, revision, item.version, value, lease)
        size = len(kv)
        number = self.next_number
        item.add_stamp(stamp_of(revision, number, size))
        position = number - uncommitted[0].number if uncommitted else 0
        row = Row(number, revision, position, False, kv, self.at, self.by)
        self.next_number = number + 1
        self.size += size
        uncommitted.append(row)
        self.rows.add((row,))
        return previous_lease

    def delete(self, items: Sequence[Item]) -> None:
        """Deletes live keys, which must be sorted."""
        revision = self.revision + 1
        next_revision = revision + 1
        self.record_live(revision)
        self.index.mark_deleted(items, revision)
        first_number = self.next_number - self.changed
        rows = []
        for number, item in enumerate(items, self.next_number):
            self.obsolete.supersede(item, revision)
            item.created = 0
            item.version = 0
            item.lease = 0
            kv = encode_deletion(item.key)
            item.add_stamp(stamp_of(revision, number, len(kv), deleted=True))
            self.obsolete.add_deletion(item, next_revision)
            self.size += len(kv)
            rows.append(Row(number, revision, number - first_number, True, kv, self.at, self.by))
        self.next_number += len(rows)
        self._uncommitted += rows[: max(0, MAX_RETURNED_DELETIONS - len(self._uncommitted))]
        self.rows.add(rows)

    @property
    def changed(self) -> int:
        """Returns the number of changes in the write in progress."""
        return self.next_number - self._uncommitted[0].number if self._uncommitted else 0

    def commit(self) -> list[Row]:
        """Ends a write and returns its rows. The revision advances only if there are any.

        Deletions after the first MAX_RETURNED_DELETIONS rows are left out.
        """
        changes = self._uncommitted
        if changes:
            self.revision += 1
            self._uncommitted = []
            self.obsolete.end_write()
        return changes

    # Compaction.

    def compact(self, revision: int) -> None:
        """Makes the revisions before `revision` unreadable. Raises StatusError."""
        if revision <= self.compacted:
            raise COMPACTED.error()
        if revision > self.revision:
            raise FUTURE_REVISION.error()
        self.compacted = revision

    @property
    def size_includes_compacted(self) -> bool:
        """Returns whether `release_compacted` has rows left to subtract from `size`."""
        return self.obsolete.has_readable(self.compacted)

    def release_compacted(self, limit: int) -> bool:
        """Subtracts up to `limit` compacted rows from `size`, and returns whether more remain."""
        self.size -= self.obsolete.retain(self.compacted, limit)
        return self.size_includes_compacted
