"""Finds the current v3 store in a file in which versions up to 0.13 have kept several.

Those versions built a leader's snapshot beside the running store, in the same tables. Each store is
a generation, with its own range of IDs and of metadata names. The table `generation` lists them,
and says which is current. While the table is empty, as in a new file, there is only generation 0.
"""

import sqlite3
from typing import Final, NamedTuple

from vard_http._storage.codec import checksum
from vard_http._storage.database import Database
from vard_http._storage.errors import damaged

ROW_NUMBERS: Final = 1 << 48
"""A generation has this many IDs, which last 90 years at 100,000 rows a second."""

_NAME_MARK: Final = "~"
"""Sorts after all of a store's own names, which start with a lowercase letter."""


class Generation(NamedTuple):
    id: int = 0

    @property
    def base(self) -> int:
        """Returns what is added to a row number to get an ID."""
        return self.id * ROW_NUMBERS

    @property
    def end(self) -> int:
        return self.base + ROW_NUMBERS

    @property
    def prefix(self) -> str:
        """Returns what precedes the names of the generation's metadata."""
        return f"{_NAME_MARK}{self.id}/" if self.id else ""

    @property
    def names_end(self) -> str:
        return self.prefix + _NAME_MARK

    @classmethod
    def of_name(cls, name: str) -> Generation:
        return cls(int(name[1 : name.index("/")]) if name.startswith(_NAME_MARK) else 0)


class Generations:
    """Mirrors the table. All generations but the current one are garbage."""

    def __init__(self, database: Database) -> None:
        """Loads the generations, and finds the current one.

        Raises StorageError rather than guess, since a wrong guess would delete the store.
        """
        self._database = database
        rows = database.query("SELECT id, is_current, crc FROM generation")
        if not (rows or self._has_later_generations()):
            rows = [_table_row(Generation(), is_current=True)]
        current = [Generation(id) for id, is_current, _ in rows if is_current]
        if len(current) != 1 or any(checksum(*fields) != crc for *fields, crc in rows):
            raise damaged(database.path, "the record of its current v3 store is missing or altered")
        (self.current,) = current
        self.garbage = sorted(Generation(id) for id, is_current, _ in rows if not is_current)

    def _has_later_generations(self) -> bool:
        sql = "SELECT 1 FROM fact WHERE name >= ? LIMIT 1"
        return bool(self._database.query(sql, (_NAME_MARK,)))

    def remove(self, generation: Generation) -> None:
        """Forgets a generation of `garbage`, all of whose data has been deleted."""
        with self._database.transaction() as connection:
            connection.execute("DELETE FROM generation WHERE id = ?", (generation.id,))
        self.garbage.remove(generation)


def record(connection: sqlite3.Connection, generation: Generation, *, is_current: bool) -> None:
    row = _table_row(generation, is_current=is_current)
    connection.execute("INSERT OR REPLACE INTO generation VALUES (?, ?, ?)", row)


def _table_row(generation: Generation, *, is_current: bool) -> tuple[int, int, int]:
    return generation.id, int(is_current), checksum(generation.id, int(is_current))
