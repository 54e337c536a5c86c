"""An open database notices what other programs do to its files, and nothing else."""

import errno
import itertools
import os
import shutil
from contextlib import closing
from unittest import mock

import pytest

from vard_http._storage import database as module
from vard_http._storage import drafts
from vard_http._storage.database import MAX_CHECKPOINT_PAGES, WAL_LIMIT_BYTES, Database
from vard_http._storage.errors import StorageCorrupt, StorageGone

COUNT = "SELECT count(*) FROM value"


@pytest.fixture
def database(tmp_path, monkeypatch):
    """Has one row, and is opened through a symbolic link."""
    # `vacuum` counts its pages. With a low random threshold, that would look like a suspicion.
    monkeypatch.setattr(module, "CHECKPOINT_PAGES", [MAX_CHECKPOINT_PAGES])
    (tmp_path / "volume").mkdir()
    (tmp_path / "data").symlink_to("volume")
    path = tmp_path / "data" / "vard.db"
    drafts.create(path, None, ())
    with closing(Database(path, None)) as opened:
        write(opened)
        yield opened


def write(database, size=10):
    """Does not report the size, so that only a suspicion makes a checkpoint due."""
    database.write("INSERT INTO value VALUES (NULL, 0, zeroblob(?))", (size,), 0)


def is_suspicious(database):
    database.inspect_files()
    return database.checkpoint_due


def replace(path):
    shutil.copy(path, path.with_name("copy")).rename(path)


@pytest.mark.ci
def test_no_sequence_of_its_own_operations_is_suspicious(database):
    def grow_and_shrink(database):
        write(database, WAL_LIMIT_BYTES + 1)
        database.write("DELETE FROM value", (), 0)
        database.vacuum(100)

    steps = (write, Database.checkpoint, Database.truncate_wal, Database.rewrite)
    for step in itertools.chain(*itertools.product((*steps, grow_and_shrink), steps)):
        step(database)
        assert not is_suspicious(database)


def test_harmless_changes_are_not_suspicious(database, tmp_path):
    for path in list(database.path.parent.iterdir()):
        path.touch()
        path.chmod(0o640)
        os.link(path, tmp_path / path.name)
    assert not is_suspicious(database)


@pytest.mark.parametrize("call", ["stat", "fstat"])
@pytest.mark.parametrize("code", [errno.EIO, errno.EACCES, errno.ESTALE, errno.ETIMEDOUT])
def test_a_failed_stat_is_no_proof(database, call, code):
    with mock.patch.object(os, call, side_effect=OSError(code, "failed")):
        suspicious = is_suspicious(database)
    assert not suspicious


@pytest.mark.parametrize("slip", [os.unlink, replace])
def test_a_lost_main_file_can_still_be_read(database, slip):
    slip(database.path)
    write(database)
    assert is_suspicious(database)
    with pytest.raises(StorageGone):
        database.checkpoint()
    assert database.read(COUNT) == [(2,)]


@pytest.mark.parametrize("slip", [os.unlink, replace])
def test_a_lost_wal_is_merged_and_created_again(database, slip, tmp_path):
    slip(database.path.with_name("vard.db-wal"))
    write(database)
    assert is_suspicious(database)
    database.checkpoint()
    write(database)
    assert not is_suspicious(database)
    killed = shutil.copytree(database.path.parent, tmp_path / "killed")
    with closing(Database(killed / "vard.db", None)) as reopened:
        assert reopened.read(COUNT) == [(3,)]


@pytest.mark.parametrize("name", ["vard.db", "vard.db-wal"])
def test_an_earlier_copy_written_over_a_file_is_damage(database, name):
    path = database.path.with_name(name)
    earlier = path.read_bytes()
    write(database, 100_000)
    database.checkpoint()
    path.write_bytes(earlier)
    assert is_suspicious(database)
    with pytest.raises(StorageCorrupt, match="overwritten"):
        database.checkpoint()
