"""A change of a key as it is kept, and what keeps it: on disk or in memory."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Protocol

import msgspec

from vard_http.v3.mvcc.keyvalue import key_of
from vard_http.v3.mvcc.stamps import stamp_of


class Row(msgspec.Struct, frozen=True, gc=False):
    """One change: `kv` is the encoded KeyValue, of which a deletion has the key only.

    `position` counts the changes of a revision from 0 on. `at` is when the change was asked for, in
    nanoseconds since 1970, `by` who asked: an address, or empty if the leader did.
    """

    number: int
    revision: int
    position: int
    deleted: bool
    kv: bytes
    at: int = 0
    by: str = ""

    @property
    def key(self) -> bytes:
        """The key that was changed."""
        return key_of(self.kv)

    @property
    def stamp(self) -> int:
        """The row in the index."""
        return stamp_of(self.revision, self.number, len(self.kv), self.deleted)


class Busy(Exception):
    """A row cannot be read while the disk is being written: ask again after the turn."""


MetadataValue = bytes | Callable[[], bytes] | None
"""A value, or what tells it when it is written."""


class Rows(Protocol):
    """Where rows are kept, and facts, which are small values with names.

    Numbers rise; those of rows that were dropped are missing. Any method that reads a row may raise
    Busy, but never while a command is applied.
    """

    @property
    def size(self) -> int:
        """Bytes of all rows."""

    @property
    def pending_drops(self) -> int:
        """How many rows were dropped and are still stored."""

    def add(self, rows: Sequence[Row]) -> None:
        """Keep rows, whose numbers are higher than all before."""

    def kv(self, number: int) -> bytes:
        """The encoded KeyValue of a row."""

    def row(self, number: int) -> Row:
        """All of a row."""

    def first_of(self, revision: int) -> int:
        """From which number on the rows are of `revision` or later."""

    def read(self, number: int) -> Iterator[Row]:
        """The rows from `number` on, in order, without those that are added meanwhile."""

    def drop(self, freed: Mapping[int, Row]) -> None:
        """Forget rows, by their numbers, each with the row of its key that has made it needless.

        They are deleted in this order: a deletion must outlast the older rows of its key, or the
        key would be back after a restart.
        """

    def set_metadata(self, name: str, value: MetadataValue) -> None:
        """Keep a fact; None: forget it."""

    def metadata(self) -> Mapping[str, bytes]:
        """All of them, as they were at the start."""

    def truncate(self, number: int) -> None:
        """Forget the rows from `number` on, which were kept of a write that did not end."""

    def clear(self) -> None:
        """Forget all rows and facts at once."""

    def flush_excess(self) -> None:
        """Have less wait in memory, where much was added at once."""
