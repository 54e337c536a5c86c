"""This module defines Row, the stored form of one change, and the protocol of the rows' storage.

storage/revisions.py implements the protocol on SQLite. Tests also implement it in memory.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Protocol

import msgspec

from vard_http.v3.mvcc.keyvalue import key_of
from vard_http.v3.mvcc.stamps import stamp_of


class Row(msgspec.Struct, frozen=True, gc=False):
    """Records one change of one key. `kv` is the encoded KeyValue; a deletion has only the key.

    `number` counts all rows, and `position` counts the rows of one revision from 0. `at` is the
    time of the request in nanoseconds since 1970. `by` is the client, or empty if the leader made
    the change.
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
        """Returns the key that was changed."""
        return key_of(self.kv)

    @property
    def stamp(self) -> int:
        """Returns the integer by which the key index refers to this row."""
        return stamp_of(self.revision, self.number, len(self.kv), self.deleted)


class Busy(Exception):
    """The storage thread is using the database. The read can be retried after the Ready cycle."""


MetadataValue = bytes | Callable[[], bytes] | None
"""This is a value, a function that computes it when it is written, or None to delete it."""


class Rows(Protocol):
    """Stores rows, and metadata: small named values such as leases, users and the applied index.

    Row numbers increase, with gaps where rows were dropped. Any method that reads a row may raise
    Busy, but never while a command is being applied.
    """

    @property
    def size(self) -> int:
        """Returns the total size of all rows in bytes."""

    @property
    def pending_drops(self) -> int:
        """Returns the number of dropped rows that have not been deleted from storage yet."""

    def add(self, rows: Sequence[Row]) -> None:
        """Stores rows, whose numbers must be higher than all earlier ones."""

    def kv(self, number: int) -> bytes:
        """Returns the encoded KeyValue of a row."""

    def row(self, number: int) -> Row:
        """Returns a whole row."""

    def first_of(self, revision: int) -> int:
        """Returns the number from which all rows are of `revision` or later."""

    def read(self, number: int) -> Iterator[Row]:
        """Yields the rows from `number` on, in order, excluding those that are added meanwhile."""

    def drop(self, freed: Mapping[int, Row]) -> None:
        """Drops rows. `freed` maps each row's number to the row that superseded it.

        The rows are deleted in the given order. A deletion must outlast the older rows of its key,
        or the key would reappear after a restart.
        """

    def set_metadata(self, name: str, value: MetadataValue) -> None:
        """Stores a metadata value, or deletes it if `value` is None."""

    def metadata(self) -> Mapping[str, bytes]:
        """Returns all metadata. The store calls this when it is loaded."""

    def truncate(self, number: int) -> None:
        """Deletes the rows from `number` on, which are left over from an interrupted write."""

    def clear(self) -> None:
        """Deletes all rows and metadata atomically."""

    def flush_excess(self) -> None:
        """Writes buffered rows to disk after a bulk load, to limit the memory they take."""
