"""Defines Row, the stored form of one change, and the protocol of the rows' storage.

_storage/revisions.py implements the protocol on SQLite. Tests also implement it in memory.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from itertools import compress
from operator import itemgetter
from typing import Protocol, Self

import msgspec

from vard_http._statemachine.mvcc.keys.keyvalue import key_of, parse_index_fields
from vard_http._statemachine.mvcc.keys.stamps import stamp_of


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
    def size(self) -> int:
        """Returns the size of the KeyValue."""
        return len(self.kv)

    @property
    def stamp(self) -> int:
        """Returns the integer by which the key index refers to this row."""
        return stamp_of(self.revision, self.number, len(self.kv), self.deleted)


class StoredRow(msgspec.Struct, array_like=True, omit_defaults=True, gc=False):
    """Holds the fields of a Row, and the reference to its value if that is stored separately.

    In that case `kv` lacks the value field, which belongs at `value_offset` and has
    `omitted_bytes`.
    """

    number: int
    revision: int
    position: int
    deleted: bool
    kv: bytes
    at: int
    by: str
    value_id: int = 0
    value_offset: int = 0
    omitted_bytes: int = 0

    @property
    def size(self) -> int:
        """Returns the size of the whole KeyValue."""
        return len(self.kv) + self.omitted_bytes


class StoredRows(msgspec.Struct, array_like=True, gc=False):
    """Holds consecutive rows as they are stored, and their separate values by `value_id`.

    A leader sends its rows in this form, so that neither side has to join or split them.
    """

    rows: list[StoredRow]
    values: dict[int, bytes]

    def only(self, rows: list[StoredRow]) -> StoredRows:
        """Returns a subset of the rows, without the values of the others."""
        if len(rows) == len(self.rows):
            return self
        ids = [row.value_id for row in rows if row.value_id]
        return StoredRows(rows, {id: self.values[id] for id in ids})


class RowSummary(Protocol):
    """Describes a row without its value, which `kv` may lack. `size` is that of the whole `kv`."""

    @property
    def number(self) -> int: ...
    @property
    def revision(self) -> int: ...
    @property
    def deleted(self) -> bool: ...
    @property
    def kv(self) -> bytes: ...
    @property
    def at(self) -> int: ...
    @property
    def by(self) -> str: ...
    @property
    def size(self) -> int: ...


class Segment(msgspec.Struct, array_like=True, gc=False):
    """What the key index needs of consecutive rows, in columns sorted by key and then by number.

    It is a stored format. `created` is 0 for a deletion.
    """

    keys: Sequence[bytes] = ()
    created: Sequence[int] = ()
    versions: Sequence[int] = ()
    leases: Sequence[int] = ()
    revisions: Sequence[int] = ()
    numbers: Sequence[int] = ()
    sizes: Sequence[int] = ()

    @classmethod
    def of(cls, rows: Iterable[RowSummary]) -> Self:
        entries = [
            (*parse_index_fields(row.kv, row.revision), row.revision, row.number, row.size)
            for row in rows
        ]
        entries.sort(key=itemgetter(0))
        return cls(*zip(*entries, strict=True))

    def without(self, numbers: Container[int]) -> Self:
        if not numbers:
            return self
        is_kept = [number not in numbers for number in self.numbers]
        columns = msgspec.structs.astuple(self)
        return type(self)(*(list(compress(column, is_kept)) for column in columns))


type MetadataValue = bytes | Callable[[], bytes] | None
"""A value, a function that computes it when it is written, or None to delete it."""


class Rows(Protocol):
    """Stores rows, and metadata: small named values such as leases, users and the applied index.

    Row numbers increase, with gaps where rows were dropped. A method that reads rows may wait for
    the disk, except `cached`, but never for a write. Any thread may call it.
    """

    @property
    def pending_drops(self) -> int:
        """Returns the number of dropped rows that have not been deleted from storage yet."""

    @property
    def dropped_bytes(self) -> int:
        """Returns the total size of those rows."""

    def add(self, rows: Sequence[Row]) -> None:
        """Stores rows, whose numbers must be higher than all earlier ones."""

    def add_stored(self, stored: StoredRows) -> None:
        """Works like `add` for a result of another store's `read_stored`, which it takes over.

        The rows cannot be read before they are written, so the store must not be in service yet.
        """

    def cached(self, number: int) -> bytes | None:
        """Returns the encoded KeyValue of a row if it is in memory, or else None."""

    def kv(self, number: int) -> bytes:
        """Returns the encoded KeyValue of a row."""

    def kvs(self, numbers: Sequence[int]) -> list[bytes]:
        """Works like `kv` for many rows, at a fraction of the cost for each.

        It does not cache large values, because a scan would evict all rows that are in regular use.
        """

    def cache(self, number: int, kv: bytes) -> None:
        """Keeps a result of `kvs` in memory for a while."""

    def row(self, number: int) -> Row:
        """Returns a whole row."""

    def read(self, number: int) -> Iterator[Row]:
        """Yields the rows from `number` on, in order, excluding those that are added meanwhile."""

    def read_stored(self, max_bytes: int) -> Iterator[StoredRows]:
        """Works like `read` from the first row, in parts of up to `max_bytes` or of one row."""

    def summaries(self, number: int) -> Iterator[RowSummary]:
        """Works like `read`, but does not read large values."""

    def segments(self) -> Iterator[Segment]:
        """Describes all rows, lowest numbers first. The store calls this when it is loaded."""

    def drop(self, sizes: dict[int, int]) -> None:
        """Drops rows. `sizes` maps the number of each to the size of its KeyValue.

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
        """Deletes all metadata and rows. If the disk is full, it deletes either all or nothing."""

    def discard(self) -> None:
        """Lets the storage delete the rows of a store that was replaced, or never completed."""

    def flush_excess(self) -> None:
        """Writes buffered rows to disk after a bulk load, to limit the memory they take."""
