"""Changes as etcd stores them: those that it would have after a compaction (contract 3.8)."""

import struct
from collections.abc import Generator, Iterator
from typing import Final

from google_crc32c import extend

from vard_http.v3.mvcc.revisions import Revisions

SLICE_BYTES: Final = 1 << 20
"""A slice ends with the row that takes it past this."""

_ROW_COST_BYTES: Final = 2048
"""What a row counts for beside its own bytes: handling one takes as long as copying so many."""

_KEYS_PER_SLICE: Final = 500
"""Keys of the index that one slice looks at, without reading their values."""

_TOMBSTONE: Final = b"t"
"""What etcd appends to the storage key of a deletion."""

_REVISION_FORMAT: Final = struct.Struct(">QcQ")

Pair = tuple[bytes, bytes]


def revision_key(revision: int, position: int = 0) -> bytes:
    """A revision as etcd writes it."""
    return _REVISION_FORMAT.pack(
        revision, b"_", position
    )  # etcd separates the two by an underscore


def read_revision_key(key: bytes) -> tuple[int, int, bool]:
    """Revision, position, and whether it is a deletion. Raises ValueError."""
    if len(key) - _REVISION_FORMAT.size not in (0, 1):
        raise ValueError(f"{key!r} is no revision")
    revision, _, position = _REVISION_FORMAT.unpack_from(key)
    return revision, position, len(key) > _REVISION_FORMAT.size


def stored_pairs(
    revisions: Revisions, revision: int, compacted: int, *, surviving: bool = False
) -> Iterator[list[Pair]]:
    """Yield, in slices, the changes up to `revision` that a compaction at `compacted` leaves.

    They come in their order, as pairs of storage key and KeyValue. With `surviving`, a change at or
    before `compacted` is left out unless its key still has that value at `revision`.

    Each step reads rows, so the storage must be free for it. Between steps there may be writes, and
    rows may be swept up to `compacted`, but not beyond.
    """
    exists = revisions.exists
    number = 0
    while True:
        pairs: list[Pair] = []
        cost = 0
        for row in revisions.rows.read(number):
            if row.revision > revision:
                break
            if row.revision > compacted or exists(row, revision if surviving else compacted):
                key = revision_key(row.revision, row.position) + _TOMBSTONE * row.deleted
                pairs.append((key, row.kv))
            number = row.number + 1
            cost += len(row.kv) + _ROW_COST_BYTES
            if cost >= SLICE_BYTES:
                break
        yield pairs
        if cost < SLICE_BYTES:
            return


def checksums(slices: Iterator[list[Pair]], bucket: bytes = b"key", crc: int = 0) -> Iterator[int]:
    """Yield etcd's running CRC-32C of a bucket, continued from `crc`, after each slice."""
    crc = extend(crc, bucket)
    for pairs in slices:
        crc = extend(crc, b"".join([part for pair in pairs for part in pair]))
        yield crc


def hash_kv(revisions: Revisions, revision: int, compacted: int) -> Iterator[int]:
    """Compute etcd's HashKV of `revision` in steps, as `stored` reads; the last number is the hash.

    Of the compacted changes etcd covers only those that are current at `revision`, unless no key
    exists then.
    """
    surviving = compacted > 0 and (yield from _any_exists(revisions, revision))
    yield from checksums(stored_pairs(revisions, revision, compacted, surviving=surviving))


def _any_exists(revisions: Revisions, revision: int) -> Generator[int, None, bool]:
    """Return whether there was any key at `revision`; yield 0 between slices."""
    first: bytes | None = b""
    while first is not None:
        stamps, first = revisions.stamps_at(first, None, revision, _KEYS_PER_SLICE)
        if stamps:
            return True
        yield 0
    return False
