"""Changes of the v3 API's store in the table `change`, a page of them to a row.

A row of the table is a pack: one change in its columns, and in `earlier` those that came before it,
as MessagePack. SQLite's work is by the row, so small changes are written and read at a quarter of
the cost. The pack of a change is the first one whose `number` is not below the change's.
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
"""A pack takes no more, unless it is a single change."""

_CHANGE_OVERHEAD_BYTES: Final = 27
"""What a change takes in a pack beside its KeyValue and its author."""

_decode: Final = msgspec.msgpack.Decoder(list[tuple[int, int, int, bool, bytes, int, str]]).decode


def measure(database: Database) -> tuple[int, int]:
    """Bytes of all KeyValues, and the highest number; zeros if there are none."""
    sql = "SELECT sum(length(kv) + earlier_bytes), max(number) FROM change"
    size, last = database.query(sql)[0]
    return size or 0, last or 0


def read(database: Database, number: int, limit: int) -> list[Row]:
    """All changes of `limit` packs, from that of `number` on. Raises StorageError."""
    found: list[Row] = []
    sql = "SELECT * FROM change WHERE number >= ? ORDER BY number LIMIT ?"
    for columns in database.query(sql, (number, limit)):
        highest, revision, position, deleted, kv, at, by, crc, earlier_bytes, earlier = columns
        last = Row(highest, revision, position, deleted != 0, kv, at, by)
        if crc != _checksum(last, earlier_bytes, earlier):
            raise damaged(database.path, f"the change {highest} fails its checksum")
        if earlier:
            found += starmap(Row, _decode(earlier))
        found.append(last)
    return found


def count_within(database: Database, number: int, limit: int, max_bytes: int) -> int:
    """Count the packs from that of `number` on that fit into `max_bytes`: from one to `limit`."""
    # SQLite knows the length of a blob without reading it.
    sql = "SELECT length(kv) FROM change WHERE number >= ? ORDER BY number LIMIT ?"
    return count_fitting([size for (size,) in database.query(sql, (number, limit))], max_bytes)


def insert(connection: sqlite3.Connection, *runs: Sequence[Row]) -> None:
    """Write changes. Those of a run are in order, and the table has no other one between them."""
    insert_rows(
        connection, "change", [_columns(pack) for run in runs for pack in _split_into_batches(run)]
    )


def _split_into_batches(rows: Sequence[Row]) -> Iterator[Sequence[Row]]:
    start = size = 0
    for end, row in enumerate(rows):
        size += (more := len(row.kv) + len(row.by) + _CHANGE_OVERHEAD_BYTES)
        if size > MAX_BATCH_BYTES and end > start:
            yield rows[start:end]
            start, size = end, more
    if rows:
        yield rows[start:]


def _columns(pack: Sequence[Row]) -> tuple[object, ...]:
    *others, last = pack
    earlier = codec.encode([*map(astuple, others)]) if others else b""
    size = sum([len(row.kv) for row in others])
    return *astuple(last), _checksum(last, size, earlier), size, earlier


def _checksum(row: Row, earlier_bytes: int, earlier: bytes) -> int:
    fields = f"{row.number} {row.revision} {row.position} {+row.deleted} {row.at} {row.by}"
    return crc32(earlier, crc32(row.kv, crc32(fields.encode()))) ^ earlier_bytes
