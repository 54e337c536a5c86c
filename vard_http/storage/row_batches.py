"""This module packs changes of v3 keys (`Row`) into the table `change`, about a page per table row.

Each table row is a batch. Its columns hold the batch's last change, and the column `earlier` holds
the preceding ones as MessagePack. SQLite's cost is per table row, so batching writes and reads
small changes at a quarter of the cost. A change is in the first batch whose `number` is not below
its own.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from itertools import starmap
from typing import Final
from zlib import crc32

import msgspec
from msgspec.structs import astuple

from vard_http.storage import codec
from vard_http.storage.database import PAGE_SIZE, Database, insert_rows
from vard_http.storage.errors import damaged
from vard_http.v3.mvcc.rows import Row
from vard_http.v3.mvcc.stamps import count_fitting

MAX_BATCH_BYTES: Final = PAGE_SIZE - 100
"""A batch fits into one page with SQLite's headers, unless it is a single larger change."""

_CHANGE_OVERHEAD_BYTES: Final = 27
"""A change takes this much in a batch in addition to its KeyValue and its client."""

# The tuples hold the fields of Row.
_decode: Final = msgspec.msgpack.Decoder(list[tuple[int, int, int, bool, bytes, int, str]]).decode


def measure(database: Database) -> tuple[int, int]:
    """Returns the total size of all KeyValues and the highest row number, or two zeros."""
    sql = "SELECT sum(length(kv) + earlier_bytes), max(number) FROM change"
    size, last = database.query(sql)[0]
    return size or 0, last or 0


def read(database: Database, number: int, limit: int) -> list[Row]:
    """Returns all changes of `limit` batches, starting with the batch of row `number`.

    Raises StorageError.
    """
    rows: list[Row] = []
    sql = "SELECT * FROM change WHERE number >= ? ORDER BY number LIMIT ?"
    for columns in database.query(sql, (number, limit)):
        highest, revision, position, deleted, kv, at, by, crc, earlier_bytes, earlier = columns
        last = Row(highest, revision, position, deleted != 0, kv, at, by)
        if crc != _checksum(last, earlier_bytes, earlier):
            raise damaged(database.path, f"the change {highest} fails its checksum")
        if earlier:
            rows += starmap(Row, _decode(earlier))
        rows.append(last)
    return rows


def count_within(database: Database, number: int, limit: int, max_bytes: int) -> int:
    """Returns how many batches from that of row `number` on fit into `max_bytes`: 1 to `limit`."""
    # SQLite knows the length of a blob without reading it.
    sql = "SELECT length(kv) FROM change WHERE number >= ? ORDER BY number LIMIT ?"
    return count_fitting([size for (size,) in database.query(sql, (number, limit))], max_bytes)


def insert(connection: sqlite3.Connection, *runs: Sequence[Row]) -> None:
    """Writes runs of changes. Each run is in order, and no stored change falls inside it."""
    batches = [_columns(batch) for run in runs for batch in _split_into_batches(run)]
    insert_rows(connection, "change", batches)


def _split_into_batches(rows: Sequence[Row]) -> Iterator[Sequence[Row]]:
    start = 0
    size = 0
    for end, row in enumerate(rows):
        row_size = len(row.kv) + len(row.by) + _CHANGE_OVERHEAD_BYTES
        size += row_size
        if size > MAX_BATCH_BYTES and end > start:
            yield rows[start:end]
            start = end
            size = row_size
    if rows:
        yield rows[start:]


def _columns(batch: Sequence[Row]) -> tuple[object, ...]:
    """Returns the table row of a batch."""
    *others, last = batch
    earlier = codec.encode([*map(astuple, others)]) if others else b""
    earlier_bytes = sum([len(row.kv) for row in others])
    return *astuple(last), _checksum(last, earlier_bytes, earlier), earlier_bytes, earlier


def _checksum(row: Row, earlier_bytes: int, earlier: bytes) -> int:
    """Returns the checksum of a batch whose last change is `row`.

    Without earlier changes it depends on `row` alone, so rows from before batching stay valid.
    """
    fields = f"{row.number} {row.revision} {row.position} {row.deleted:d} {row.at} {row.by}"
    crc = crc32(fields.encode())
    crc = crc32(row.kv, crc)
    return crc32(earlier, crc) ^ earlier_bytes
