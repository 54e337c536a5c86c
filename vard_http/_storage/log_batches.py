"""Defines the format of the table `log`: it encodes, verifies and decodes its rows.

Each row is a batch: the entries `first` to `last` of one append, or of a part of a large one.
Large values are cut out of the entries and stored separately (values.py). The batch records where
they belong. The `path` that some functions take names the database in error messages.
"""

import sqlite3
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple
from zlib import crc32

import msgspec

from vard_http._storage import codec, values
from vard_http._storage.errors import damaged
from vard_http._storage.sql import insert_rows
from vard_http._storage.values import LargeValues, NewValue, Offer, find_large_values
from vard_http.raft.log import ITEM_OVERHEAD_BYTES, batches
from vard_http.raft.messages import Entry


class Reference(msgspec.Struct, array_like=True, gc=False):
    """Records that the value `id` was cut out of entry `index`, where it began at `offset`."""

    index: int
    offset: int
    id: int


_decode_references: Final = msgspec.msgpack.Decoder(list[Reference]).decode


class Batch(NamedTuple):
    """Holds the columns of a row of the table."""

    last: int
    first: int
    entries: bytes
    crc: int
    value_bytes: int
    references: bytes


def _checksum(first: int, last: int, entries: bytes, value_bytes: int, references: bytes) -> int:
    """Returns a batch's checksum. Without large values it is that of version 0.6 and older."""
    return crc32(references, codec.blob_checksum(first, last, entries)) ^ value_bytes


def encode_plain(entries: Sequence[Entry], max_bytes: int) -> bytes | None:
    """Returns the column `entries` if these fit into one batch and have no large value."""
    total = len(entries) * ITEM_OVERHEAD_BYTES
    for entry in entries:
        size = len(entry.data)
        if size >= values.LARGE_VALUE_BYTES and any(find_large_values(entry.data)):
            return None
        total += size
    return codec.encode(entries) if total <= max_bytes else None


class Append:
    """Encodes entries as rows of the table, and collects the large values that it cuts out."""

    def __init__(self, entries: Sequence[Entry], large_values: LargeValues, max_bytes: int) -> None:
        """Splits `entries` into batches of at most `max_bytes`, or of one larger entry."""
        self._large_values = large_values
        self.values: list[NewValue] = []
        self._offers: list[Offer] = []
        self.batches = [self._encode(batch) for batch in batches(entries, max_bytes)]

    def _encode(self, entries: Sequence[Entry]) -> Batch:
        references: list[Reference] = []
        earlier_values = len(self.values)
        large_bytes = values.LARGE_VALUE_BYTES
        data = codec.encode(
            [
                entry if len(entry.data) < large_bytes else self._cut(entry, references)
                for entry in entries
            ]
        )
        value_bytes = sum([len(value) for _, _, value in self.values[earlier_values:]])
        encoded = codec.encode(references) if references else b""
        first = entries[0].index
        last = entries[-1].index
        crc = _checksum(first, last, data, value_bytes, encoded)
        return Batch(last, first, data, crc, value_bytes, encoded)

    def _cut(self, entry: Entry, references: list[Reference]) -> Entry:
        """Returns `entry` without its large values, and appends their references."""
        data = entry.data
        view = memoryview(data)
        rest = []
        position = 0
        for start, end in find_large_values(data):
            value = self._large_values.create(data[start:end])
            id, _, _ = value
            self.values.append(value)
            self._offers.append(Offer(entry.index, id, data, start, end))
            references.append(Reference(entry.index, start, id))
            rest.append(view[position:start])
            position = end
        if not rest:
            return entry
        return Entry(entry.index, entry.term, entry.kind, b"".join((*rest, view[position:])))

    def write(self, connection: sqlite3.Connection) -> None:
        """Inserts the batches and their values."""
        self._large_values.insert(connection, self.values)
        insert_rows(connection, "log", self.batches)

    def offer_values(self) -> None:
        """Lets v3 rows refer to the values. The offers must be withdrawn after a rollback."""
        self._large_values.offer(self._offers)


def references_of(path: Path, rows: Sequence[Batch]) -> list[Reference]:
    """Returns the references of batches, in order. Raises StorageError."""
    references = []
    for batch in rows:
        if batch.references:
            _verify(path, batch)
            references += _decode_references(batch.references)
    return references


def _verify(path: Path, batch: Batch) -> None:
    """Raises StorageError unless a batch has the right checksum."""
    last, first, entries, crc, value_bytes, references = batch
    is_typed = isinstance(value_bytes, int) and isinstance(references, bytes)
    is_typed = is_typed and isinstance(first, int) and 0 <= first <= last
    if not is_typed or _checksum(first, last, entries, value_bytes, references) != crc:
        raise damaged(path, f"entries {first} to {last} fail their checksum")


def decode(path: Path, batch: Batch) -> list[Entry]:
    """Verifies a batch and returns its entries, without large values. Raises StorageError."""
    _verify(path, batch)
    name = f"entries {batch.first} to {batch.last}"
    try:
        entries = codec.decode_entries(batch.entries)
    except (msgspec.DecodeError, RecursionError) as error:
        raise damaged(path, f"{name} are unreadable ({error})") from error
    if [entry.index for entry in entries] != list(range(batch.first, batch.last + 1)):
        raise damaged(path, f"{name} have the wrong indexes")
    return entries


def put_back(rest: bytes, cut_values: Sequence[tuple[int, bytes]]) -> bytes:
    """Returns an entry's data, given what remained of it and its values with their offsets."""
    parts: list[bytes] = []
    position = 0
    size = 0
    for offset, value in cut_values:
        end = position + offset - size
        parts += (rest[position:end], value)
        position = end
        size = offset + len(value)
    return b"".join((*parts, rest[position:]))
