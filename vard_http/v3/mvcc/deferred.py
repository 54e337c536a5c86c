"""Fields of a response whose size is known, and whose content is read only as it is sent."""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from typing import Final

from vard_http.v3.mvcc.readers import Pause, Reader
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.stamps import count_fitting, size_of
from vard_http.v3.pb.protobuf import varint

BATCH_ROWS: Final = 128
BATCH_BYTES: Final = 256 << 10
"""One slice reads so many rows, or bytes of them; a larger row is read alone."""

Selected = int | bytes
"""A KeyValue of a response: the stamp of its row, or its bytes if it differs from the row."""


def prefixed_size(size: int) -> int:
    """Return the bytes of a protobuf value of `size` bytes together with its length."""
    return len(varint(size)) + size


class Deferred(ABC):
    """Stands in a field of a response for `count` encoded messages.

    `size` is their bytes together with their lengths, but without the field's tags.
    """

    count = 0
    size = 0

    @abstractmethod
    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        """Read the messages, in order, a slice at a time. Raises StatusError."""


class DeferredValues(Deferred):
    """KeyValues that were selected from the index."""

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
    """Read KeyValues in order, with a pause between any two batches. Raises StatusError."""
    start = 0
    while start < len(selected):
        if start:
            yield Pause.SLICE
        batch = selected[start : start + BATCH_ROWS]
        batch = batch[: count_fitting([*map(_size, batch)], BATCH_BYTES)]
        stamps = [one for one in batch if isinstance(one, int)]
        reader.check()
        while (stored := revisions.kvs(stamps)) is None:
            yield Pause.BUSY
            reader.check()
        stored.reverse()
        start += len(batch)
        yield [stored.pop() if isinstance(one, int) else one for one in batch]


def _size(selected: Selected) -> int:
    return size_of(selected) if isinstance(selected, int) else len(selected)
