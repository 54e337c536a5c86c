"""Converts between files and iterators of bytes."""

import io
from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Final

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

BLOCK_BYTES: Final = 1 << 20


def blocks(file: BinaryIO) -> Iterator[bytes]:
    return iter(partial(file.read, BLOCK_BYTES), b"")


def as_file(parts: Iterable[bytes]) -> io.BufferedReader:
    """Returns a file that takes each part only when it is read."""
    return io.BufferedReader(_PartsReader(parts))


class _PartsReader(io.RawIOBase):
    def __init__(self, parts: Iterable[bytes]) -> None:
        self._parts: Iterator[bytes] = filter(None, parts)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        target = memoryview(buffer)
        rest = self._rest or memoryview(next(self._parts, b""))
        size = min(len(target), len(rest))
        target[:size] = rest[:size]
        self._rest = rest[size:]
        return size

    def close(self) -> None:
        self._parts = iter(())  # This ends a generator, which may hold a connection.
        super().close()
