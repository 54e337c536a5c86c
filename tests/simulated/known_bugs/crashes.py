"""Copies a data directory as a crash would leave it, and reads such copies."""

import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from sqlite3 import Connection

import pytest

from vard_http._backup.archive_content import Content
from vard_http._backup.stopped_member import read_member
from vard_http._statemachine.v2 import Store
from vard_http._storage.database import Database


class Crashes:
    """Copies `directory` after each transaction, and inside each multi-statement transaction."""

    def __init__(self, directory: Path, patch: pytest.MonkeyPatch) -> None:
        self.copies: list[Path] = []
        self._directory = directory
        original = Database.transaction
        write = Database.write

        @contextmanager
        def transaction(database: Database, size: int = 0) -> Iterator[Connection]:
            with original(database, size) as connection:
                yield connection
                self._copy()
            self._copy()

        def one_statement(
            database: Database, sql: str, parameters: Sequence[object], size: int
        ) -> None:
            write(database, sql, parameters, size)
            self._copy()

        patch.setattr(Database, "transaction", transaction)
        patch.setattr(Database, "write", one_statement)

    def _copy(self) -> None:
        copy = self._directory.with_name(f"crash-{len(self.copies)}")
        # Another thread can rename a temporary file between the listing and its copy.
        temporary = shutil.ignore_patterns("*.partial")
        self.copies.append(shutil.copytree(self._directory, copy, ignore=temporary))


def after_restart(directory: Path) -> Content:
    """Returns the state that a member would reach from this directory by applying its log."""
    return read_member(directory)


def values(store: Store, directory: bytes) -> dict[bytes, bytes]:
    """Returns the values of the keys directly below `directory`."""
    parent = store.peek(directory)
    children = getattr(parent, "children", {})
    return {name: node.value for name, node in children.items() if node.value is not None}
