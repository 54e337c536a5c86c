"""What survives a killed process, a failing disk and a full disk."""

import os
import re
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from tests.harness.samples.storage import IDENTITY, entries, entry, meta, populate, read_all
from tests.unit._storage.full_disk import FillableDisk
from vard_http._storage import Durable, Storage, StorageFailed, StorageFull, open_storage
from vard_http.raft.messages import Entry, HardState

APPEND_FOREVER = """
import sys
from pathlib import Path
from tests.harness.samples.storage import IDENTITY, entries, meta
from vard_http.raft.messages import HardState
from vard_http._storage import open_storage

storage = open_storage(Path(sys.argv[1]), IDENTITY)
index = max([0, *(entry.index for entry in storage.recover().entries)])
while True:
    size = index % 7 + 1
    storage.append(entries(index + 1, index + size), HardState(1, 1, index))
    index += size
    print(index, flush=True)
    if index % 5 == 0:
        storage.checkpoint()
    if index % 11 == 0 and index > storage._snapshot_index:
        writer = storage.begin_snapshot(meta(index))
        writer.write(b"%d" % index)
        writer.write(b"state" * 1000)
        writer.commit()
        storage.release_snapshots()
"""

APPEND_COUNTED = """
import sys
from pathlib import Path
from tests.harness.samples.storage import IDENTITY, entry
from vard_http.raft.messages import HardState
from vard_http._storage import StorageFailed, open_storage

storage = open_storage(Path(sys.argv[1]), IDENTITY)
print("open", file=sys.stderr, flush=True)
index = 1
for attempt in range(1, 11):
    try:
        storage.append([entry(index)], HardState(1, 1, index))
        index += 1
    except StorageFailed as error:
        print(f"failed {attempt}: {error}")
print("appended", file=sys.stderr, flush=True)
try:
    storage.close()
except StorageFailed as error:
    print(f"failed close: {error}")
"""

needs_strace = pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")


