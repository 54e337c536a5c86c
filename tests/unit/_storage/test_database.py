"""The SQLite connection's settings, checkpoints and shrinking."""

import itertools
import math
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.samples.storage import IDENTITY, entries, entry, meta, read_all, snapshot
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._storage import Storage, StorageError, open_storage
from vard_http._storage import database as module
from vard_http._storage.database import CHECKPOINT_PAGES
from vard_http.raft.messages import Entry, HardState


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("synchronous", 2),
        ("journal_mode", "wal"),
        ("auto_vacuum", 2),
        ("wal_autocheckpoint", 0),
        ("application_id", int.from_bytes(b"vard", "big")),
    ],
)
def test_settings_are_in_force(storage: Storage, name: str, value: object) -> None:
    assert storage._database.setting(name) == value


def test_opening_fails_if_sqlite_ignores_a_setting(
    storage: Storage, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage.close()
    monkeypatch.setattr(module, "_SETTINGS", [("synchronous", "OFF", 2)])
    with pytest.raises(StorageError, match=r"does not accept synchronous=OFF here \(it stays 0\)"):
        open_storage(tmp_path / "data", IDENTITY)


def test_there_is_no_shared_memory_and_after_close_no_wal(storage: Storage, tmp_path: Path) -> None:
    storage.append([entry(1)], None)
    names = {path.name for path in (tmp_path / "data").iterdir()}
    assert names == {"LOCK", "vard.db", "vard.db-wal"}
    storage.close()
    storage.close()
    assert {path.name for path in (tmp_path / "data").iterdir()} == {"LOCK", "vard.db"}


def vacuum(storage):
    while storage.vacuum(100):
        pass
    storage.checkpoint(truncate=True)


@pytest.mark.parametrize("maintain", [vacuum, Storage.checkpoint, Storage.rewrite, Storage.close])
def test_a_crash_before_any_statement_of_maintenance_loses_nothing(storage, tmp_path, maintain):
    written = [entry(1), entry(2)]
    storage.append(written, None)
    copies = []

    def copy_files(_statement):
        copies.append(shutil.copytree(tmp_path / "data", tmp_path / f"crash{len(copies)}"))

    storage._database._connection.set_trace_callback(copy_files)
    maintain(storage)
    assert copies
    for copy in copies:
        assert list(read_all(copy)[1].entries) == written


def test_the_loss_of_a_wal_that_was_truncated_is_detected(storage, tmp_path):
    storage.checkpoint(truncate=True)
    storage.append([entry(1)], None)
    copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
    (copy / "vard.db-wal").unlink()
    with pytest.raises(StorageError, match="which holds its latest writes, is missing"):
        read_all(copy)


@pytest.mark.parametrize("stale", ["vard.db", "vard.db-wal"])
def test_files_from_both_sides_of_a_checkpoint_are_rejected(storage, tmp_path, stale):
    storage.append([entry(1)], None)
    earlier = shutil.copytree(tmp_path / "data", tmp_path / "earlier")
    storage.checkpoint()
    storage.append([entry(2)], None)
    mixed = shutil.copytree(tmp_path / "data", tmp_path / "mixed")
    shutil.copy(earlier / stale, mixed)
    with pytest.raises(StorageError, match="older or newer"):
        read_all(mixed)


def test_the_wal_of_an_earlier_run_is_dropped_beside_a_complete_file(storage, tmp_path):
    storage.append([entry(1)], None)
    earlier = shutil.copytree(tmp_path / "data", tmp_path / "earlier")
    storage.close()
    with closing(open_storage(tmp_path / "data", IDENTITY)) as reopened:
        reopened.append([entry(2)], None)
    shutil.copy(earlier / "vard.db-wal", tmp_path / "data")
    _, recovered, _ = read_all(tmp_path / "data")
    assert recovered.entries == [entry(1), entry(2)]


@pytest.mark.ci
@pytest.mark.parametrize("shrink", [vacuum, Storage.rewrite])
def test_the_file_shrinks(storage, tmp_path, shrink):
    for index in range(1, 101):
        storage.append([Entry(index, 1, 0, bytes(10**5))], None)
    snapshot(storage, 99, [b"all"])
    while storage.compact(99):
        pass
    before = storage.file_bytes
    shrink(storage)
    assert storage.file_bytes < before / 20
    storage.append([entry(101)], None)
    storage.close()
    _, recovered, chunks = read_all(tmp_path / "data")
    assert (len(recovered.entries), chunks) == (2, [b"all"])


@pytest.mark.ci
@pytest.mark.parametrize(("count", "size"), [(1, 10), (1, 150), (64, 150), (512, 150), (1, 10**6)])
def test_a_checkpoint_is_due_before_the_wal_is_long(
    storage: Storage, count: int, size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "_MAX_SLOW_DISK_FACTOR", 1)  # This machine's disk may be slow.
    storage.checkpoint()
    index = 0
    while not storage.checkpoint_due:
        batch = [Entry(index + n, 1, 0, bytes(size)) for n in range(1, count + 1)]
        index += count
        storage.append(batch, None)
    frames = storage._database.checkpoint()
    largest = count * (size + 20) // 4096
    limit = module.MAX_CHECKPOINT_PAGES if size >= 10**6 else CHECKPOINT_PAGES.stop * 4 // 3
    assert CHECKPOINT_PAGES.start * 2 // 3 < frames < limit + 2 * largest
    assert not storage.checkpoint_due


def test_a_slow_disk_takes_more_large_writes_between_two_checkpoints(
    storage: Storage, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "MAX_CHECKPOINT_PAGES", 100)
    indexes = itertools.count(1)
    writes = []
    for threshold_seconds in (math.inf, 1e-9):
        monkeypatch.setattr(module, "_SLOW_SYNCS_SECONDS", threshold_seconds)
        storage.checkpoint()
        writes.append(0)
        while not storage.checkpoint_due:
            storage.append([Entry(next(indexes), 1, 0, bytes(400_000))], None)
            writes[-1] += 1
    assert writes[0] == 1
    assert 6 <= writes[1] <= 7


@pytest.mark.parametrize("is_slow", [False, True])
def test_a_slow_disk_needs_no_extra_sync_for_the_rows_of_a_large_append(
    storage: Storage, monkeypatch: pytest.MonkeyPatch, is_slow: bool
) -> None:
    monkeypatch.setattr(module, "_SLOW_SYNCS_SECONDS", 1e-9 if is_slow else math.inf)
    storage.checkpoint()
    storage.write_slice()
    revisions = Revisions(storage.revisions)
    for _ in range(20):
        revisions.put(b"key", bytes(1 << 20), 0)
        revisions.commit()
    assert storage.has_backlog != is_slow


def test_the_wal_is_reused_after_a_checkpoint(storage: Storage, tmp_path: Path) -> None:
    sizes = []
    for index in range(1, 200):
        storage.append([entry(index)], None)
        if index % 20 == 0:
            storage.checkpoint()
            sizes.append((tmp_path / "data" / "vard.db-wal").stat().st_size)
    assert max(sizes) < 2 * sizes[0]


def test_a_checkpoint_loses_nothing(storage: Storage, tmp_path: Path) -> None:
    storage.append(entries(1, 9), HardState(1, 1, 3))
    storage.checkpoint()
    storage.append(entries(10, 12), None)
    storage.checkpoint()
    storage.close()
    assert read_all(tmp_path / "data")[1].entries == entries(1, 12)


def test_reading_a_snapshot_does_not_block_a_checkpoint(storage: Storage) -> None:
    storage.append([entry(1)], None)
    snapshot(storage, 1, [b"0", b"1", b"2"])
    chunks = storage.read_snapshot(meta(1))
    assert next(chunks) == b"0"
    storage.append([entry(2)], None)
    storage.checkpoint()
    assert list(chunks) == [b"1", b"2"]
