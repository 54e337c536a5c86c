"""Puts the v3 store's real tables into an in-memory database that can be copied.

Crash tests and the simulation restart from such copies.
"""

import functools
import math
import sqlite3
from contextlib import contextmanager
from pathlib import Path

from vard_http._statemachine.mvcc import store
from vard_http._statemachine.mvcc.keys import index_loading
from vard_http._statemachine.mvcc.log import apply
from vard_http._statemachine.mvcc.watch import delivery
from vard_http._storage import revisions, row_table, schema, stored_index, values


@functools.cache
def _empty():
    connection = sqlite3.connect(":memory:", isolation_level=None)
    connection.execute("PRAGMA page_size=512")
    schema.migrate(connection, schema.MIGRATIONS)
    return connection.serialize()


class MemoryDatabase:
    """Implements the part of storage.database.Database that SqliteRevisions uses."""

    path = Path("memory")
    checkpoint_due = False

    def __init__(self, image=None):
        """Starts from a result of `image`, or from empty tables."""
        self._connection = sqlite3.connect(":memory:", isolation_level=None)
        self._connection.deserialize(image or _empty())

    def image(self):
        """Returns a copy of everything that is committed."""
        return self._connection.serialize()

    def query(self, sql, parameters=()):
        return self._connection.execute(sql, parameters).fetchall()

    read = query

    @contextmanager
    def transaction(self, size=0):
        with self._connection as connection:
            connection.execute("BEGIN")
            yield connection

    def write(self, sql, parameters, size):
        with self.transaction() as connection:
            connection.execute(sql, parameters)

    def on_rollback(self, undo):
        """Does nothing, because no transaction is retried here."""

    def count_written(self, size):
        """Does nothing, because there are no checkpoints."""

    count_pages = count_rows_written = count_written


def use_tiny_slices(monkeypatch, rng):
    """Makes all sliced work take many slices, so that crashes fall between them."""
    monkeypatch.setattr(revisions, "FLUSH_THRESHOLD_ROWS", rng.choice((2, 6, 20, 40)))
    monkeypatch.setattr(revisions, "SLICE_ROWS", rng.choice((1, 2, 5, 50)))
    monkeypatch.setattr(revisions, "SLICE_BYTES", rng.choice((60, 1000)))
    monkeypatch.setattr(revisions, "DELETE_STEP_ROWS", rng.choice((1, 3)))
    monkeypatch.setattr(revisions, "DELETE_SLICE_STEPS", rng.choice((1, 3)))
    monkeypatch.setattr(row_table, "STEP_BATCHES", rng.choice((1, 3)))
    monkeypatch.setattr(row_table, "MAX_BATCH_BYTES", rng.choice((150, 4000)))
    monkeypatch.setattr(values, "LARGE_VALUE_BYTES", rng.choice((2, 30, 1000)))
    monkeypatch.setattr(revisions, "DELETE_SLICE_SECONDS", math.inf)  # a seed must repeat exactly
    monkeypatch.setattr(apply, "SWEEP_SLICE_ROWS", rng.choice((1, 3, 50)))
    monkeypatch.setattr(delivery, "MAX_BUFFERED_ROWS", rng.choice((1, 3, 1000)))
    monkeypatch.setattr(store, "DELETE_SLICE_KEYS", rng.choice((1, 2, 50)))
    monkeypatch.setattr(stored_index, "SEGMENT_ROWS", 5)
    monkeypatch.setattr(stored_index, "RECENT_ROWS", 0)
    monkeypatch.setattr(index_loading, "ROWS_PER_SAMPLE", 3)
    monkeypatch.setattr(index_loading, "SAMPLES_PER_PART", 2)


def discard_unwritten_rows_immediately(monkeypatch):
    """Reintroduces a bug of 0.5: a deletion row that is dropped while pending is never written."""
    original = revisions.SqliteRevisions.drop

    def drop(stored, sizes):
        unwritten = {row.number for row in stored._pending} & sizes.keys()
        stored._pending = [row for row in stored._pending if row.number not in unwritten]
        stored._released_bytes -= sum(sizes[number] for number in unwritten)
        original(stored, {number: sizes[number] for number in sizes if number not in unwritten})

    monkeypatch.setattr(revisions.SqliteRevisions, "drop", drop)
