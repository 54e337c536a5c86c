"""Remembers in which directories the key history lacks deleted keys, so that an undo can say so.

Directories are hashed into a fixed number of *buckets*, which bounds the memory and stores no name
that a purge would have to erase. A collision can cause a needless warning.
"""

import re
import struct
from functools import lru_cache
from typing import Final, Self
from zlib import crc32

_BUCKETS: Final = 4096
_MAX_DIRECTORY_BYTES: Final = 128

_IDENTIFIER: Final = re.compile(rb"[0-9a-fA-F-]{8,}|[0-9]+")
"""Matches UUIDs, hashes and numbers. A queue may have a directory for each of its jobs."""

_GAP_FORMAT: Final = struct.Struct(">Hq")
"""A bucket and a revision. The hash and the two limits above are part of this format."""


def _buckets_of(key: bytes) -> tuple[int, ...]:
    """Returns the bucket of all keys, and then that of each directory down to the key's own."""
    return _buckets_of_directory(key[: key.rfind(b"/", 0, _MAX_DIRECTORY_BYTES) + 1])


@lru_cache(maxsize=256)
def _buckets_of_directory(directory: bytes) -> tuple[int, ...]:
    checksums = [0]
    for name in _IDENTIFIER.sub(b"0", directory).split(b"/")[:-1]:
        checksums.append(crc32(name + b"/", checksums[-1]))
    return tuple(checksum % _BUCKETS for checksum in checksums)


class DeletionGaps:
    """Knows up to which revision deleted keys may be missing. It errs only toward a later one."""

    def __init__(self, everywhere: int = 0) -> None:
        self._everywhere = everywhere
        self._by_bucket: dict[int, int] = {}

    def add(self, key: bytes, deleted_at: int) -> None:
        for bucket in _buckets_of(key):
            if deleted_at > self._by_bucket.get(bucket, 0):
                self._by_bucket[bucket] = deleted_at

    def last_below(self, prefix: bytes) -> int:
        last = min(self._by_bucket.get(bucket, 0) for bucket in _buckets_of(prefix))
        return max(self._everywhere, last)

    def encode(self) -> bytes:
        gaps = {_BUCKETS: self._everywhere, **self._by_bucket}
        return b"".join(map(_GAP_FORMAT.pack, gaps, gaps.values(), strict=True))

    @classmethod
    def decode(cls, data: bytes) -> Self:
        (_, everywhere), *by_bucket = _GAP_FORMAT.iter_unpack(data)
        gaps = cls(everywhere)
        gaps._by_bucket = dict(by_bucket)
        return gaps