@pytest.mark.ci
def test_every_acknowledged_append_survives_a_kill(tmp_path: Path) -> None:
    for cycle in range(12):
        command = [sys.executable, "-c", APPEND_FOREVER, str(tmp_path)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as child:
            assert child.stdout is not None
            lines = [child.stdout.readline() for _ in range(1 + cycle * 7)]
            child.kill()
            lines += child.stdout.readlines()
        reported = int([line for line in lines if line.endswith("\n")][-1])
        _, recovered, chunks = read_all(tmp_path) if cycle % 2 else read_all(copy(tmp_path, cycle))
        assert recovered.entries == entries(1, recovered.entries[-1].index)
        assert recovered.entries[-1].index >= reported
        if recovered.snapshot is not None:
            assert chunks == [b"%d" % recovered.snapshot.index, b"state" * 1000]


def copy(data_dir: Path, number: int) -> Path:
    """Copies a data directory, so that reading it leaves the crashed files to the next process."""
    return shutil.copytree(data_dir, data_dir.with_name(f"{data_dir.name}-{number}"))


class Traced(NamedTuple):
    """Holds a traced run's error lines, and its sync calls while opening and while appending."""

    failures: list[str]
    syncs_to_open: list[str]
    syncs_to_append: list[str]


def run_traced(data_dir: Path, *options: str) -> Traced:
    """Runs APPEND_COUNTED under strace. Its writes to stderr separate the phases in the trace."""
    log = data_dir.with_name("trace")
    trace = ["strace", "-f", "-o", str(log), "-e", "trace=fdatasync,fsync,write", *options]
    command = [*trace, sys.executable, "-c", APPEND_COUNTED, str(data_dir)]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if "ptrace" in result.stderr:
        pytest.skip(result.stderr)
    opening, _, rest = log.read_text().partition('write(2, "open')
    appending, marker, _ = rest.partition('write(2, "appended')
    assert marker, result.stderr
    syncs = re.compile(r"fdatasync\(.*|fsync\(.*")
    return Traced(result.stdout.splitlines(), syncs.findall(opening), syncs.findall(appending))


@pytest.mark.ci
@needs_strace
def test_each_append_is_synced(tmp_path: Path) -> None:
    traced = run_traced(tmp_path / "data")
    assert traced.failures == []
    assert len(traced.syncs_to_append) == 10


@pytest.mark.ci
@needs_strace
def test_a_failed_sync_is_final(tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    open_storage(data_dir, IDENTITY).close()
    rehearsal = run_traced(copy(data_dir, 1))
    # SQLite uses fdatasync or fsync, depending on how it was built.
    sync = rehearsal.syncs_to_append[0].partition("(")[0]
    number = sum(call.startswith(sync) for call in rehearsal.syncs_to_open) + 5
    traced = run_traced(data_dir, "-e", f"inject={sync}:error=EIO:when={number}")
    assert [line.split(":")[0] for line in traced.failures] == [f"failed {n}" for n in range(5, 11)]
    assert all("disk I/O error" in line and "check the disk" in line for line in traced.failures)
    assert len(traced.syncs_to_append) == 5, "nothing is synced after the failure"
    recovered = read_all(data_dir)[1].entries
    assert recovered in (entries(1, 4), entries(1, 5)), "the failed write may have survived"


def test_a_write_that_fails_for_another_reason_is_final(storage: Storage, tmp_path: Path) -> None:
    populate(storage)
    before = storage.recover()
    storage._database.query("PRAGMA query_only=ON")
    with pytest.raises(StorageFailed, match="readonly"):
        storage.append([Entry(61, 3, 0, b"")], None)
    storage._database.query("PRAGMA query_only=OFF")
    with pytest.raises(StorageFailed, match="readonly"):
        storage.append([Entry(61, 3, 0, b"")], None)
    storage.close()
    assert read_all(tmp_path / "data")[1] == before


def test_a_write_on_a_full_disk_can_be_retried(storage: Storage, tmp_path: Path) -> None:
    populate(storage)
    before = storage.recover()
    large = Entry(61, 3, 0, bytes(1_000_000))
    storage._database.query(f"PRAGMA max_page_count={storage._database.setting('page_count')}")
    with pytest.raises(StorageFull, match=r"disk is full; free some space"):
        storage.receive_chunk(meta(99), 0, large.data)
    with pytest.raises(StorageFull, match="disk is full"):
        storage.append([large], HardState(4, 0, 60))
    assert storage.recover() == before
    storage._database.query("PRAGMA max_page_count=1000000")
    storage.append([large], None)
    storage.close()
    assert read_all(tmp_path / "data")[1].entries == [*before.entries, large]


def test_a_close_on_a_full_disk_leaves_a_file_that_opens(storage: Storage, tmp_path: Path) -> None:
    populate(storage)
    before = storage.recover()
    FillableDisk(storage, lambda: True)
    with pytest.raises(StorageFull):
        storage.checkpoint()
    storage.close()
    assert read_all(tmp_path / "data")[1] == before


@pytest.mark.parametrize("commits_left", [0, 1, 2, 3, 100])
def test_sqlite_may_merge_the_files_of_a_member_that_was_killed_on_a_full_disk(
    storage: Storage, tmp_path: Path, commits_left: int
) -> None:
    """Any SQLite client merges the WAL on close, for example one that reads the key history."""
    populate(storage)
    before = storage.recover()
    disk = FillableDisk(storage, lambda: True)
    disk.can_merge = False
    with pytest.raises(StorageFull):
        storage.append([entry(61, 3)], None)
    commits = count()
    disk.is_full = lambda: next(commits) >= commits_left
    for _ in range(3):
        with pytest.raises(StorageFull):
            storage.checkpoint()
    assert merged_by_sqlite(tmp_path).entries == before.entries


def test_sqlite_may_finish_a_checkpoint_that_has_hit_the_full_disk(
    storage: Storage, tmp_path: Path
) -> None:
    populate(storage)
    before = storage.recover()
    FillableDisk(storage).can_merge = False
    with pytest.raises(StorageFull):
        storage.checkpoint()
    assert merged_by_sqlite(tmp_path).entries == before.entries


def merged_by_sqlite(tmp_path: Path) -> Durable:
    """Returns the content of a copy of the open directory after another program has read it."""
    copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
    with closing(sqlite3.connect(copy / "vard.db")) as connection:
        connection.execute("SELECT count(*) FROM history").fetchall()
    assert not (copy / "vard.db-wal").exists()
    return read_all(copy)[1]


def test_the_size_is_known_while_a_defragmentation_removes_the_write_ahead_log(
    storage: Storage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage.close()
    # Status and /metrics read the size from another thread, so the WAL can vanish after a check.
    monkeypatch.setattr(Path, "exists", lambda _: True)
    assert storage.file_bytes == (tmp_path / "data" / "vard.db").stat().st_size


def test_a_defragmentation_without_enough_space_changes_nothing(
    storage: Storage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    populate(storage)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=100))
    with pytest.raises(StorageFull, match=r"it needs \d+ bytes, and 100 are free"):
        storage.rewrite()
    storage.append([entry(61, 3)], None)
    assert not (tmp_path / "data" / "vard.db.new").exists()


@pytest.mark.parametrize("renamed", [False, True])
def test_a_crash_during_a_defragmentation_leaves_the_old_file_or_the_new(
    storage: Storage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renamed: bool
) -> None:
    populate(storage)
    before = storage.recover()
    rename = os.rename

    def crash(source: Path, target: Path) -> None:
        if renamed:
            rename(source, target)
        raise OSError("the power is cut")

    monkeypatch.setattr(os, "rename", crash)
    with pytest.raises(StorageFailed):
        storage.rewrite()
    storage.close()
    assert read_all(tmp_path / "data")[1] == before
    assert {path.name for path in (tmp_path / "data").iterdir()} == {"LOCK", "vard.db"}
    assert (tmp_path / "data" / "vard.db").stat().st_mode & 0o777 == 0o600
