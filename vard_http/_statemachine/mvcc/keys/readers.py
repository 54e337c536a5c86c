"""Tracks long reads, so that compaction does not drop the rows that they still need.

Such a read runs in slices: short steps, between which the event loop runs and writes are applied.
The module also limits the total memory that these reads hold.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import ClassVar, Final
from weakref import WeakSet

from vard_http._statemachine.mvcc.errors import REVISION_GONE, TOO_MANY_REQUESTS

MAX_MEMORY_BYTES: Final = 256 << 20
"""While the other readers hold more than this, a reader that needs much memory is rejected."""

GUARANTEED_MEMORY_BYTES: Final = 1 << 20
"""A reader may always hold this much."""

_RESERVED_DIVISOR: Final = 8
"""However much one client holds, this fraction of the limit remains for the others."""


class Pause:
    """A long read yields a Pause to let other work run. The plain one is `Pause.SLICE`."""

    __slots__ = ()

    SLICE: ClassVar[Pause]


Pause.SLICE = Pause()


class Fetch(Pause):
    """A read yields this pause if it needs rows from the disk: `size` bytes, by their `numbers`.

    Its scheduler reads them in another thread and sets `kvs`. If that is still None afterwards,
    the read fetches the rows itself, and so gets the error if there is one.
    """

    __slots__ = ("kvs", "numbers", "size")

    def __init__(self, numbers: Sequence[int], size: int) -> None:
        self.numbers = numbers
        self.size = size
        self.kvs: list[bytes] | None = None


class Offload[T](Pause):
    """Works like Fetch for any `read` of rows, which must not use the key index."""

    __slots__ = ("_read", "_results")

    def __init__(self, read: Callable[[], T]) -> None:
        self._read = read
        self._results: list[T] = []

    def run(self) -> None:
        self._results.append(self._read())

    def take(self) -> T:
        """Returns the result. If the other thread has failed or never ran, it reads here."""
        return self._results.pop() if self._results else self._read()


class Reader:
    """Keeps `revision` and all later revisions readable until it is closed."""

    def __init__(
        self,
        revision: int,
        open_readers: WeakSet[Reader],
        max_bytes: int,
        readers: Readers | None = None,
    ) -> None:
        self._readers = readers
        self.client = ""
        """The address for which it reads, if any."""
        self._max_bytes = max_bytes
        self.revision = revision
        self.memory_bytes = 0
        self.evictable = True
        """False if the owner limits its own duration and detects a replaced store."""
        self._open_readers = open_readers
        self.is_open = True
        open_readers.add(self)

    def check(self) -> None:
        """Raises StatusError if the reader was closed during a pause, as its rows may be gone."""
        if not self.is_open:
            raise REVISION_GONE.error()

    def reserve(self, size: int, stored_bytes: int) -> None:
        """Accounts for `size` more bytes of memory. Raises StatusError beyond the limits.

        A lone reader may hold as much as the whole store, which a sort by value needs.
        """
        self.memory_bytes += size
        if self.memory_bytes <= GUARANTEED_MEMORY_BYTES:
            return
        others = sum(reader.memory_bytes for reader in self._open_readers) - self.memory_bytes
        is_full = others > self._max_bytes
        if is_full and self._readers is not None:
            is_full = self._readers.rejects(self.client, self)
        if is_full or self.memory_bytes > self._max_bytes + stored_bytes:
            raise TOO_MANY_REQUESTS.error()

    def close(self) -> None:
        """Allows the reader's rows to be dropped."""
        self.is_open = False
        self._open_readers.discard(self)


class Readers:
    """Tracks the open readers of a store. A reader that is garbage collected counts as closed."""

    def __init__(self) -> None:
        self._open: WeakSet[Reader] = WeakSet()
        self.max_memory_bytes = MAX_MEMORY_BYTES
        """The v3 API sets this to --max-read-memory-bytes."""
        self.has_shares = False
        self.on_share_reached: Callable[[str], object] = lambda _client: None

    def open(self, revision: int) -> Reader:
        """Opens a reader at `revision`, which must still be readable."""
        return Reader(revision, self._open, self.max_memory_bytes, self)

    @property
    def is_full(self) -> bool:
        """Returns whether a request whose response needs much memory has to be rejected."""
        return sum(reader.memory_bytes for reader in self._open) > self.max_memory_bytes

    def rejects(self, client: str, asking: Reader | None = None) -> bool:
        """Works like `is_full`, but not if one other client is the cause. `asking` is left out."""
        held: Counter[str] = Counter()
        for reader in self._open:
            if reader is not asking:
                held[reader.client] += reader.memory_bytes
        if held.total() <= self.max_memory_bytes:
            return False
        ((heaviest, size),) = held.most_common(1)
        if heaviest and size > self.max_memory_bytes // 2:
            self.on_share_reached(heaviest)
        reserved = self.max_memory_bytes // _RESERVED_DIVISOR
        return not self.has_shares or client == heaviest or held.total() - size > reserved

    def configure_like(self, other: Readers) -> None:
        self.max_memory_bytes = other.max_memory_bytes
        self.has_shares = other.has_shares
        self.on_share_reached = other.on_share_reached

    def oldest(self, default: int) -> int:
        """Returns the lowest revision of an open reader, or `default` if that is lower."""
        return min([default, *(reader.revision for reader in self._open)])

    def close_before(self, revision: int) -> None:
        """Closes the evictable readers that need a revision before this one."""
        for reader in list(self._open):
            if reader.revision < revision and reader.evictable:
                reader.close()
