"""Presents the store's rows as the key-value pairs of etcd's `key` bucket.

Hashes and snapshots have to match etcd's byte for byte (v3 contract 3.8). The pairs are therefore
those that etcd would hold after a compaction, even if this member has not finished its own.

A row is the stored form of one change of one v3 key (rows.py).
"""

import struct
from collections.abc import Generator, Iterator
from functools import partial
from typing import Final

from google_crc32c import extend

from vard_http._statemachine.mvcc.keys.readers import Offload, Pause
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.rows import Row, Rows

SLICE_BYTES: Final = 1 << 20
"""A slice ends with the row that reaches this size."""

_ROW_COST_BYTES: Final = 2048
"""Handling a row takes as long as copying this many bytes, so it is added to each row's size."""

_KEYS_PER_SLICE: Final = 500
"""One slice visits this many keys of the index, without reading their values."""

_TOMBSTONE: Final = b"t"
"""etcd appends this to the bucket key of a deletion."""

_REVISION_FORMAT: Final = struct.Struct(">QcQ")
"""etcd's bucket key is the main revision, an underscore, and the sub-revision."""

type Pair = tuple[bytes, bytes]


def revision_key(revision: int, position: int = 0) -> bytes:
    """Returns etcd's bucket key for a revision. `position` is etcd's sub-revision."""
    return _REVISION_FORMAT.pack(revision, b"_", position)


def read_revision_key(key: bytes) -> tuple[int, int, bool]:
    """Returns a bucket key's revision, position, and whether it is a deletion.

    Raises ValueError.
    """
    if len(key) - _REVISION_FORMAT.size not in (0, len(_TOMBSTONE)):
        raise ValueError(f"{key!r} is not a revision")
    revision, _, position = _REVISION_FORMAT.unpack_from(key)
    return revision, position, len(key) > _REVISION_FORMAT.size


def stored_pairs(
    revisions: Revisions,
    revision: int,
    compacted: int,
    *,
    surviving: bool = False,
    with_bump: bool = True,
) -> Iterator[list[Pair] | Pause]:
    """Yields, in slices, the changes up to `revision` that a compaction at `compacted` leaves.

    They come in order, as pairs of bucket key and KeyValue. With `surviving`, a change at or before
    `compacted` is omitted unless its key still has that value at `revision`. `with_bump` includes
    the empty row of `--bump-revision`.

    Between steps there may be writes, and rows may be swept up to `compacted`, but not beyond.
    """
    is_current = revisions.exists
    current_at = revision if surviving else compacted
    has_bump = with_bump and 0 < revisions.bumped_to <= revision
    # etcd takes this row for a value of the empty key, so no compaction removes it.
    bump = [(revision_key(revisions.bumped_to), b"")] if has_bump else []
    number = 0
    while True:
        reading = Offload(partial(_read_slice, revisions.rows, number, revision))
        yield reading
        rows, is_last = reading.take()
        pairs: list[Pair] = []
        for row in rows:
            if bump and row.revision > revisions.bumped_to:
                pairs.append(bump.pop())
            if row.revision > compacted or is_current(row, current_at):
                key = revision_key(row.revision, row.position)
                if row.deleted:
                    key += _TOMBSTONE
                pairs.append((key, row.kv))
            number = row.number + 1
        del rows  # The caller may wait long for its client.
        if is_last:
            yield pairs + bump
            return
        yield pairs


def _read_slice(stored: Rows, number: int, revision: int) -> tuple[list[Row], bool]:
    """Returns rows from `number` on, and whether they are the last ones up to `revision`."""
    rows = []
    cost = 0
    for row in stored.read(number):
        if row.revision > revision:
            break
        rows.append(row)
        cost += len(row.kv) + _ROW_COST_BYTES
        if cost >= SLICE_BYTES:
            break
    return rows, cost < SLICE_BYTES


def checksums(
    slices: Iterator[list[Pair] | Pause], bucket: bytes = b"key", crc: int = 0
) -> Iterator[int | Pause]:
    """Yields etcd's running CRC-32C of a bucket after each slice, continuing from `crc`."""
    crc = extend(crc, bucket)
    for pairs in slices:
        if isinstance(pairs, Pause):
            yield pairs
            continue
        crc = extend(crc, b"".join([part for pair in pairs for part in pair]))
        yield crc


def hash_kv(revisions: Revisions, revision: int, compacted: int) -> Iterator[int | Pause]:
    """Computes etcd's HashKV at `revision` in slices. The last number yielded is the hash.

    Of the compacted changes, etcd hashes only those that are current at `revision`, unless no key
    exists at that revision. The rules of `stored_pairs` apply between slices.
    """
    surviving = False
    if compacted > 0:
        surviving = bool(revisions.bumped_to) or (yield from _any_exists(revisions, revision))
    yield from checksums(stored_pairs(revisions, revision, compacted, surviving=surviving))


def _any_exists(revisions: Revisions, revision: int) -> Generator[int, None, bool]:
    """Returns whether any key existed at `revision`. Yields 0 between slices."""
    next_key: bytes | None = b""
    while next_key is not None:
        stamps, next_key = revisions.stamps_at(next_key, None, revision, _KEYS_PER_SLICE)
        if stamps:
            return True
        yield 0
    return False
