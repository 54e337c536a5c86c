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
        self.extend(selected)

    def extend(self, selected: Sequence[Selected]) -> None:
        self._selected += selected
        self.count += len(selected)
        self.size += sum(map(prefixed_size, map(_size, selected)))

    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        return read_batches(revisions, reader, self._selected)


def read_batches(
    revisions: Revisions, reader: Reader, selected: Sequence[Selected]
) -> Iterator[list[bytes] | Pause]:
    """Reads KeyValues in order and pauses between batches. Raises StatusError."""
    start = 0
    while start < len(selected):
        if start:
            yield Pause.SLICE
        batch = selected[start : start + BATCH_ROWS]
        sizes = [*map(_size, batch)]
        batch = batch[: count_fitting(sizes, BATCH_BYTES)]
        start += len(batch)
        numbers = [number_of(entry) for entry in batch if isinstance(entry, int)]
        reader.check()
        stored = _all_cached(revisions.rows, numbers)
        if stored is None:
            fetch = Fetch(numbers, sum(sizes[: len(batch)]))
            yield fetch
            reader.check()
            stored = fetch.kvs or revisions.rows.kvs(numbers)
        if len(stored) < len(batch):
            # After reversing, pop() returns the values in the order of their stamps.
            stored.reverse()
            stored = [stored.pop() if isinstance(entry, int) else entry for entry in batch]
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


def _size(selected: Selected) -> int:
    return size_of(selected) if isinstance(selected, int) else len(selected)
