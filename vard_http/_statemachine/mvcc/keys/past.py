"""Reads the past changes in `Revisions`, for watches and the key history."""

from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile
from typing import Final

from vard_http._statemachine.key_history import HistoryRules
from vard_http._statemachine.mvcc.keys.keyvalue import (
    key_of,
    parse_index_fields,
)
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION, Revisions
from vard_http._statemachine.mvcc.keys.rows import Row, RowSummary
from vard_http._statemachine.mvcc.keys.stamps import (
    ABSENT,
    DELETION,
    number_of,
    revision_of,
    stamp_of,
    start_of,
)
from vard_http._undo.moments import Clocks, States, TimedChange, find_states, lag_of

_END_OF_TIME_NS: Final = 1 << 63

_GUESS_DISTANCES: Final = (0, 1, 16, 256)


def previous_stamp(revisions: Revisions, row: Row) -> int:
    """Returns the stamp of the row's key as of the preceding revision, for prev_kv.

    The stamp reads as a deletion if the key did not exist, or if `row` is a put that created
    the key, even after a deletion in the same write. It is ABSENT if that row has been swept.
    """
    if row.position and not row.deleted:
        # An earlier row of the same write may have deleted the key.
        key, created, _, _ = parse_index_fields(row.kv, row.revision)
        if created == row.revision:
            return ABSENT
    else:
        key = key_of(row.kv)
    item = revisions.index.get(key)
    assert item is not None
    stamp = item.before(start_of(row.revision))
    return ABSENT if stamp & DELETION and not (row.deleted or row.position) else stamp


def rows_since(revisions: Revisions, revision: int) -> Iterator[Row]:
    """Returns the rows of `revision` and later, in order."""
    # Most revisions have one row, and most watches start at a recent one.
    guess = revisions.next_number - (revisions.revision - revision + 1)
    guesses = [guess - distance for distance in _GUESS_DISTANCES]
    rows = revisions.rows.read(_first_row(revisions, lambda row: row.revision >= revision, guesses))
    return (
        takewhile(lambda row: row.number < revisions.next_number, rows)
        if revisions.staged
        else rows
    )


def changes_of(revisions: Revisions, key: bytes, before: int) -> Iterator[Row]:
    """Yields a key's stored rows that precede revision `before`, newest first."""
    item = revisions.index.get(key)
    if item is None:
        return
    stamp = item.before(start_of(min(before, revisions.revision + 1)))
    while stamp != ABSENT:
        yield revisions.rows.row(number_of(stamp))
        stamp = item.before(stamp)


def oldest_revision(revisions: Revisions, key: bytes) -> int:
    """Returns the revision of a key's oldest stored row, or 0 if it has none."""
    item = revisions.index.get(key)
    return 0 if item is None else revision_of(item.oldest)


def changed_since(
    revisions: Revisions, first: bytes, end: bytes | None, revision: int
) -> Iterator[tuple[bytes, int]]:
    """Yields the keys in a range that changed after `revision`, with their stamps as of it."""
    bound = start_of(revision + 1)
    for item in revisions.index.between(first, end):
        if item.last >= bound:
            yield item.key, item.before(bound)


def is_hidden(revisions: Revisions, row: RowSummary, compacted: int, rules: HistoryRules) -> bool:
    """Returns whether a row is freed by a compaction and has excluded or purged history."""
    if row.revision >= compacted or not rules.hides(key := key_of(row.kv), row.revision):
        return False
    item = revisions.index.get(key)
    stamp = stamp_of(row.revision, row.number, row.size, row.deleted)
    successor = None if item is None else item.after(stamp)
    if row.deleted or item is None:
        return True
    if successor is None:
        return False
    return revision_of(successor) <= compacted and rules.hides(key, revision_of(successor))


def row_times(revisions: Revisions) -> Iterator[TimedChange]:
    """Yields the time of each stored row that is committed, in order."""
    last = revisions.revision
    for row in takewhile(lambda row: row.revision <= last, revisions.rows.summaries(0)):
        yield TimedChange(row.revision, row.at, lag_of(row.by))


def last_time(revisions: Revisions, until: int) -> int:
    """Returns the time of the history's last row up to `until`, or 0. Both are in nanoseconds.

    If the times are out of order, it may return that of an earlier row.
    """
    start = revisions.obsolete.history_start
    end = _first_row(revisions, lambda row: row.revision > start and row.at > until)
    row = next(revisions.rows.summaries(end - 1)) if end else None
    return row.at if row and row.revision > start else 0


def revision_at(revisions: Revisions, at: int) -> int:
    """Returns the first revision that a time in nanoseconds since 1970 can stand for.

    It reads all rows at once. A member does that in slices, and also considers later revisions.
    """
    whole = States(FIRST_REVISION, revisions.revision)
    return find_states(row_times(revisions), at, Clocks(_END_OF_TIME_NS), whole).first


def history_start_time(revisions: Revisions) -> int:
    """Returns from when on the history is complete, in nanoseconds since 1970, or 0."""
    start = revisions.obsolete.history_start
    # Rows that were copied from etcd have no times.
    number = _first_row(revisions, lambda row: row.revision >= start and row.at > 0)
    row = next(revisions.rows.summaries(number), None)
    return 0 if row is None else row.at


def _first_row(
    revisions: Revisions, is_late: Callable[[RowSummary], bool], guesses: Sequence[int] = ()
) -> int:
    """Returns the number after the last row that is not late, or 0. Late rows must be last.

    Each probe may read from the disk, so the first ones are at the `guesses`.
    """
    low = 0
    high = revisions.next_number
    while low < high:
        middle = next((each for each in guesses if low <= each < high), (low + high) // 2)
        row = next(revisions.rows.summaries(middle), None)
        if row is None or is_late(row):
            high = middle
        else:
            low = row.number + 1
    return low
