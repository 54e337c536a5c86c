"""Reads the table `change`, in which versions up to 0.6 stored the v3 rows.

Nothing is added to that table any more. row_table.py moves its rows to the current tables in the
background, and reads them from here until then.

Each table row is a batch. Its columns hold the batch's last row, and the column `earlier` holds the
preceding ones as MessagePack. A row is in the first batch whose `number` is not below its own.
"""

from itertools import starmap
from pathlib import Path
from typing import Final
from zlib import crc32

import msgspec

from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.keys.stamps import count_fitting
from vard_http._storage.errors import damaged
from vard_http._storage.sql import Query

# The tuples hold the fields of Row.
_decode: Final = msgspec.msgpack.Decoder(list[tuple[int, int, int, bool, bytes, int, str]]).decode


def exist(query: Query) -> bool:
    """Returns whether the table has any rows."""
    return bool(query("SELECT 1 FROM change LIMIT 1", ()))


def read(query: Query, path: Path, number: int, limit: int, max_bytes: int) -> list[Row]:
    """Returns whole batches, starting with that of row `number`. Raises StorageError.

    It reads at least one batch, and otherwise at most `limit` batches and `max_bytes`.
    """
    source = "FROM change WHERE number >= ? ORDER BY number LIMIT ?"
    if limit > 1:
        # SQLite knows the length of a blob without reading it.
        sizes = query(f"SELECT length(kv) {source}", (number, limit))
        limit = count_fitting([size for (size,) in sizes], max_bytes)
    rows: list[Row] = []
    for columns in query(f"SELECT * {source}", (number, limit)):
        highest, revision, position, deleted, kv, at, by, crc, earlier_bytes, earlier = columns
        last = Row(highest, revision, position, deleted != 0, kv, at, by)
        if crc != checksum(last, earlier_bytes, earlier):
            raise damaged(path, f"the change {highest} fails its checksum")
        if earlier:
            rows += starmap(Row, _decode(earlier))
        rows.append(last)
    return rows


def read_last(query: Query, path: Path, limit: int, max_bytes: int) -> list[Row]:
    """Works like `read` for the batches at the end of the table."""
    sql = "SELECT number, length(kv) FROM change ORDER BY number DESC LIMIT ?"
    batches = query(sql, (limit,))
    if not batches:
        return []
    count = count_fitting([size for _, size in batches], max_bytes)
    first, _ = batches[count - 1]
    return read(query, path, first, count, max_bytes)


def checksum(row: Row, earlier_bytes: int, earlier: bytes) -> int:
    """Returns the checksum of a batch whose last row is `row`.

    Without earlier rows it depends on `row` alone, which is how version 0.4 stored every row.
    """
    fields = f"{row.number} {row.revision} {row.position} {row.deleted:d} {row.at} {row.by}"
    crc = crc32(fields.encode())
    crc = crc32(row.kv, crc)
    return crc32(earlier, crc) ^ earlier_bytes
