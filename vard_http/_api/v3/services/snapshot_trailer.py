"""Carries v2's data in a snapshot of the v3 API, between the database and its checksum.

    MAGIC  length chunk  length chunk ...  0  zeros up to a whole page

Lengths are 4 bytes, big-endian, and the chunks are those of the v2 store. This is a format.

To bbolt, the bytes after its last page are unused space: etcd overwrites them, and leaves them out
of its own snapshots. A bucket would stay in etcd, and a later restore would find outdated keys.
"""

from collections.abc import Iterator
from typing import BinaryIO, Final

from vard_http._gocompat.bbolt import PAGE_BYTES, Meta, PageHead
from vard_http._statemachine.v2 import StoreSnapshot, encode_store_snapshot

MAGIC: Final = b"vard-http v2 store\n"

_LENGTH_BYTES: Final = 4


def write_trailer(v2: StoreSnapshot | None) -> Iterator[bytes]:
    """Yields the trailer in parts. One without chunks says that v2's data was withheld."""
    size = len(MAGIC) + _LENGTH_BYTES
    yield MAGIC
    for chunk in encode_store_snapshot(v2) if v2 else ():
        size += _LENGTH_BYTES + len(chunk)
        yield len(chunk).to_bytes(_LENGTH_BYTES, "big") + chunk
    yield bytes(_LENGTH_BYTES + -size % PAGE_BYTES)


def read_trailer(file: BinaryIO) -> Iterator[bytes] | None:
    """Returns the chunks in a bbolt file's trailer, or None if it has no trailer."""
    file.seek(PageHead.size)
    *_, page_count, transaction = Meta.unpack(file.read(Meta.size))
    if transaction:
        return None  # etcd has written to the file since, so a remaining trailer is outdated.
    file.seek(page_count * PAGE_BYTES)
    return _chunks(file) if file.read(len(MAGIC)) == MAGIC else None


def _chunks(file: BinaryIO) -> Iterator[bytes]:
    while length := int.from_bytes(file.read(_LENGTH_BYTES), "big"):
        yield file.read(length)
