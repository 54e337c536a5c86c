"""The real tables of the v3 store in an in-memory SQLite database that can be copied."""

import functools
import math
import sqlite3
from contextlib import contextmanager
from pathlib import Path

from vard_http.storage import revisions, schema
from vard_http.v3.mvcc import apply, store, watch_hub


@functools.cache
def _empty():
    connection = sqlite3.connect(":memory:", isolation_level=None)
    connection.execute("PRAGMA page_size=512")
    schema.migrate(connection, schema.MIGRATIONS)
    return connection.serialize()


class MemoryDatabase:
    """Stands for storage.database.Database, as far as KeptRevisions uses that."""

    path = Path("memory")
    checkpoint_due = False

    def __init__(self, image=None):
        """Begin with what `image` returned, or with empty tables."""
        self._connection = sqlite3.connect(":memory:", isolation_level=None)
        self._connection.deserialize(image or _empty())

    def image(self):
        """Return all that is committed."""
        return self._connection.serialize()

    def query(self, sql, parameters=()):
        return self._connection.execute(sql, parameters).fetchall()

    @contextmanager
    def transaction(self, size=0):
        with self._connection as connection:
            connection.execute("BEGIN")
            yield connection

    def on_rollback(self, undo):
        """No transaction is repeated here."""

    def count_written(self, size):
        """Nothing is checkpointed, so nothing is counted."""


def use_tiny_slices(monkeypatch, rng):
    """Make every piece of work take many slices, so that crashes fall between them."""
    monkeypatch.setattr(revisions, "FLUSH_THRESHOLD_ROWS", rng.choice((2, 6, 20)))
    monkeypatch.setattr(revisions, "SLICE_ROWS", rng.choice((1, 2, 5)))
    monkeypatch.setattr(revisions, "SLICE_BYTES", rng.choice((60, 1000)))
    monkeypatch.setattr(revisions, "DELETE_SLICE_BYTES", rng.choice((60, 1000)))
    monkeypatch.setattr(revisions, "DELETE_SLICE_SECONDS", math.inf)  # a seed must repeat exactly
    monkeypatch.setattr(apply, "SWEEP_SLICE_ROWS", rng.choice((1, 3, 50)))
    monkeypatch.setattr(watch_hub, "MAX_BUFFERED_ROWS", rng.choice((1, 3, 1000)))
    monkeypatch.setattr(store, "DELETE_SLICE_KEYS", rng.choice((1, 2, 50)))


def discard_unwritten_rows_immediately(monkeypatch):
    """Bring back the fault of 0.5: a deletion that is still in memory never reaches the disk."""
    original = revisions.SqliteRevisions.drop

    def drop(kept, freed):
        for number in freed.keys() & kept._rows.keys():
            size = len(kept._rows[number].kv)
            kept._pending_bytes -= size
            kept.size -= size
        written = {number: row for number, row in freed.items() if not kept._rows.pop(number, None)}
        original(kept, written)

    monkeypatch.setattr(revisions.SqliteRevisions, "drop", drop)
