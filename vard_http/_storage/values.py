"""Stores each large value once, although both the log and a v3 row contain it.

When an entry is appended, its large values are cut out and put into the table `value`. The log
keeps references to them. When the row of a put is written later, it refers to the same stored value
instead of bringing its own copy. The row finds that value by its content, so neither the state
machine nor the Raft core knows about any of this.

A value thus has one or two owners: an entry, a row, or both. The table `shared_value` lists those
with two. Every change of ownership is part of the transaction that writes or deletes the owner, so
no crash can lose a value or leak one.

The log *offers* each value of an append, a row *claims* an offer with equal bytes, and the
log *withdraws* the remaining offers before it deletes their entries.
"""

import re
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from typing import Final

import msgspec
from google_crc32c import value as crc32c

from vard_http._statemachine.mvcc.keys.stamps import count_fitting
from vard_http._storage.blobs import IDS, BlobTable, id_list
from vard_http._storage.database import Database
from vard_http._storage.sql import Query

LARGE_VALUE_BYTES = 1100
"""A smaller value is cheaper to write twice than to give a table row of its own."""

# In a batch of writes (mvcc/log/batches.py), a put's value follows the MessagePack string "value"
# (0xA5 and five letters). It is a "bin 16" (0xC5) or a "bin 32" (0xC6), with a big-endian length.
_VALUE_HEADER: Final = rb"\xa5value(?:\xc5[\x%02x-\xff].|\xc6....)"
_LENGTH_OFFSET: Final = len(b"\xa5value\xc5")

# One slice of `verify` reads at most this many values and bytes.
_VERIFY_VALUES: Final = 256
_VERIFY_BYTES: Final = 1 << 20

type NewValue = tuple[int, int, bytes]
"""A value that is to be inserted consists of its ID, its CRC-32C and its bytes."""


_SAMPLE_BYTES: Final = 16

type _Sample = tuple[int, bytes]

_MAX_COMPARED_OFFERS: Final = 64
"""A row is compared with at most this many offered values that have the same sample."""


class Offer(msgspec.Struct, gc=False):
    """Describes the value `id`, which is `data[start:end]` of a log entry.

    The Raft core holds `data` in memory anyway.
    """

    entry_index: int
    id: int
    data: bytes
    start: int
    end: int


def _sample(data: bytes, start: int, end: int) -> _Sample:
    """Returns a value's size and a few evenly spaced bytes, which is cheaper than a hash."""
    size = end - start
    return size, data[start : end : 1 + size // _SAMPLE_BYTES]


@cache
def _header_pattern(min_bytes: int) -> re.Pattern[bytes]:
    """Returns a pattern that skips most smaller values, by the high byte of their length."""
    return re.compile(_VALUE_HEADER % min(min_bytes >> 8, 0xFF), re.DOTALL)


def find_large_values(data: bytes) -> Iterator[tuple[int, int]]:
    """Yields the start and the end of each large value in the data of a log entry.

    It does not decode the entry, so other bytes can look like a value. That is harmless: they are
    stored separately and put back in the same place.
    """
    position = 0
    search = _header_pattern(LARGE_VALUE_BYTES).search
    while (header := search(data, position)) is not None:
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
        self._offers: dict[_Sample, list[Offer]] = {}
        """Holds the offered values by their `_sample`, oldest first."""

    def get(self, query: Query, ids: Sequence[int]) -> dict[int, bytes]:
        """Returns the values with these IDs. Raises StorageError."""
        return self._table.get(query, ids) if ids else {}

    def verify(self) -> Iterator[bool]:
        """Reads the values that exist now. Raises StorageError if one is damaged.

        It yields True after each slice, and writes may happen there.
        """
        query = self._database.query
        ((end,),) = query("SELECT max(id) FROM value")
        sql = "SELECT id, length(data) FROM value WHERE id > ? AND id <= ? ORDER BY id LIMIT ?"
        last = 0
        while listed := query(sql, (last, end, _VERIFY_VALUES)):
            listed = listed[: count_fitting([size or 0 for _, size in listed], _VERIFY_BYTES)]
            self._table.get(query, [id for id, _ in listed])
            last, _ = listed[-1]
            yield True

    def create(self, data: bytes) -> NewValue:
        """Assigns an ID to a value that is going to be inserted."""
        self._last_id += 1
        return self._last_id, crc32c(data), data

    def insert(self, connection: sqlite3.Connection, values: Sequence[NewValue]) -> None:
        """Inserts values, each of which has one owner."""
        self._table.insert(connection, values)
        self._database.count_rows_written([len(data) for _, _, data in values])

    def offer(self, offers: Iterable[Offer]) -> None:
        """Lets rows claim values of log entries that are stored, or in the open transaction."""
        for offer in offers:
            self._offers.setdefault(_sample(offer.data, offer.start, offer.end), []).append(offer)

    def withdraw(self, applies_to: Callable[[int], bool]) -> None:
        """Ends the offers of the entries whose index satisfies `applies_to`.

        It must be called before entries are deleted. A value that is not on offer is merely written
        a second time, so neither this nor `claim` has to be undone after a rollback.
        """
        for sample, offers in list(self._offers.items()):
            remaining = [offer for offer in offers if not applies_to(offer.entry_index)]
            if remaining:
                self._offers[sample] = remaining
            else:
                del self._offers[sample]

    def claim(self, kv: bytes, start: int, end: int) -> int | None:
        """Returns the ID of an offered value that equals `kv[start:end]`. `share` must follow."""
        sample = _sample(kv, start, end)
        offers = self._offers.get(sample, [])
        for position, offer in enumerate(offers[:_MAX_COMPARED_OFFERS]):
            # `startswith` compares with memcmp and copies nothing.
            if kv.startswith(memoryview(offer.data)[offer.start : offer.end], start):
                # Rows come in the order of the log, so the earlier offers were never put.
                del offers[: position + 1]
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
        # A condition on the table `value` would read the page of each value that stays.
        unshared = "SELECT value FROM json_each(?) WHERE value NOT IN (SELECT id FROM shared_value)"
        sql = f"DELETE FROM value WHERE id IN ({unshared})"
        deleted = connection.execute(sql, parameters).rowcount
        connection.execute(f"DELETE FROM shared_value WHERE id IN {IDS}", parameters)
        # A deletion changes the value's leaf page. Freeing its overflow pages writes little.
        self._database.count_pages(deleted)
