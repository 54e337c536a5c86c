"""Provides response fields whose size is known but whose content is read later.

A large response can then be framed first and read from storage in batches while it is being sent.
See pending.py for the responses that hold such fields.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator, Iterator, Sequence
from typing import Final

from vard_http._protobuf.protobuf import varint
from vard_http._statemachine.mvcc.keys.readers import Fetch, Pause, Reader
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.rows import Rows
from vard_http._statemachine.mvcc.keys.stamps import count_fitting, numbers_of, sizes_of

# One batch reads at most this many rows and bytes. A larger row is read alone.
BATCH_ROWS: Final = 256
BATCH_BYTES: Final = 512 << 10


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
    """Stands in for KeyValues that were selected from the key index. It holds their stamps."""

    def __init__(self, stamps: Sequence[int] = ()) -> None:
        self.stamps: list[int] = []
        self._sizes: list[int] = []
        if stamps:
            self.extend(stamps)

    def extend(self, stamps: Sequence[int]) -> None:
        sizes = sizes_of(stamps)
        self.stamps += stamps
        self._sizes += sizes
        self.count += len(sizes)
        self.size += _total_prefixed_size(sizes)

    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        return read_batches(revisions, reader, self.stamps, self._sizes)


class EncodedValues(Deferred):
    """Holds KeyValues that differ from their rows, such as those of `keys_only`."""

    def __init__(self) -> None:
        self._kvs: list[bytes] = []
        self._sizes: list[int] = []

    def extend(self, kvs: Sequence[bytes]) -> None:
        sizes = [*map(len, kvs)]
        self._kvs += kvs
        self._sizes += sizes
        self.count += len(sizes)
        self.size += _total_prefixed_size(sizes)

    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        for batch in batch_slices(self._sizes):
            if batch.start:
                yield Pause.SLICE
            yield self._kvs[batch]


def read_batches(
    revisions: Revisions, reader: Reader, stamps: Sequence[int], sizes: Sequence[int] = ()
) -> Iterator[list[bytes] | Pause]:
    """Reads KeyValues in order and pauses between batches. Raises StatusError.

    Passing their `sizes` saves computing them.
    """
    rows = revisions.rows
    sizes = sizes or sizes_of(stamps)
    for batch in batch_slices(sizes):
        if batch.start:
            yield Pause.SLICE
        numbers = numbers_of(stamps[batch])
        reader.check()
        kvs = _all_cached(rows, numbers)
        if kvs is None:
            fetch = Fetch(numbers, sum(sizes[batch]))
            yield fetch
            reader.check()
            kvs = fetch.kvs or rows.kvs(numbers)
            if len(kvs) == len(stamps):  # A longer read is a scan, which must not fill the cache.
                for number, kv in zip(numbers, kvs, strict=True):
                    rows.cache(number, kv)
        yield kvs


def read_all(
    revisions: Revisions, reader: Reader, stamps: Sequence[int]
) -> Generator[Pause, None, list[bytes]]:
    """Works like `read_batches`, but returns all KeyValues together."""
    kvs: list[bytes] = []
    for batch in read_batches(revisions, reader, stamps):
        if isinstance(batch, Pause):
            yield batch
        else:
            kvs += batch
    return kvs


def batch_slices(sizes: Sequence[int]) -> Iterator[slice]:
    """Divides messages of these sizes into batches."""
    start = 0
    while start < len(sizes):
        stop = start + count_fitting(sizes[start : start + BATCH_ROWS], BATCH_BYTES)
        yield slice(start, stop)
        start = stop


def _all_cached(rows: Rows, numbers: Sequence[int]) -> list[bytes] | None:
    """Returns the KeyValues of rows, or None if one of them has to be read from the disk."""
    kvs = []
    for number in numbers:
        kv = rows.cached(number)
        if kv is None:
            return None
        kvs.append(kv)
    return kvs


def _total_prefixed_size(sizes: Sequence[int]) -> int:
    """Returns the sum of `prefixed_size` for all sizes, without a call of it for each."""
    return sum(sizes) + sum(map(len, map(varint, sizes)))
