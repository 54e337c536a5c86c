"""The v3 store's Rows protocol in memory, for tests."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec.structs import astuple

from vard_http._statemachine.mvcc.keys.keyvalue import locate_value
from vard_http._statemachine.mvcc.keys.rows import (
    MetadataValue,
    Row,
    Segment,
    StoredRow,
    StoredRows,
)


class MemoryRows:
    """Keeps rows and metadata in dicts. It has all rows cached, and drops them immediately."""

    pending_drops = 0
    dropped_bytes = 0

    def __init__(self) -> None:
        self._rows: dict[int, Row] = {}
        self._metadata: dict[str, MetadataValue] = {}

    def __len__(self) -> int:
        return len(self._rows)

    @property
    def size(self) -> int:
        return sum(len(row.kv) for row in self._rows.values())

    def add(self, rows: Sequence[Row]) -> None:
        for row in rows:
            assert row.number > next(reversed(self._rows), 0)
            self._rows[row.number] = row

    def kv(self, number: int) -> bytes:
        return self._rows[number].kv

    def cached(self, number: int) -> bytes | None:
        return self.kv(number)

    def kvs(self, numbers: Sequence[int]) -> list[bytes]:
        return [self.kv(number) for number in numbers]

    def cache(self, number: int, kv: bytes) -> None:
        assert self.kv(number) == kv

    def row(self, number: int) -> Row:
        return self._rows[number]

    def read(self, number: int) -> Iterator[Row]:
        yield from [row for row in self._rows.values() if row.number >= number]

    def read_stored(self, max_bytes: int) -> Iterator[StoredRows]:
        """Separates the value of every second row, as if the others were not written yet."""
        part = StoredRows([], {})
        for row in self.read(0):
            if part.rows and sum(each.size for each in (*part.rows, row)) > max_bytes:
                yield part
                part = StoredRows([], {})
            stored = StoredRow(*astuple(row))
            offset, start, end = (0, 0, 0) if row.deleted else locate_value(row.kv)
            if row.number % 2 and start < end:
                stored.kv = row.kv[:offset] + row.kv[end:]
                stored.value_id = row.number
                stored.value_offset = offset
                stored.omitted_bytes = end - offset
                part.values[row.number] = row.kv[start:end]
            part.rows.append(stored)
        if part.rows:
            yield part

    def summaries(self, number: int) -> Iterator[Row]:
        return (row for row in list(self._rows.values()) if row.number >= number)

    def segments(self) -> Iterator[Segment]:
        yield Segment.of(self._rows.values())

    def drop(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            del self._rows[number]

    def set_metadata(self, name: str, value: MetadataValue) -> None:
        self._metadata[name] = value

    def metadata(self) -> Mapping[str, bytes]:
        current = {
            name: value() if callable(value) else value for name, value in self._metadata.items()
        }
        return {name: value for name, value in current.items() if value is not None}

    def truncate(self, number: int) -> None:
        self._rows = {key: row for key, row in self._rows.items() if key < number}

    def clear(self) -> None:
        self._rows.clear()
        self._metadata.clear()

    discard = clear

    def flush_excess(self) -> None:
        """Does nothing, because there is no disk to flush to."""


class ColdRows(MemoryRows):
    """Has a row in its cache only after `cache` was called for it."""

    def __init__(self):
        super().__init__()
        self.in_cache = {}

    def cached(self, number):
        return self.in_cache.get(number)

    def cache(self, number, kv):
        self.in_cache[number] = kv
