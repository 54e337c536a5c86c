"""Compares the end of the stored log with the commit record, without writing to any file.

This has to precede the usual opening, which merges the WAL. After that, it would no longer help to
put back the right files.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from vard_http._storage import log_batches
from vard_http._storage.codec import unsigned
from vard_http._storage.commit_record import COMMIT_RECORD, Position, read_record
from vard_http._storage.errors import (
    COPY_ADVICE,
    StorageInDoubt,
    damaged,
    loss_advice,
    translate,
)
from vard_http._storage.sql import connect_without_writing

_LAST_BATCH = (
    "SELECT last, first, entries, crc, value_bytes, value_references FROM log"
    " ORDER BY last DESC LIMIT 1"
)
_COMPLETE_SNAPSHOTS = "SELECT position, term FROM snapshot WHERE chunks IS NOT NULL"


def require_recorded_writes(path: Path, uses_wal: bool) -> None:
    """Raises StorageError if the database at `path` lacks the entry that its record names."""
    record = read_record(path.parent)
    if record is None:
        return
    try:
        with closing(connect_without_writing(path, uses_wal=uses_wal)) as connection:
            rows = connection.execute("SELECT cluster_id, node_id FROM identity").fetchall()
            if not any(record.is_about(*map(unsigned, row)) for row in rows):
                return
            end = _end_of_log(connection, path)
    except sqlite3.Error as error:
        raise translate(error, path) from error
    except (TypeError, UnicodeError) as error:
        raise damaged(path, f"its tables are unreadable ({error})") from error
    if not end.reaches(record.position):
        # A version that ignores the record may have run on older files, which are then intact.
        raise StorageInDoubt(
            f"{path} does not match {COMMIT_RECORD}: its log ends at {end}, but that file shows"
            f" {record.position}. If you have put back older files of all members on purpose, as"
            f" for a rollback, {path.with_name(COMMIT_RECORD)} is left over from the newer ones:"
            f" delete it, and start again. If not, its latest writes are missing ({COPY_ADVICE});"
            f" {loss_advice(path.parent)}"
        )


def _end_of_log(connection: sqlite3.Connection, path: Path) -> Position:
    """Returns the last entry of the log, or of the snapshot that has replaced the log."""
    snapshots = connection.execute(_COMPLETE_SNAPSHOTS).fetchall()
    ends = [Position(index, unsigned(term)) for index, term in snapshots]
    for row in connection.execute(_LAST_BATCH).fetchall():
        last = log_batches.decode(path, log_batches.Batch(*row))[-1]
        ends.append(Position(last.index, last.term))
    return max(ends, default=Position())
