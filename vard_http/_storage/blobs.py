"""Reads and writes tables of checksummed blobs, many blobs per statement.

Python's sqlite3 module releases the GIL for every result row, and a thread then has to win it back
from the event loop. So a read concatenates its blobs in SQL and gets a single result row.
"""

import io
import sqlite3
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec
from google_crc32c import value as crc32c

from vard_http._storage.errors import damaged
from vard_http._storage.sql import Query, as_parameter, insert_rows

_CRC_MASK: Final = 0xFFFFFFFF

_encode_json: Final = msgspec.json.Encoder().encode
_decode_layout: Final = msgspec.json.Decoder(tuple[list[int], list[int], list[int]]).decode
"""The layout of concatenated blobs consists of their IDs, their checksums and their sizes."""

IDS: Final = "(SELECT value FROM json_each(?))"
"""This is SQL for a set of IDs. Its parameter is the result of `id_list`."""


def id_list(ids: Sequence[int]) -> str:
    """Returns the parameter for IDS."""
    return _encode_json(ids).decode()


class BlobTable:
    """Accesses a table with the columns `id`, `crc` and `data`.

    The checksum is the data's CRC-32C XOR the ID, so it also detects a damaged ID.
    """

    def __init__(self, name: str, path: Path) -> None:
        """Prepares access to the table `name`. `path` names the database in error messages."""
        self._name = name
        self._path = path

    def insert(
        self, connection: sqlite3.Connection, blobs: Iterable[tuple[int, int, bytes]]
    ) -> None:
        """Inserts blobs, each given as its ID, the CRC-32C of its data, and its data."""
        rows = [(id, crc ^ (id & _CRC_MASK), as_parameter(data)) for id, crc, data in blobs]
        insert_rows(connection, self._name, rows)

    def delete(self, connection: sqlite3.Connection, ids: Sequence[int]) -> None:
        connection.execute(f"DELETE FROM {self._name} WHERE id IN {IDS}", (id_list(ids),))

    def select(self, query: Query, where: str, parameters: Sequence[object]) -> dict[int, bytes]:
        """Returns the blobs that satisfy an SQL condition, by ID. Raises StorageError."""
        sql = (
            "SELECT json_array(json_group_array(id), json_group_array(crc),"
            " json_group_array(length(data))),"
            f" CAST(group_concat(data, '') AS BLOB) FROM {self._name} WHERE {where}"
        )
        ((layout, joined),) = query(sql, parameters)
        try:
            ids, checksums, sizes = _decode_layout(layout)
        except msgspec.DecodeError as error:
            raise damaged(self._path, f"its table {self._name} is unreadable ({error})") from error
        blobs = [*map(io.BytesIO(joined or b"").read, sizes)]
        for id, stored, computed in zip(ids, checksums, map(crc32c, blobs), strict=True):
            if stored ^ computed != id & _CRC_MASK:
                raise damaged(self._path, f"{self._name} {id} fails its checksum")
        return dict(zip(ids, blobs, strict=True))

    def get(self, query: Query, ids: Sequence[int]) -> dict[int, bytes]:
        """Returns the blobs with these IDs. Raises StorageError, also if one is missing."""
        blobs = self.select(query, f"id IN {IDS}", (id_list(ids),))
        if len(blobs) < len(ids) and (missing := set(ids) - blobs.keys()):
            raise damaged(self._path, f"{self._name} {min(missing)} is missing")
        return blobs
