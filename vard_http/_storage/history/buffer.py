"""Encodes the changes of the key history, and buffers them in memory until they are written.

Like the v3 rows, a running member's changes are held until `release` (revisions.py). Changes that a
crash loses are still in the log and are recorded again.
"""

import math
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import filterfalse
from typing import Final, cast

import msgspec

from vard_http._statemachine.key_history import (
    DEFAULT_EXCLUDED_PREFIXES,
    Change,
    Purge,
)
from vard_http._undo.moments import latest_time

# A batch is full when it has this many changes or bytes.
BATCH_CHANGES: Final = 512
BATCH_BYTES: Final = 1 << 20

ROW_OVERHEAD_BYTES: Final = 60
"""A change takes this much on disk in addition to its key, value and client."""

_ARRAY_HEADER: Final = b"\xdd\0\0\0\0"
"""This is MessagePack's "array 32" marker, followed by a length that is filled in later."""
_ARRAY_LENGTH: Final = slice(1, 5)

_encode: Final = msgspec.msgpack.Encoder().encode
_encode_into: Final = msgspec.msgpack.Encoder().encode_into


class Batch(msgspec.Struct, gc=False):
    """Accumulates encoded changes as one MessagePack array. `at` is their highest time."""

    data: bytearray = msgspec.field(default_factory=lambda: bytearray(_ARRAY_HEADER))
    count: int = 0
    at: int = 0
    last_at: int = 0

    @property
    def end_time(self) -> int:
        """Returns a time by which all changes were made, even if the last one's clock was slow."""
        return max(self.at, latest_time(self.last_at))

    def add(self, change: Change) -> bool:
        """Appends a change and returns whether the batch is now full."""
        # The offset -1 appends.
        _encode_into(change, self.data, -1)
        self.last_at = change.at
        if change.at > self.at:  # This is several times faster than `max`.
            self.at = change.at
        self.count += 1
        return self.count >= BATCH_CHANGES or len(self.data) >= BATCH_BYTES

    def extend(self, changes: Sequence[Change]) -> None:
        """Appends changes that do not fill the batch, with one call of the encoder."""
        # The header of a MessagePack array has one byte for up to 15 items, and then three.
        self.data += _encode(changes)[1 if len(changes) <= 15 else 3 :]
        self.last_at = changes[-1].at
        for change in changes:
            if change.at > self.at:
                self.at = change.at
        self.count += len(changes)

    def finish(self) -> bytearray:
        """Returns the complete array."""
        self.data[_ARRAY_LENGTH] = self.count.to_bytes(4)
        return self.data


def encode_batches(changes: Iterable[Change]) -> Iterator[Batch]:
    """Yields `changes` in batches. The last batch may be empty."""
    batch = Batch()
    for change in changes:
        if batch.add(change):
            yield batch
            batch = Batch()
    yield batch


class ChangeBuffer:
    """Holds the changes that are not on disk yet, except the excluded and the purged ones."""

    def __init__(self) -> None:
        self.excluded: tuple[bytes, ...] = DEFAULT_EXCLUDED_PREFIXES
        """Changes of keys with these prefixes are not recorded."""
        self.purges: Sequence[Purge] = ()
        self.pending: deque[Iterator[Batch]] = deque()
        """These batches are waiting to be written. The iterators encode large inputs lazily."""
        self.open_batch = Batch()
        """Holds the latest changes, which follow those in `pending`."""
        self._held: list[Change | Iterator[Change]] | None = None
        """The arguments of `add` and `add_all` since `release`, or None before its first call."""
        self._held_bytes = 0.0
        """About the size of those. It is infinite if one of them is an iterator."""

    def is_excluded_or_purged(self, change: Change) -> bool:
        if change.key.startswith(self.excluded):
            return True
        return bool(self.purges) and any(purge.covers(change) for purge in self.purges)

    def recordable(self, changes: Iterable[Change]) -> Iterator[Change]:
        return filterfalse(self.is_excluded_or_purged, changes)

    def add(self, change: Change) -> None:
        if change.key.startswith(self.excluded):
            return
        if self._held is not None:
            self._held.append(change)
            self._held_bytes += len(change.key) + len(change.before or b"") + len(change.by)
        elif self.open_batch.add(change):
            self.close_batch()

    def add_all(self, changes: Iterator[Change]) -> None:
        if self._held is None:
            self._buffer_all(changes)
        else:
            self._held.append(changes)
            self._held_bytes = math.inf

    def release(self) -> None:
        """Lets the changes so far be written, and holds all later ones until the next call."""
        held = self._held
        self._held = []
        if not held:
            return
        batch = self.open_batch
        size = len(batch.data) + self._held_bytes + len(held) * ROW_OVERHEAD_BYTES
        self._held_bytes = 0
        if size < BATCH_BYTES and batch.count + len(held) < BATCH_CHANGES:
            batch.extend(cast("list[Change]", held))
            return
        for each in held:
            if not isinstance(each, Change):
                self._buffer_all(each)
            elif self.open_batch.add(each):
                self.close_batch()

    def _buffer_all(self, changes: Iterator[Change]) -> None:
        changes = self.recordable(changes)
        # `any` stops when the open batch is full. The rest is encoded later, as it is written.
        if any(map(self.open_batch.add, changes)):
            self.close_batch()
            self.pending.append(encode_batches(changes))

    def close_batch(self) -> None:
        self.pending.append(iter((self.open_batch,)))
        self.open_batch = Batch()

    @property
    def has_pending(self) -> bool:
        """Returns whether any change is waiting to be written."""
        return bool(self._held) or self.has_released

    @property
    def has_released(self) -> bool:
        """Works like `has_pending`, without the held changes."""
        return bool(self.pending or self.open_batch.count)

    @property
    def due(self) -> bool:
        """Returns whether enough is waiting to be written with the next log append."""
        return bool(self.pending)

    def clear(self) -> None:
        self.pending.clear()
        if self._held:
            self._held.clear()
        self.open_batch = Batch()
