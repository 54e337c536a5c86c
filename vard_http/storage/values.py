"""This module stores each large value once, although both the log and a v3 row contain it.

When an entry is appended, its large values are cut out and put into the table `value`. The log
keeps references to them. When the row of a put is written later, it refers to the same stored value
instead of bringing its own copy. The row finds that value by its content, so neither the state
machine nor the Raft core knows about any of this.

A value thus has one or two owners: an entry, a row, or both. The table `shared_value` lists those
with two. Every change of ownership is part of the transaction that writes or deletes the owner, so
no crash can lose a value or leak one.

The log *offers* each value of a committed append, a row *claims* an offer with equal bytes, and the
log *withdraws* the remaining offers before it deletes their entries.
"""

import re
import sqlite3
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from google_crc32c import value as crc32c

from vard_http.storage.blobs import IDS, BlobTable, id_list
from vard_http.storage.database import Database
from vard_http.storage.sql import Query
from vard_http.v3.mvcc.stamps import count_fitting

LARGE_VALUE_BYTES = 1100
"""A smaller value is cheaper to write twice than to give a table row of its own."""

# In a batch of writes (v3/mvcc/batches.py), a put's value follows the MessagePack string "value"
# (0xA5 and five letters). It is a "bin 16" (0xC5) or a "bin 32" (0xC6), with a big-endian length.
_VALUE_HEADER: Final = re.compile(rb"\xa5value(?:\xc5..|\xc6....)", re.DOTALL)
_LENGTH_OFFSET: Final = len(b"\xa5value\xc5")

# One step of `verify` reads at most this many values and bytes.
_VERIFY_VALUES: Final = 256
_VERIFY_BYTES: Final = 1 << 20

NewValue = tuple[int, int, bytes]
"""A value that is to be inserted consists of its ID, its CRC-32C and its bytes."""


_SAMPLE_BYTES: Final = 32

_Sample = tuple[int, bytes]

_MAX_COMPARED_OFFERS: Final = 64
"""A row is compared with at most this many offered values that have the same sample."""


class _Offer(NamedTuple):
    """Describes a value of a log entry that no row refers to yet."""

    entry_index: int
    id: int
    data: memoryview
    """This is a view of the entry, which the Raft core holds in memory anyway."""


def _sample(value: memoryview) -> _Sample:
    """Returns a value's size and a few evenly spaced bytes, which is cheaper than a hash."""
    return len(value), value[:: 1 + len(value) // _SAMPLE_BYTES].tobytes()


def find_large_values(data: bytes) -> Iterator[tuple[int, int]]:
    """Yields the start and the end of each large value in the data of a log entry.

    It does not decode the entry, so other bytes can look like a value. That is harmless: they are
    stored separately and put back in the same place.
    """
    position = 0
    while (header := _VALUE_HEADER.search(data, position)) is not None:
        position = header.end()
        size = int.from_bytes(data[header.start() + _LENGTH_OFFSET : position])
        if size >= LARGE_VALUE_BYTES and position + size <= len(data):
            yield position, position + size
            position += size


class LargeValues:
    """Manages the tables `value` and `shared_value`. Only `get` may run beside a write."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._table = BlobTable("value", database.path)
        self._last_id: int = database.query("SELECT ifnull(max(id), 0) FROM value")[0][0]
        self._offers: dict[_Sample, deque[_Offer]] = {}
        """This holds the offered values by their `_sample`, oldest first."""

    def get(self, query: Query, ids: Sequence[int]) -> dict[int, bytes]:
        """Returns the values with these IDs. Raises StorageError."""
        return self._table.get(query, ids) if ids else {}

    def verify(self) -> None:
        """Reads all values. Raises StorageError if one is damaged."""
        query = self._database.query
        sql = "SELECT id, length(data) FROM value WHERE id > ? ORDER BY id LIMIT ?"
        last = 0
        while listed := query(sql, (last, _VERIFY_VALUES)):
            listed = listed[: count_fitting([size or 0 for _, size in listed], _VERIFY_BYTES)]
            self._table.get(query, [id for id, _ in listed])
            last, _ = listed[-1]

    def create(self, data: bytes) -> NewValue:
        """Assigns an ID to a value that is going to be inserted."""
        self._last_id += 1
        return self._last_id, crc32c(data), data

    def insert(self, connection: sqlite3.Connection, values: Sequence[NewValue]) -> None:
        """Inserts values, each of which has one owner."""
        self._table.insert(connection, values)
        self._database.count_rows_written([len(data) for _, _, data in values])

    def offer(self, index: int, id: int, data: memoryview) -> None:
        """Lets a row claim a value of log entry `index`, whose append must be committed."""
        self._offers.setdefault(_sample(data), deque()).append(_Offer(index, id, data))

    def withdraw(self, applies_to: Callable[[int], bool]) -> None:
        """Ends the offers of the entries whose index satisfies `applies_to`.

        It must be called before entries are deleted. A value that is not on offer is merely written
        a second time, so neither this nor `claim` has to be undone after a rollback.
        """
        for sample, offers in list(self._offers.items()):
            remaining = deque(offer for offer in offers if not applies_to(offer.entry_index))
            if remaining:
                self._offers[sample] = remaining
            else:
                del self._offers[sample]

    def claim(self, kv: bytes, start: int, end: int) -> int | None:
        """Returns the ID of an offered value that equals `kv[start:end]`. `share` must follow."""
        sample = _sample(memoryview(kv)[start:end])
        offers = self._offers.get(sample, deque())
        for position, offer in enumerate(islice(offers, _MAX_COMPARED_OFFERS)):
            # `startswith` compares with memcmp and copies nothing.
            if kv.startswith(offer.data, start):
                # Rows come in the order of the log, so the earlier offers were never put.
                for _ in range(position + 1):
                    offers.popleft()
                if not offers:
                    del self._offers[sample]
                return offer.id
        return None

    def share(self, connection: sqlite3.Connection, ids: Sequence[int]) -> None:
        """Records that claimed values now have a second owner."""
        if ids:
            connection.execute(f"INSERT INTO shared_value SELECT * FROM {IDS}", (id_list(ids),))

    def shared_among(self, ids: Sequence[int]) -> set[int]:
        """Returns those of `ids` that have two owners."""
        rows = self._database.query(
            f"SELECT id FROM shared_value WHERE id IN {IDS}", (id_list(ids),)
        )
        return {id for (id,) in rows}

    def release(self, connection: sqlite3.Connection, ids: Sequence[int]) -> None:
        """Removes one owner of each value, and deletes the values that have none left."""
        if not ids:
            return
        parameters = (id_list(ids),)
        deleted = connection.execute(
            f"DELETE FROM value WHERE id IN {IDS} AND id NOT IN (SELECT id FROM shared_value)",
            parameters,
        ).rowcount
        connection.execute(f"DELETE FROM shared_value WHERE id IN {IDS}", parameters)
        # A deletion changes the value's leaf page. Freeing its overflow pages writes little.
        self._database.count_pages(deleted)
