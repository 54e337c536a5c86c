"""The MVCC core: it keeps every change of a key until that is compacted.

A write that changes anything creates one revision, however many keys it changes (v3 contract 3.1).
Each change is a `Row`, which holds the encoded KeyValue exactly as it is sent to clients. Rows are
numbered in the order of their creation and stored by a `Rows`, on disk or in memory. The key index
holds only the stamps of each key's rows; a stamp is a row's reference, packed into an integer (see
stamps.py).

A compaction takes effect immediately for new reads (v3 contract 3.7). The rows that it makes
unreadable stay for a while as key history. `sweep` drops them later, in slices (obsolete.py). It
never drops a row that an open reader may need.
"""

import hashlib
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, starmap, takewhile
from operator import attrgetter
from typing import Final

from vard_http._statemachine.key_history import HistoryRules
from vard_http._statemachine.mvcc.errors import COMPACTED, FUTURE_REVISION
from vard_http._statemachine.mvcc.keys.ages import OldRows
from vard_http._statemachine.mvcc.keys.index_loading import (
    IndexEntry,
    IndexLoader,
    entries_of,
    leading_segments,
)
from vard_http._statemachine.mvcc.keys.key_index import Item, KeyIndex, KeyRange, bounds
from vard_http._statemachine.mvcc.keys.keyvalue import (
    encode_deletion,
    encode_kv,
    key_of,
    parse_index_fields,
)
from vard_http._statemachine.mvcc.keys.obsolete import ObsoleteRows
from vard_http._statemachine.mvcc.keys.readers import Readers
from vard_http._statemachine.mvcc.keys.rows import Row, Rows, RowSummary, StoredRows
from vard_http._statemachine.mvcc.keys.stamps import (
    ABSENT,
    DELETION,
    REVISION_SHIFT,
    is_deletion,
    number_of,
    revision_of,
    size_of,
    stamp_of,
    start_of,
)
from vard_http._undo.moments import Clocks, States, TimedChange, find_states, lag_of

FIRST_REVISION: Final = 1
"""The revision of an empty store."""

NEVER_COMPACTED: Final = -1

NO_HISTORY: Final = HistoryRules()

# Finding the rows that are too old for the history reads from the disk, so not every sweep does it.
_AGE_CHECKS_PER_RETENTION: Final = 100
_MAX_AGE_CHECK_INTERVAL_NS: Final = 60 * 10**9

# One check reads this many rows, in about 30 ms. If more are old, the next follows this soon.
_AGE_CHECK_ROWS: Final = 20_000
_UNFINISHED_AGE_CHECK_INTERVAL_NS: Final = 10**8

_END_OF_TIME_NS: Final = 1 << 63

# One slice of a fingerprint covers at most this many keys and bytes.
_HASH_SLICE_KEYS: Final = 500
_HASH_SLICE_BYTES: Final = 1 << 20

_ROW_COST_BYTES: Final = 2 << 10
"""Reading a row takes as long as hashing this many bytes, so it is added to each row's size."""


PRELOAD_ROWS: Final = 256
"""Callers of `preload` look this far ahead."""

_MAX_PRELOADED_BYTES: Final = 2 << 10

# One slice indexes this many staged rows, or deletes this many.
_COMMIT_SLICE_ROWS: Final = 2000
_DISCARD_SLICE_ROWS: Final = 256

MAX_RETURNED_DELETIONS: Final = 5000
"""A write stops collecting its deletions at this many rows, as they would double the keys' memory.

It must exceed what watchers get from memory (watch/delivery.py). They read larger writes from disk.
"""

_GUESS_DISTANCES: Final = (0, 1, 16, 256)

LeaseMove = Callable[[bytes, int, int], None]
"""Receives a key, the lease that it had, and the one that it has."""


class WriteInProgress(Exception):
    """A long write is half applied. The read can be retried after the next Ready cycle."""


def mod_revision_of(item: Item) -> int:
    """Returns the revision of a key's last change."""
    return item.last >> REVISION_SHIFT


