"""Self-repair gives data up if an error is damage, so no text may decide that."""

import sqlite3
from pathlib import Path

import pytest

from vard_http._storage import StorageError, StorageFailed, open_storage
from vard_http._storage.errors import as_fatal, is_damage, translate

DAMAGE = ["CORRUPT", "CORRUPT_INDEX", "NOTADB", "CONSTRAINT"]
NO_DAMAGE = ["FULL", "IOERR", "IOERR_FSYNC", "BUSY", "LOCKED", "CANTOPEN", "READONLY", "PERM"]


@pytest.mark.parametrize("code", DAMAGE + NO_DAMAGE)
def test_only_the_code_decides_and_a_fatal_error_keeps_the_result(code):
    error = sqlite3.DatabaseError("it is damaged: or not")
    error.sqlite_errorcode = getattr(sqlite3, f"SQLITE_{code}")
    translated = translate(error, Path("vard.db"))
    assert isinstance(as_fatal(translated), StorageFailed)
    assert is_damage(translated) == is_damage(as_fatal(translated)) == (code in DAMAGE)


def test_the_name_of_a_directory_is_no_damage(tmp_path):
    with pytest.raises(StorageError) as raised:
        open_storage(tmp_path / "the old disk is damaged: use this", None)
    assert not is_damage(raised.value)
