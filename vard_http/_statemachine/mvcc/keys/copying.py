"""Fills `Revisions` with rows that exist already: on this disk, in a snapshot or at a source.

A standby *stages* rows before it commits them. While any are staged, nothing else may be written.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import batched
from operator import attrgetter
from typing import Final

from vard_http._statemachine.mvcc.keys.index_loading import (
    IndexEntry,
    IndexLoader,
    entries_of,
    leading_segments,
)
from vard_http._statemachine.mvcc.keys.keyvalue import (
    parse_index_fields,
)
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.rows import Row, RowSummary, StoredRows
from vard_http._statemachine.mvcc.keys.stamps import (
    stamp_of,
)

# One slice indexes this many staged rows, or deletes this many.
_COMMIT_SLICE_ROWS: Final = 2000
_DISCARD_SLICE_ROWS: Final = 256

type LeaseMove = Callable[[bytes, int, int], None]
"""Receives a key, the lease that it had, and the one that it has."""


def load_index(revisions: Revisions, move_lease: LeaseMove) -> None:
    """Builds the index of the stored rows. The attributes that `state` returns must be set."""
    staged = range(revisions.next_number, revisions.next_number + revisions.staged)
    revisions.rows.truncate(staged.stop)
    segments = (segment.without(staged) for segment in revisions.rows.segments())
    loader = IndexLoader(leading_segments(segments))
    for items in loader.parts():
        revisions.index.extend(items, revisions.revision)
        for item in filter(attrgetter("lease"), items):
            move_lease(item.key, 0, item.lease)
    for rows in loader.obsolete_rows():
        revisions.obsolete.load(rows)
    revisions.size = loader.total_bytes
    revisions.copied_revision = loader.last_revision
    live = (revisions.size - revisions.obsolete.readable_bytes, *revisions.live_keys)
    revisions.obsolete.deletion_budget.estimate(revisions.obsolete.latest_deletions(), *live)
    revisions.obsolete.reopen_write(loader.last_revision)
    for segment in segments:
        _index_entries(revisions, entries_of(segment), move_lease)
    end_copies(revisions)


def add_copies(
    revisions: Revisions, rows: Sequence[Row] | StoredRows, move_lease: LeaseMove
) -> None:
    """Stores and indexes the next rows of another store. `end_copies` must follow the last.

    It is slower than `load_index`, but leaves no work for the end.
    """
    number = attrgetter("number")
    listed: Sequence[RowSummary] = rows.rows if isinstance(rows, StoredRows) else rows
    _index_rows(
        revisions, listed[: bisect_left(listed, revisions.next_number, key=number)], move_lease
    )
    store_copies(revisions, rows)
    revisions.release_compacted(revisions.next_number)


def store_copies(revisions: Revisions, rows: Sequence[Row] | StoredRows) -> None:
    """Works like `add_copies`, but leaves the index to a later `load_index`."""
    listed: Sequence[RowSummary] = rows.rows if isinstance(rows, StoredRows) else rows
    count = bisect_left(listed, revisions.next_number + revisions.staged, key=attrgetter("number"))
    if isinstance(rows, StoredRows):
        revisions.rows.add_stored(rows.only(rows.rows[:count]))
    else:
        revisions.rows.add(rows[:count])


def end_copies(revisions: Revisions) -> None:
    revisions.obsolete.end_write()
    _release_loaded(revisions)


def stage_rows(revisions: Revisions, rows: Sequence[Row]) -> None:
    revisions.rows.add(rows)
    revisions.staged += len(rows)


def commit_staged(revisions: Revisions, revision: int, move_lease: LeaseMove) -> Iterator[None]:
    """Advances to `revision` in slices, between which readers see the previous state."""
    revisions.is_committing_staged = True
    rows = revisions.rows.summaries(revisions.next_number)
    for part in batched(rows, _COMMIT_SLICE_ROWS, strict=False):
        _index_rows(revisions, part, move_lease)
        yield
    revisions.is_committing_staged = False
    revisions.obsolete.end_write()
    revisions.revision = max(revisions.revision, revisions.copied_revision, revision)
    revisions.next_number += revisions.staged
    revisions.staged = 0


def discard_staged_slice(revisions: Revisions) -> None:
    """After a crash the metadata may still count these rows, but the replay discards them."""
    revisions.staged = max(0, revisions.staged - _DISCARD_SLICE_ROWS)
    revisions.rows.truncate(revisions.next_number + revisions.staged)


def _release_loaded(revisions: Revisions) -> None:
    """The compacted rows were history already, so no write has to wait for their sweep."""
    revisions.release_compacted(revisions.next_number)
    obsolete = revisions.obsolete
    obsolete.unswept_memory_bytes = 0
    obsolete.unswept_deletion_count = obsolete.unswept_deletion_bytes = 0


def _index_rows(revisions: Revisions, rows: Iterable[RowSummary], move_lease: LeaseMove) -> None:
    entries = [
        (row.number, row.revision, row.size, *parse_index_fields(row.kv, row.revision))
        for row in rows
    ]
    _index_entries(revisions, entries, move_lease)


def _index_entries(
    revisions: Revisions, entries: Iterable[IndexEntry], move_lease: LeaseMove
) -> None:
    index = revisions.index
    obsolete = revisions.obsolete
    revision = revisions.copied_revision
    for number, row_revision, size, key, created, version, lease in entries:
        if row_revision != revision:
            revision = row_revision
            obsolete.end_write()
        if not created:
            revisions.record_live(revision)
        elif created == revision:
            created = revision  # The keys that one write has created share one int object.
        item = index.get_for_put(key, revision)
        if item.created:
            obsolete.supersede(item, revision)
        if item.lease != lease:
            move_lease(item.key, item.lease, lease)
        revisions.size += size
        item.add_stamp(stamp_of(revision, number, size, not created))
        item.created = created
        item.version = version
        item.lease = lease
        if not created:
            index.mark_deleted((item,), revision)
            obsolete.add_deletion(item, revision + 1)
    revisions.copied_revision = revision
