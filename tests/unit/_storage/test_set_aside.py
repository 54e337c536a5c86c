"""Interrupts the move of a database at each of its file operations."""

import errno
import os
from itertools import count

import pytest

from vard_http._storage import StorageError, set_aside
from vard_http._storage.errors import translate

FILES = {"vard.db": "main", "vard.db-shm": "index", "vard.db-wal": "log"}


def fail_at(patch, number):
    calls = count()

    def failing(function):
        def call(*arguments, **options):
            if next(calls) == number:
                raise OSError("interrupted")
            return function(*arguments, **options)

        return call

    for name in ("mkdir", "rename", "unlink", "rmdir", "fsync"):
        patch.setattr(os, name, failing(getattr(os, name)))


def test_an_interrupted_move_is_completed_and_loses_nothing(tmp_path):
    for number in count():
        data = tmp_path / str(number)
        kept = data / set_aside.DIRECTORY
        kept.mkdir(parents=True)
        (kept / "vard.db").write_text("of an earlier repair")
        (data / "backups").mkdir()
        for name, text in FILES.items():
            (data / name).write_text(text)
        try:
            with pytest.MonkeyPatch.context() as patch:
                fail_at(patch, number)
                set_aside.move_database(data)
            break
        except StorageError:
            assert set_aside.has_had_data(data)
        assert (data / "vard.db-wal").exists() or not (data / "vard.db").exists()
        set_aside.move_database(data)
        assert {path.name: path.read_text() for path in kept.iterdir()} == FILES
        assert {path.name for path in data.iterdir()} == {"backups", kept.name}
    assert number > 10


def test_the_advice_for_a_full_disk_names_the_old_files(tmp_path):
    (tmp_path / "vard.db").touch()
    place = set_aside.move_database(tmp_path)
    assert f"delete {place}" in str(translate(OSError(errno.ENOSPC, "full"), tmp_path / "vard.db"))


@pytest.mark.parametrize("name", ["vard.db.bak", "vard.db-old", "vard.db-wal.1", "notes.txt"])
def test_the_files_of_an_operator_stay_where_they_are(tmp_path, name):
    (tmp_path / set_aside.DIRECTORY).mkdir()
    paths = [tmp_path / name, tmp_path / set_aside.DIRECTORY / name]
    for path in paths:
        path.write_text(str(path))
    for _ in range(2):
        (tmp_path / "vard.db").touch()
        set_aside.move_database(tmp_path)
    assert [path.read_text() for path in paths] == list(map(str, paths))
