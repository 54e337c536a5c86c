"""Reads that take several slices keep their revision readable until they end."""

import enum
from typing import Final
from weakref import WeakSet

from vard_http.v3.mvcc.errors import REVISION_GONE, TOO_MANY_REQUESTS

MAX_MEMORY_BYTES: Final = 256 << 20
"""While the other readers hold more than this, a reader that needs much memory is refused."""

GUARANTEED_MEMORY_BYTES: Final = 1 << 20
"""A reader may hold so much in any case."""


class Pause(enum.Enum):
    """A read stops after a SLICE to let other work run, or while the rows are BUSY."""

    SLICE = enum.auto()
    BUSY = enum.auto()


class Reader:
    """While a reader is open, no row is dropped that `revision` or a later one needs."""

    def __init__(self, revision: int, open_readers: "WeakSet[Reader]") -> None:
        self.revision = revision
        self.memory_bytes = 0
        self.evictable = True
        """False for a reader whose owner bounds its time and notices when the store is replaced."""
        self._open_readers = open_readers
        self.is_open = True
        open_readers.add(self)

    def check(self) -> None:
        """Raise StatusError if the reader was closed during a pause: its rows may be gone."""
        if not self.is_open:
            raise REVISION_GONE.error()

    def reserve(self, size: int, stored_bytes: int) -> None:
        """Count `size` more bytes of memory. Raises StatusError if there is no room for them.

        A reader that is alone may hold all that is stored, as a sort by value does.
        """
        self.memory_bytes += size
        if self.memory_bytes <= GUARANTEED_MEMORY_BYTES:
            return
        others = sum(reader.memory_bytes for reader in self._open_readers) - self.memory_bytes
        if others > MAX_MEMORY_BYTES or self.memory_bytes > MAX_MEMORY_BYTES + stored_bytes:
            raise TOO_MANY_REQUESTS.error()

    def close(self) -> None:
        """Let the rows go."""
        self.is_open = False
        self._open_readers.discard(self)


class Readers:
    """The open readers of a store. One that nothing refers to any more counts as closed."""

    def __init__(self) -> None:
        self._open: WeakSet[Reader] = WeakSet()

    def open(self, revision: int) -> Reader:
        """Keep `revision` readable, which it must still be."""
        return Reader(revision, self._open)

    def oldest(self, default: int) -> int:
        """Return the lowest revision that is kept readable, or `default` if that is lower."""
        return min([default, *(reader.revision for reader in self._open)])

    def close_before(self, revision: int) -> None:
        """End the reads that need a revision before this one."""
        for reader in list(self._open):
            if reader.revision < revision and reader.evictable:
                reader.close()
