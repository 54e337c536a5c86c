"""This module implements the v3 store's Rows protocol in memory, for tests."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence

from vard_http.v3.mvcc.rows import MetadataValue, Row


class MemoryRows:
    """Keeps rows and metadata in dicts. It is never busy, and it drops rows immediately."""

    pending_drops = 0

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

    def row(self, number: int) -> Row:
        return self._rows[number]

    def first_of(self, revision: int) -> int:
        rows = list(self._rows.values())
        at = bisect_left(rows, revision, key=lambda row: row.revision)
        return rows[at].number if at < len(rows) else max(self._rows, default=0) + 1

    def read(self, number: int) -> Iterator[Row]:
        yield from [row for row in self._rows.values() if row.number >= number]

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

    def flush_excess(self) -> None:
        """Does nothing, because there is no disk to flush to."""
