"""The v3 section of a snapshot or a backup. Each chunk is one MessagePack value.

| chunk | content |
| --- | --- |
| the header | the applied index, and a map with the metadata, or with its beginning |
| further maps, since 0.8.0 | more metadata; a name that occurs again continues its value |
| arrays | the rows, in order |

To another member, a leader sends StoredRows in place of the arrays, each behind a
marker. They never reach a file in this form: backups and stored snapshots have the arrays.
"""

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from vard_http._statemachine.mvcc.alarms import without_hand_back_fence
from vard_http._statemachine.mvcc.builder import StoreBuilder
from vard_http._statemachine.mvcc.keys.rows import Row, Rows, StoredRows
from vard_http._statemachine.mvcc.store import (
    compacted_at,
    empty_metadata,
    stored_revision,
    without_standby,
)

METADATA_CHUNK_BYTES: Final = 2 << 20
"""Holds about 60,000 leases. Earlier versions can read a section that has no more."""

ROW_FRAMING_BYTES: Final = 75
"""In a chunk, a row takes about this much in addition to its KeyValue."""

_STORED_ROWS_MARKER: Final = b"\xc1"
"""No MessagePack value starts with the byte 0xC1."""


class _SnapshotHeader(msgspec.Struct, array_like=True):
    applied: int
    metadata: dict[str, bytes]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_header: Final = msgspec.msgpack.Decoder(_SnapshotHeader).decode
_decode_chunk: Final = msgspec.msgpack.Decoder(list[Row] | dict[str, bytes]).decode
_decode_stored_rows: Final = msgspec.msgpack.Decoder(StoredRows).decode


def encode_metadata(
    applied: int, entries: Iterable[tuple[str, bytes]], *, may_split: bool
) -> Iterator[bytes]:
    """Yields the header and the further maps. The store's state must be the first entry."""
    maps = _split(entries) if may_split else iter([dict(entries)])
    yield _encode(_SnapshotHeader(applied, next(maps)))
    yield from map(_encode, maps)


def _split(entries: Iterable[tuple[str, bytes]]) -> Iterator[dict[str, bytes]]:
    chunk: dict[str, bytes] = {}
    size = 0
    for name, value in entries:
        # An empty value needs a part too.
        for start in range(0, len(value) or 1, METADATA_CHUNK_BYTES):
            if size >= METADATA_CHUNK_BYTES:
                yield chunk
                chunk = {}
                size = 0
            chunk[name] = value[start : start + METADATA_CHUNK_BYTES]
            size += len(name) + len(chunk[name])
    yield chunk


def encode_rows(rows: list[Row]) -> bytes:
    return _encode(rows)


def encode_stored_rows(stored: StoredRows) -> bytes:
    return _STORED_ROWS_MARKER + _encode(stored)


def load_section(first_chunk: bytes, other_chunks: Iterable[bytes], rows: Rows) -> None:
    """Replaces the content of `rows`. The metadata goes last, because it makes the rows count."""
    metadata = _decode_header(first_chunk).metadata
    rows.clear()
    for content in map(_decode_chunk, other_chunks):
        if isinstance(content, dict):
            for name, part in content.items():
                metadata[name] = metadata.get(name, b"") + part
        else:
            rows.add(content)
            rows.flush_excess()
    for name, value in metadata.items():
        rows.set_metadata(name, value)


def begin_section(first_chunk: bytes, rows: Rows) -> StoreBuilder:
    """Works like `load_section` for empty `rows`, with `continue_section` for each other chunk."""
    builder = StoreBuilder(rows)
    builder.add_metadata(_decode_header(first_chunk).metadata)
    return builder


def continue_section(chunk: bytes, builder: StoreBuilder) -> None:
    if chunk.startswith(_STORED_ROWS_MARKER):
        builder.add_rows(_decode_stored_rows(memoryview(chunk)[len(_STORED_ROWS_MARKER) :]))
    elif isinstance(content := _decode_chunk(chunk), dict):
        builder.add_metadata(content)
    else:
        builder.add_rows(content)


def snapshot_applied_index(first_chunk: bytes) -> int:
    """Returns the index of the last log entry that a snapshot's v3 section covers."""
    return _decode_header(first_chunk).applied


def snapshot_revision(first_chunk: bytes) -> int:
    """Returns the revision of a snapshot's v3 section."""
    return stored_revision(_decode_header(first_chunk).metadata)


def metadata_names(chunks: Iterator[bytes]) -> Iterator[str]:
    """Yields the names in the metadata of a v3 section, without reading on through its rows."""
    if (first_chunk := next(chunks, None)) is None:
        return
    yield from _decode_header(first_chunk).metadata
    for content in map(_decode_chunk, chunks):
        if not isinstance(content, dict):
            return
        yield from content


def with_revision(first_chunk: bytes, revision: int) -> bytes:
    """Returns the first chunk of a v3 section whose store is at `revision` and compacted there."""
    header = _decode_header(first_chunk)
    header.metadata = compacted_at(header.metadata, revision)
    return _encode(header)


def as_ordinary(first_chunk: bytes) -> bytes:
    """Returns the first chunk of a v3 section whose store is neither a standby's nor fenced."""
    header = _decode_header(first_chunk)
    header.metadata = without_hand_back_fence(without_standby(header.metadata))
    return _encode(header)


def continue_ordinary(chunk: bytes) -> bytes | None:
    """Removes the fence from a further map. Returns None for rows, which no map follows."""
    content = _decode_chunk(chunk)
    return _encode(without_hand_back_fence(content)) if isinstance(content, dict) else None


def empty_snapshot() -> bytes:
    """Returns the only chunk of a v3 section without keys, which covers the first log entry."""
    return _encode(_SnapshotHeader(1, empty_metadata(1)))
