"""This module provides response fields whose size is known but whose content is read later.

A large response can then be framed first and read from storage in batches while it is being sent.
See pending.py for the responses that hold such fields.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from typing import Final

from vard_http.v3.mvcc.readers import Fetch, Pause, Reader
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.rows import Rows
from vard_http.v3.mvcc.stamps import count_fitting, number_of, size_of
from vard_http.v3.pb.protobuf import varint

# One batch reads at most this many rows and bytes. A larger row is read alone.
BATCH_ROWS: Final = 256
BATCH_BYTES: Final = 512 << 10

Selected = int | bytes
"""A selected KeyValue is the stamp of its row, or its encoding if that differs from the row."""


def prefixed_size(size: int) -> int:
    """Returns the size of a protobuf value of `size` bytes, including its length prefix."""
    return len(varint(size)) + size


class Deferred(ABC):
    """Stands in for `count` encoded messages in a field of a response.

    `size` is their total size in bytes, including length prefixes but excluding the field's tags.
    """

    count = 0
    size = 0

    @abstractmethod
    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        """Reads the messages in order, one batch at a time. Raises StatusError."""


class DeferredValues(Deferred):
    """Stands in for KeyValues that were selected from the key index."""

    def __init__(self, selected: Sequence[Selected] = ()) -> None:
        self._selected: list[Selected] = []
        self._sizes: list[int] = []
        self.extend(selected)

    def extend(self, selected: Sequence[Selected]) -> None:
        self._selected += selected
        self.count += len(selected)
        sizes = _sizes_of(selected)
        self._sizes += sizes
        self.size += sum(sizes) + sum(map(len, map(varint, sizes)))

    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        return read_batches(revisions, reader, self._selected, self._sizes)


def read_batches(
    revisions: Revisions, reader: Reader, selected: Sequence[Selected], sizes: Sequence[int] = ()
) -> Iterator[list[bytes] | Pause]:
    """Reads KeyValues in order and pauses between batches. Raises StatusError.

    Passing their `sizes` saves computing them.
    """
    sizes = sizes or _sizes_of(selected)
    start = 0
    while start < len(selected):
        if start:
            yield Pause.SLICE
        stop = start + count_fitting(sizes[start : start + BATCH_ROWS], BATCH_BYTES)
        batch = selected[start:stop]
        numbers = [number_of(entry) for entry in batch if isinstance(entry, int)]
        reader.check()
        stored = _all_cached(revisions.rows, numbers)
        if stored is None:
            fetch = Fetch(numbers, sum(sizes[start:stop]))
            yield fetch
            reader.check()
            stored = fetch.kvs or revisions.rows.kvs(numbers)
        if len(stored) < len(batch):
            # After reversing, pop() returns the values in the order of their stamps.
            stored.reverse()
            stored = [stored.pop() if isinstance(entry, int) else entry for entry in batch]
        start = stop
        yield stored


def _all_cached(rows: Rows, numbers: Sequence[int]) -> list[bytes] | None:
    """Returns the KeyValues of rows, or None if one of them has to be read from the disk."""
    kvs = []
    for number in numbers:
        kv = rows.cached(number)
        if kv is None:
            return None
        kvs.append(kv)
    return kvs


def _sizes_of(selected: Sequence[Selected]) -> list[int]:
    return [size_of(entry) if isinstance(entry, int) else len(entry) for entry in selected]