def _readable_stamps(item: Item, compacted: int, end: int) -> list[int]:
    """Returns the stamps below `end`. Of those below `compacted`, only a final put is included."""
    stamps = [*item.older_stamps, item.last]
    later = stamps[bisect_left(stamps, compacted) : bisect_left(stamps, end)]
    survivor = item.before(compacted)
    return later if is_deletion(survivor) else [survivor, *later]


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
        self._index = KeyIndex()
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
        self._age_checked_at = 0
        self._is_age_check_unfinished = False
        self._too_old = OldRows()
        """These rows were too old for the history at the last check."""
        self._unprotected = OldRows()
        """The deletions among these were too old to be protected."""
        self._copied_revision = 0
        self.staged = 0
        """A standby has stored this many rows from `next_number` on, which nobody can read yet."""
        self._is_committing_staged = False

    @property
    def is_writing(self) -> bool:
        """Returns whether a write is in progress. Between its slices, reads need a revision."""
        return bool(self._uncommitted) or self._is_committing_staged

    @property
    def current(self) -> int:
        """Returns the revision that reads report. It includes a write that has changed a key."""
        return self.revision + bool(self._uncommitted or self._is_committing_staged)

    @property
    def end(self) -> int:
        """Returns a bound above the stamps of all existing rows and below those of future rows."""
        return stamp_of(self.current, self.next_number)

    @property
    def committed_end(self) -> int:
        """Works like `end`, but excludes the rows of a write in progress."""
        if self._uncommitted or self._is_committing_staged:
            return start_of(self.revision + 1)
        return stamp_of(self.revision, self.next_number)

    def state(self) -> tuple[int, int, int]:
        """Returns `revision`, `compacted` and `next_number` as of the last committed write."""
        return self.revision, self.compacted, self.next_number - self.changed

    def load(self, move_lease: LeaseMove) -> None:
        """Builds the index of the stored rows. The attributes that `state` returns must be set."""
        staged = range(self.next_number, self.next_number + self.staged)
        self.rows.truncate(staged.stop)
        segments = (segment.without(staged) for segment in self.rows.segments())
        loader = IndexLoader(leading_segments(segments))
        for items in loader.parts():
            self._index.extend(items, self.revision)
            for item in filter(attrgetter("lease"), items):
                move_lease(item.key, 0, item.lease)
        for rows in loader.obsolete_rows():
            self.obsolete.load(rows)
        self.size = loader.total_bytes
        self._copied_revision = loader.last_revision
        live = (self.size - self.obsolete.readable_bytes, *self.live_keys)
        self.obsolete.deletion_budget.estimate(self.obsolete.latest_deletions(), *live)
        self.obsolete.reopen_write(loader.last_revision)
        for segment in segments:
            self._index_entries(entries_of(segment), move_lease)
        self.end_copies()

    def _record_live(self, revision: int) -> None:
        """Tells the budget of deleted keys how much is live. That must precede each deletion."""
        size = self.size - self.obsolete.readable_bytes
        index = self._index
        budget = self.obsolete.deletion_budget
        budget.record_live(revision, size, index.live_count, index.live_key_bytes)

    def _release_loaded(self) -> None:
        """The compacted rows were history already, so no write has to wait for their sweep."""
        self.release_compacted(self.next_number)
        obsolete = self.obsolete
        obsolete.unswept_memory_bytes = 0
        obsolete.unswept_deletion_count = obsolete.unswept_deletion_bytes = 0

    def add_copies(self, rows: Sequence[Row] | StoredRows, move_lease: LeaseMove) -> None:
        """Stores and indexes the next rows of another store. `end_copies` must follow the last.

        It is slower than `load`, but leaves no work for the end.
        """
        number = attrgetter("number")
        listed: Sequence[RowSummary] = rows.rows if isinstance(rows, StoredRows) else rows
        self._index_rows(listed[: bisect_left(listed, self.next_number, key=number)], move_lease)
        self.store_copies(rows)
        self.release_compacted(self.next_number)

    def store_copies(self, rows: Sequence[Row] | StoredRows) -> None:
        """Works like `add_copies`, but leaves the index to a later `load`."""
        listed: Sequence[RowSummary] = rows.rows if isinstance(rows, StoredRows) else rows
        count = bisect_left(listed, self.next_number + self.staged, key=attrgetter("number"))
        if isinstance(rows, StoredRows):
            self.rows.add_stored(rows.only(rows.rows[:count]))
        else:
            self.rows.add(rows[:count])

    def _index_rows(self, rows: Iterable[RowSummary], move_lease: LeaseMove) -> None:
        entries = [
            (row.number, row.revision, row.size, *parse_index_fields(row.kv, row.revision))
            for row in rows
        ]
        self._index_entries(entries, move_lease)

    def _index_entries(self, entries: Iterable[IndexEntry], move_lease: LeaseMove) -> None:
        index = self._index
        obsolete = self.obsolete
        revision = self._copied_revision
        for number, row_revision, size, key, created, version, lease in entries:
            if row_revision != revision:
                revision = row_revision
                obsolete.end_write()
            if not created:
                self._record_live(revision)
            elif created == revision:
                created = revision  # The keys that one write has created share one int object.
            item = index.get_for_put(key, revision)
            if item.created:
                obsolete.supersede(item, revision)
            if item.lease != lease:
                move_lease(item.key, item.lease, lease)
            self.size += size
            item.add_stamp(stamp_of(revision, number, size, not created))
            item.created = created
            item.version = version
            item.lease = lease
            if not created:
                index.mark_deleted((item,), revision)
                obsolete.add_deletion(item, revision + 1)
        self._copied_revision = revision

    def end_copies(self) -> None:
        self.obsolete.end_write()
        self._release_loaded()

    def index_pieces(self) -> list[object]:
        return self._index.pieces()

    @property
    def chunks(self) -> int:
        """Returns the number of chunks in the index, each of which has a few hundred keys."""
        return len(self._index)

    @property
    def readable_rows(self) -> int:
        """Counts the rows that make up `size`."""
        return self._index.live_count + self.obsolete.readable_count

    @property
    def live_keys(self) -> tuple[int, int]:
        """Returns the number of keys that currently exist, and the total length of their names."""
        return self._index.live_count, self._index.live_key_bytes

    @property
    def deleted_keys(self) -> tuple[int, int]:
        """Works like `live_keys` for the deleted keys that are still in the index."""
        return self._index.deleted_count, self._index.deleted_key_bytes

    # Reading.

    def get(self, key: bytes) -> Item | None:
        """Returns the item of a key that has a stored row, even if that is a deletion."""
        return self._index.get(key)

    def get_live(self, key: bytes) -> Item | None:
        """Returns the item of a key that currently exists, or None."""
        item = self._index.get(key)
        return item if item is not None and item.created else None

    def first_live(self, key: bytes, range_end: bytes, limit: int) -> list[Item]:
        """Returns the first `limit` items of the keys in a range that currently exist."""
        if not range_end:
            return self.live_in_range(key, range_end)[:limit]
        return list(islice(self._index.live_between(*bounds(key, range_end)), limit))

    def live_in_range(self, key: bytes, range_end: bytes) -> list[Item]:
        """Returns the items of the keys in a range that currently exist, in key order."""
        if not range_end:
            item = self.get_live(key)
            return [] if item is None else [item]
        return list(self._index.live_between(*bounds(key, range_end)))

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
        index = self._index
        # A read of the current state can skip deleted keys. A read of the past cannot.
        between = index.live_between if bound >= self.end else index.between
        items = list(islice(between(first, end), limit))
        # Appending a zero byte gives the next key in byte order.
        return items, items[-1].key + b"\0" if len(items) == limit else None

    def count(self, key: bytes, range_end: bytes) -> int:
        """Returns the number of keys in a range that currently exist."""
        return self._index.count_live(*bounds(key, range_end))

    def count_unchanged(
        self, first: bytes, end: bytes | None, bound: int
    ) -> tuple[int, list[KeyRange]]:
        """Counts the keys of a range as of the stamp `bound`, as far as the live counts show them.

        It also returns the parts of the range that the count omits, whose keys must be visited.
        """
        index = self._index
        changed = index.changed_ranges(first, end, revision_of(bound)) if bound < self.end else []
        return index.count_live(first, end) - sum(starmap(index.count_live, changed)), changed

    def exists(self, row: Row, revision: int) -> bool:
        """Returns whether `row` is its key's value at `revision`, which must not precede it."""
        item = self._index.get(row.key)
        if item is None:
            return False  # The row has been swept since it was read.
        return not row.deleted and item.before(start_of(revision + 1)) == row.stamp

    def fingerprint(self, into: "hashlib._Hash") -> Iterator[None]:
        """Hashes everything that is readable now, independently of how far `sweep` has come.

        It yields between slices. Writes may happen there, but `sweep` must not run.
        """
        into.update(b"%d %d " % (self.revision, self.compacted))
        compacted = start_of(max(0, self.compacted + 1))
        end = start_of(self.revision + 1)
        next_key = b""
        cost = 0
        while items := list(islice(self._index.between(next_key, None), _HASH_SLICE_KEYS)):
            for item in items:
                for stamp in _readable_stamps(item, compacted, end):
                    kv = self.kv(stamp)
                    into.update(b"%d " % revision_of(stamp) + kv)
                    cost += len(kv) + _ROW_COST_BYTES
                    if cost >= _HASH_SLICE_BYTES:
                        cost = 0
                        yield
            next_key = items[-1].key + b"\0"  # This is the next key in byte order.
            yield

    # Writing.

    def put(self, key: bytes, value: bytes, lease: int) -> int:
        """Sets a key, and returns the lease that it had. Lease 0 means no lease."""
        uncommitted = self._uncommitted
        # To save memory, all rows of a write share one int object for their revision.
        revision = uncommitted[0].revision if uncommitted else self.revision + 1
        item = self._index.get_for_put(key, revision)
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
        self._record_live(revision)
        self._index.mark_deleted(items, revision)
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

    # Staged rows. While there are any, nothing else may be written.

    def stage(self, rows: Sequence[Row]) -> None:
        self.rows.add(rows)
        self.staged += len(rows)

    def commit_staged(self, revision: int, move_lease: LeaseMove) -> Iterator[None]:
        """Advances to `revision` in slices, between which readers see the previous state."""
        self._is_committing_staged = True
        rows = self.rows.summaries(self.next_number)
        while part := list(islice(rows, _COMMIT_SLICE_ROWS)):
            self._index_rows(part, move_lease)
            yield
        self._is_committing_staged = False
        self.obsolete.end_write()
        self.revision = max(self.revision, self._copied_revision, revision)
        self.next_number += self.staged
        self.staged = 0

    def discard_staged_slice(self) -> None:
        """After a crash the metadata may still count these rows, but the replay discards them."""
        self.staged = max(0, self.staged - _DISCARD_SLICE_ROWS)
        self.rows.truncate(self.next_number + self.staged)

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

    def sweep(self, limit: int, rules: HistoryRules = NO_HISTORY, now: int = 0) -> bool:
        """Examines up to `limit` compacted rows, and drops those that are not to stay as history.

        `now` is in nanoseconds since 1970. Returns whether more may remain.
        """
        if not self.obsolete.has_checked(rules):
            self.swept_to = NEVER_COMPACTED
        has_readable = self.release_compacted(limit)
        boundary = self.readers.oldest(self.compacted)
        expired = self._expired(rules, now)
        self._record_live(self.current)
        rows, more = self.obsolete.take_droppable(
            rules, boundary, expired, limit, self._unprotected.revision
        )
        sizes = {}
        for row in rows:
            item = row.item
            # A later row of the key may have been dropped first, and taken this one with it.
            if item.last:
                for old in item.forget(row.stamp + 1):
                    sizes[number_of(old)] = size_of(old)
                    if old & DELETION and old != row.stamp:
                        self.obsolete.deletion_gaps.add(item.key, revision_of(old))
                if not item.last:
                    self._index.remove(item.key)
        self.rows.drop(sizes)
        if has_readable or more:
            return True
        self.swept_to = max(self.swept_to, boundary)
        return False

    def _expired(self, rules: HistoryRules, now: int) -> int:
        """Returns the last revision that is too old for the history."""
        if not rules.max_row_bytes:
            return self.compacted
        if self.is_age_check_due(rules, now):
            self.check_age(rules, now)
        return self._too_old.revision

    def is_age_check_due(self, rules: HistoryRules, now: int) -> bool:
        if not rules.max_row_bytes or self._too_old.revision >= self.compacted:
            return False
        interval = min(rules.max_age_ns // _AGE_CHECKS_PER_RETENTION, _MAX_AGE_CHECK_INTERVAL_NS)
        if self._is_age_check_unfinished:
            interval = min(interval, _UNFINISHED_AGE_CHECK_INTERVAL_NS)
        # The clock may also have been set back.
        return abs(now - self._age_checked_at) > interval

    def check_age(self, rules: HistoryRules, now: int) -> None:
        """Searches the disk for what is too old for the history, so that `sweep` does not have to.

        It does not use the index, so another thread may run it between two sweeps.
        """
        searches = [(self._too_old, rules.max_age_ns)]
        if rules.deletions.max_bytes:
            searches.append((self._unprotected, rules.deletion_age_ns))
        unfinished = [
            old.advance(self.rows, self.next_number, now, age_ns, _AGE_CHECK_ROWS)
            for old, age_ns in searches
        ]
        self._is_age_check_unfinished = any(unfinished)
        self._age_checked_at = now

    def is_hidden(self, row: RowSummary, compacted: int, rules: HistoryRules) -> bool:
        """Returns whether a row is freed by a compaction and has excluded or purged history."""
        if row.revision >= compacted or not rules.hides(key := key_of(row.kv), row.revision):
            return False
        item = self._index.get(key)
        stamp = stamp_of(row.revision, row.number, row.size, row.deleted)
        successor = None if item is None else item.after(stamp)
        if row.deleted or item is None:
            return True
        if successor is None:
            return False
        return revision_of(successor) <= compacted and rules.hides(key, revision_of(successor))

    # Past changes, for watches and the key history.

    def previous(self, row: Row) -> int:
        """Returns the stamp of the row's key as of the preceding revision, for prev_kv.

        The stamp reads as a deletion if the key did not exist, or if `row` is a put that created
        the key, even after a deletion in the same write. It is ABSENT if that row has been swept.
        """
        item = self._index.get(key_of(row.kv))
        assert item is not None
        stamp = item.before(start_of(row.revision))
        if row.deleted:
            return stamp
        if row.position:
            # An earlier row of the same write may have deleted the key.
            _, created, _, _ = parse_index_fields(row.kv, row.revision)
            return ABSENT if created == row.revision else stamp
        return ABSENT if stamp & DELETION else stamp

    def since(self, revision: int) -> Iterator[Row]:
        """Returns the rows of `revision` and later, in order."""
        # Most revisions have one row, and most watches start at a recent one.
        guess = self.next_number - (self.revision - revision + 1)
        guesses = [guess - distance for distance in _GUESS_DISTANCES]
        rows = self.rows.read(self._first_row(lambda row: row.revision >= revision, guesses))
        return takewhile(lambda row: row.number < self.next_number, rows) if self.staged else rows

    def changes(self, key: bytes, before: int) -> Iterator[Row]:
        """Yields a key's stored rows that precede revision `before`, newest first."""
        item = self._index.get(key)
        if item is None:
            return
        stamp = item.before(start_of(min(before, self.revision + 1)))
        while stamp != ABSENT:
            yield self.rows.row(number_of(stamp))
            stamp = item.before(stamp)

    def oldest(self, key: bytes) -> int:
        """Returns the revision of a key's oldest stored row, or 0 if it has none."""
        item = self._index.get(key)
        return 0 if item is None else revision_of(item.oldest)

    def changed_since(
        self, first: bytes, end: bytes | None, revision: int
    ) -> Iterator[tuple[bytes, int]]:
        """Yields the keys in a range that changed after `revision`, with their stamps as of it."""
        bound = start_of(revision + 1)
        for item in self._index.between(first, end):
            if item.last >= bound:
                yield item.key, item.before(bound)

    def times(self) -> Iterator[TimedChange]:
        """Yields the time of each stored row that is committed, in order."""
        last = self.revision
        for row in takewhile(lambda row: row.revision <= last, self.rows.summaries(0)):
            yield TimedChange(row.revision, row.at, lag_of(row.by))

    def last_time(self, until: int) -> int:
        """Returns the time of the history's last row up to `until`, or 0. Both are in nanoseconds.

        If the times are out of order, it may return that of an earlier row.
        """
        start = self.obsolete.history_start
        end = self._first_row(lambda row: row.revision > start and row.at > until)
        row = next(self.rows.summaries(end - 1)) if end else None
        return row.at if row and row.revision > start else 0

    def revision_at(self, at: int) -> int:
        """Returns the first revision that a time in nanoseconds since 1970 can stand for.

        It reads all rows at once. A member does that in slices, and also considers later revisions.
        """
        whole = States(FIRST_REVISION, self.revision)
        return find_states(self.times(), at, Clocks(_END_OF_TIME_NS), whole).first

    def history_start_time(self) -> int:
        """Returns from when on the history is complete, in nanoseconds since 1970, or 0."""
        start = self.obsolete.history_start
        # Rows that were copied from etcd have no times.
        number = self._first_row(lambda row: row.revision >= start and row.at > 0)
        row = next(self.rows.summaries(number), None)
        return 0 if row is None else row.at

    def _first_row(self, is_late: Callable[[RowSummary], bool], guesses: Sequence[int] = ()) -> int:
        """Returns the number after the last row that is not late, or 0. Late rows must be last.

        Each probe may read from the disk, so the first ones are at the `guesses`.
        """
        low = 0
        high = self.next_number
        while low < high:
            middle = next((each for each in guesses if low <= each < high), (low + high) // 2)
            row = next(self.rows.summaries(middle), None)
            if row is None or is_late(row):
                high = middle
            else:
                low = row.number + 1
        return low
