"""Random histories in which stores are indexed, damaged, restarted and replaced by a leader's.

Whichever way a store was built, it must be the one that applying the log has built.
"""

import gc
import os
import random
import subprocess
import sys
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import chain

import pytest
from msgspec.structs import replace

from tests.harness.in_process.database import use_tiny_slices
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.servers.disks import fill_disk, small_disk
from tests.harness.tiers import first_in_smoke
from tests.unit._storage.full_disk import FillableDisk
from vard_http._protobuf import messages as pb
from vard_http._replica.disk.snapshot_receiver import SnapshotReceiver
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.mvcc import snapshot
from vard_http._statemachine.mvcc.keys.stamps import ABSENT
from vard_http._statemachine.mvcc.log import apply
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._statemachine.v2 import Set
from vard_http._storage import (
    Identity,
    StorageError,
    StorageFull,
    database,
    files,
    generations,
    open_storage,
    stored_index,
)
from vard_http._storage import revisions as stored_revisions
from vard_http._storage.errors import StorageGone
from vard_http._storage.generations import Generation
from vard_http._storage.row_table import RowTable
from vard_http._storage.salvage.remains import open_remains
from vard_http._storage.staging import StagedState
from vard_http.raft import NORMAL, Configuration, HardState, SnapshotMeta
from vard_http.raft.messages import Chunk, Entry

SEEDS = int(os.environ.get("SEEDS", "6"))
MIB = 1 << 20


class Leader:
    sends_stored_rows = False

    def __init__(self):
        self.v3 = V3Applier(MemoryRows())
        self.machine = ServerMachine((self.v3,))
        self.log = []

    def write(self, request):
        self.log.append(encode_command(request, 0, ""))
        catch_up(self.v3, self.log)

    def fill(self, count, size=100):
        for number in range(count):
            self.write(pb.PutRequest(key=b"key-%04d" % number, value=bytes(size)))

    def chunks(self):
        meta = SnapshotMeta(len(self.log), 1, Configuration((1, 2)))
        parts = [
            *self.machine.freeze(),
            *self.machine.freeze_persistent(as_stored=self.sends_stored_rows),
        ]
        return [Chunk(meta, n, data, n == len(parts) - 1) for n, data in enumerate(parts)]


class Follower:
    def __init__(self, directory):
        self.directory = directory
        self.open()

    def open(self):
        self.storage = open_storage(self.directory, Identity(1, 2, "n"), quick=True)
        self.storage.recover()
        self.v3 = V3Applier(self.storage.revisions)
        self.receiver = SnapshotReceiver(self.storage, ServerMachine((self.v3,)), time)

    def close(self):
        self.storage.close()

    def restart(self):
        self.close()
        self.open()

    def sql(self, statement):
        return self.storage._database.query(statement)

    def persist(self, chunks):
        for chunk in chunks:
            while True:
                with suppress(StorageFull):
                    self.receiver.persist(chunk, HardState(1, 0, chunk.meta.index))
                    break

    def install(self, leader):
        self.persist(leader.chunks())
        self.receiver.adopt()

    def settle(self):
        while self.v3.sweep() or self.storage.has_cleanup or self.storage.has_backlog:
            self.storage.clean_up()
        self.storage.write_slice()
        while self.storage.index_due:
            self.storage.build_index_slice()


@pytest.fixture(params=["whole rows", "stored rows"])
def follower(tmp_path, monkeypatch, request):
    monkeypatch.setattr(Leader, "sends_stored_rows", request.param == "stored rows")
    monkeypatch.setattr(stored_index, "SEGMENT_ROWS", 10)
    monkeypatch.setattr(stored_index, "RECENT_ROWS", 0)
    monkeypatch.setattr(stored_revisions, "SLICE_ROWS", 100)
    monkeypatch.setattr(apply, "SNAPSHOT_CHUNK_BYTES", 200)
    monkeypatch.setattr(snapshot, "METADATA_CHUNK_BYTES", 40)
    monkeypatch.setattr(database, "FULL_CHECK_BYTES", 0)
    with closing(Follower(tmp_path / "data")) as member:
        yield member


def catch_up(v3, log):
    while v3.store.applied < len(log):
        v3.apply(v3.store.applied + 1, KIND_V3, log[v3.store.applied])


def random_request(rng, revision):
    key = b"%d" % rng.randrange(25)
    lease = rng.randrange(1, 4)
    put = pb.PutRequest(key, rng.randbytes(rng.choice((0, 5, 50))), rng.choice((0, 0, lease)))
    delete = pb.DeleteRangeRequest(key, rng.choice((b"", key + b"5")))
    both = [pb.RequestOp(request_put=put), pb.RequestOp(request_delete_range=delete)]
    others = [
        delete,
        pb.TxnRequest(success=rng.sample(both, 2)),
        pb.LeaseGrantRequest(TTL=9, ID=lease),
        pb.LeaseRevokeRequest(ID=lease),
        pb.CompactionRequest(max(1, revision - rng.randrange(30))),
    ]
    return put if rng.random() < 0.65 else rng.choice(others)


def visible(v3):
    store = v3.store
    store.revisions.release_compacted(10**9)
    leases = {lease.id: set(lease.keys) for lease in store.leases}
    return "".join(v3.digest()), store.size, store.revisions.count(b"\0", b"\0"), leases


def index_of(v3):
    """Returns the whole index, which is comparable only after a complete sweep."""
    revisions = v3.store.revisions
    items = [
        replace(item, older=[stamp for stamp in item.older_stamps if stamp != ABSENT])
        for item in revisions.index.between(b"", None)
    ]
    return items, sorted((row.revision, row.stamp) for row in revisions.obsolete._readable)


def damage_index(follower, rng):
    table = rng.choice(("index_head", "index_segment"))
    change = rng.choice((f"DELETE FROM {table}", f"UPDATE {table} SET data = x'90'"))
    follower.sql(f"{change} WHERE id % 3 = {rng.randrange(3)}")


@pytest.mark.parametrize("seed", first_in_smoke(range(SEEDS)))
def test_every_way_to_build_a_store_gives_the_same(follower, monkeypatch, seed):
    rng = random.Random(seed)
    use_tiny_slices(monkeypatch, rng)
    leader = Leader()
    for _ in range(25):
        for _ in range(rng.randrange(1, 20)):
            leader.write(random_request(rng, leader.v3.store.revisions.revision))
        disk = FillableDisk(follower.storage, lambda: rng.random() < 0.1)
        if rng.random() < 0.7:
            catch_up(follower.v3, leader.log)
        before = visible(follower.v3)
        chunks = leader.chunks()
        follower.persist(chunks[: rng.choice((0, rng.randrange(len(chunks))))])
        if is_installed := rng.random() < 0.4:
            follower.persist(leader.chunks())
            assert visible(follower.v3) == before, "the old store serves until the switch"
            follower.receiver.adopt()
        for _ in range(rng.randrange(20)):
            storage = follower.storage
            with suppress(StorageFull):
                rng.choice((follower.v3.sweep, storage.clean_up, storage.build_index_slice))()
        disk.is_full = lambda: False
        if rng.random() < 0.2:
            damage_index(follower, rng)
        if rng.random() < 0.5:
            follower.restart()
        if not is_installed:  # Otherwise the log is gone.
            catch_up(follower.v3, leader.log)
        assert visible(follower.v3) == visible(leader.v3)
        if rng.random() < 0.4:
            follower.settle()
            while leader.v3.sweep():
                pass
            assert index_of(follower.v3) == index_of(leader.v3)
    follower.restart()
    follower.settle()
    values = {(row.value_id,) for row in follower.storage.revisions.summaries(0) if row.value_id}
    assert set(follower.sql("SELECT id FROM value")) == values, "no value is leaked"
    assert len(follower.sql("SELECT * FROM fact")) == len(follower.storage.revisions.metadata())


@pytest.fixture
def leader(follower):
    """The follower has installed and indexed this leader's 300 keys."""
    leader = Leader()
    leader.fill(300)
    follower.install(leader)
    follower.settle()
    return leader


@pytest.mark.parametrize("seed", first_in_smoke(range(4)))
def test_a_start_reads_no_row_once_a_damaged_index_is_rebuilt(follower, leader, monkeypatch, seed):
    damage_index(follower, random.Random(seed))
    follower.restart()
    follower.settle()
    read = []
    pages = RowTable.checked_pages

    def scan(table, *numbers):
        read.extend(chain.from_iterable(pages(table, *numbers)))
        return iter(())

    monkeypatch.setattr(RowTable, "scan", scan)
    follower.restart()
    assert (read, index_of(follower.v3)) == ([], index_of(leader.v3))


def test_a_backup_in_progress_outlives_its_store_which_is_then_freed(follower, leader):
    expected = list(follower.v3.freeze())
    in_progress = follower.v3.freeze()
    old = weakref.ref(follower.v3.store.revisions)
    leader.fill(5)
    gc.disable()  # A member's heap is frozen.
    try:
        follower.install(leader)
        follower.settle()
        assert list(in_progress) == expected
        follower.settle()
        assert (old(), follower.storage.has_other_stores) == (None, False)
    finally:
        gc.enable()


def test_erasure_removes_deleted_keys_from_the_index(follower, leader):
    leader.write(pb.DeleteRangeRequest(b"key-0123"))
    leader.fill(1)
    leader.write(pb.CompactionRequest(leader.v3.store.revisions.revision))
    catch_up(follower.v3, leader.log)
    follower.settle()
    number = 0
    while number is not None:
        number = follower.storage.erase_deleted_keys(number)
    follower.storage.rewrite()
    follower.close()
    assert b"key-0123" not in (follower.directory / "vard.db").read_bytes()


def add_generation(follower):
    """Adds what a kill left in version 0.13: some rows of a snapshot, beside the current ones."""
    storage = follower.storage
    table = RowTable(storage._database, storage._values, Generation(1))
    rows = list(storage.revisions.read(0))
    with storage._database.transaction() as connection:
        generations.record(connection, Generation(0), is_current=True)
        generations.record(connection, Generation(1), is_current=False)
        table.insert(connection, rows)
        fact = (Generation(1).prefix + "lease/1", b"9")
        crc = stored_revisions.metadata_checksum(*fact)
        connection.execute("INSERT INTO fact VALUES (?, ?, ?)", (*fact, crc))


def test_the_generation_that_an_earlier_version_has_left_is_deleted(follower, leader):
    rows = follower.sql("SELECT * FROM row_batch")
    add_generation(follower)
    follower.restart()
    assert follower.storage.has_other_stores
    follower.settle()
    assert follower.sql("SELECT * FROM row_batch") == rows
    assert visible(follower.v3) == visible(leader.v3)
    assert not follower.storage.has_other_stores


def test_a_draft_gets_the_unused_space_of_the_database(follower, leader, monkeypatch):
    add_generation(follower)
    follower.restart()
    path = follower.directory / "vard.db"
    size = path.stat().st_size
    flush = StagedState.flush

    def flush_if_there_is_room(staged, received):
        if staged.has_draft and path.stat().st_size > size - 20_000:
            raise StorageFull
        flush(staged, received)

    monkeypatch.setattr(StagedState, "flush", flush_if_there_is_room)
    leader.fill(5)
    for chunk in leader.chunks():
        follower.receiver.persist(chunk, HardState(1, 0, chunk.meta.index))
    follower.receiver.adopt()
    assert visible(follower.v3) == visible(leader.v3)


@pytest.fixture
def cramped(tmp_path):
    """The follower is on a disk that really fills."""
    with small_disk(tmp_path, 100 * MIB), closing(Follower(tmp_path / "data")) as member:
        yield member


def install_with_room(follower, leader, free_bytes):
    """Raises StorageFull where the member would wait for space."""
    fill_disk(follower.directory.parent, free_bytes)
    for chunk in leader.chunks():
        follower.receiver.persist(chunk, HardState(1, 0, chunk.meta.index))
        if follower.storage.checkpoint_due:
            follower.storage.checkpoint()
    follower.receiver.adopt()
    follower.restart()
    assert visible(follower.v3) == visible(leader.v3)


@pytest.mark.ci
def test_v2_data_needs_its_space_only_once(cramped):
    leader = Leader()
    leader.fill(100)
    for number in range(50):  # The snapshot also has each value in an event.
        leader.machine.apply(number + 1, Set(0, b"/1/%d" % number, b"v" * 400_000))
    install_with_room(cramped, leader, 60 * MIB)
    meta = cramped.storage.recover().snapshot
    assert list(cramped.storage.read_snapshot(meta)) == list(leader.machine.freeze())


@pytest.mark.ci
@pytest.mark.parametrize("free_bytes", [MIB // 4, MIB, 5 * MIB])
def test_free_pages_are_returned_even_if_the_wal_cannot_grow(cramped, free_bytes):
    for value_id, size in enumerate((30 * MIB, 10 * MIB), 1):
        cramped.sql(f"INSERT INTO value VALUES ({value_id}, 0, zeroblob({size}))")
    # The pages in use are at the end of the file, so shrinking it has to move them.
    cramped.sql("DELETE FROM value WHERE id = 1")
    cramped.storage.checkpoint(truncate=True)
    leader = Leader()
    leader.fill(100, 100_000)
    install_with_room(cramped, leader, free_bytes)


@pytest.mark.ci
def test_the_checkpoint_before_a_retry_frees_the_replaced_file(cramped):
    leader = Leader()
    for _ in range(2):
        leader.fill(100, 100_000)
        cramped.install(leader)
    cramped.v3.free_replaced()
    fill_disk(cramped.directory.parent, 0)
    entries = [Entry(len(leader.log) + 1, 1, NORMAL, bytes(MIB))]
    with pytest.raises(StorageFull):
        cramped.storage.append(entries, None)
    cramped.storage.checkpoint()
    cramped.storage.append(entries, None)


def test_other_threads_read_the_old_rows_throughout_the_switch(follower, leader):
    old = follower.storage.revisions
    expected = list(old.read(0))
    newer = Leader()  # The same row numbers have other values.
    newer.fill(301, 50)
    is_installed = threading.Event()

    def read():
        while not is_installed.is_set():
            assert list(old.read(0)) == expected
        assert list(old.read(0)) == expected

    with ThreadPoolExecutor() as pool:
        readers = [pool.submit(read) for _ in range(2)]
        try:
            follower.install(newer)
        finally:
            is_installed.set()
    for reader in readers:
        reader.result()


def test_the_new_file_has_the_mode_the_lock_and_the_vote_of_the_old_one(follower, leader):
    path = follower.directory / "vard.db"
    path.chmod(0o640)
    hard_state = HardState(7, 1, len(leader.log))
    follower.storage.append((), hard_state)
    leader.fill(5)
    for chunk in leader.chunks():
        follower.receiver.persist(chunk, None)
    follower.receiver.adopt()
    follower.settle()  # This closes the old file.
    assert {each.stat().st_mode & 0o777 for each in (path, files.wal_path(path))} == {0o640}
    connect = "import sqlite3, sys; sqlite3.connect(sys.argv[1], timeout=0)"
    read = f"{connect}.execute('SELECT * FROM log')"
    other = subprocess.run([sys.executable, "-c", read, path], capture_output=True, text=True)
    assert "database is locked" in other.stderr
    follower.restart()
    assert follower.storage.recover().hard_state == hard_state


def test_a_wal_of_the_old_file_is_not_applied_to_the_new_one(follower, leader):
    wal = follower.directory / "vard.db-wal"
    old = wal.read_bytes()
    leader.fill(5)
    follower.install(leader)
    follower.close()
    wal.write_bytes(old)
    follower.open()
    assert visible(follower.v3) == visible(leader.v3)


def test_a_snapshot_does_not_replace_a_database_that_was_moved_away(follower, leader):
    leader.fill(5)
    *chunks, last = leader.chunks()
    follower.persist(chunks)
    moved = (follower.directory / "vard.db").rename(follower.directory / "moved")
    with pytest.raises(StorageGone):
        follower.receiver.persist(last, None)
    moved.rename(follower.directory / "vard.db")
    follower.persist([last])
    follower.receiver.adopt()
    follower.restart()
    assert visible(follower.v3) == visible(leader.v3)


def test_an_erasure_leaves_the_draft_alone(follower, leader):
    leader.fill(5)
    *chunks, last = leader.chunks()
    follower.persist(chunks)
    with pytest.raises(StorageError, match="receiving a snapshot"):
        follower.storage.rewrite()
    follower.persist([last])
    follower.receiver.adopt()
    follower.storage.rewrite()
    assert visible(follower.v3) == visible(leader.v3)


def test_a_stop_deletes_the_draft(follower, leader):
    leader.fill(5)
    follower.persist(leader.chunks()[:-1])
    assert list(follower.directory.glob("vard.db.new*"))
    follower.close()
    assert not list(follower.directory.glob("vard.db.new*"))


@pytest.mark.parametrize(
    "damage",
    first_in_smoke(["DELETE FROM generation", "UPDATE generation SET is_current = 1 - is_current"]),
)
def test_a_store_is_never_guessed_except_by_salvage(follower, leader, tmp_path, damage):
    expected = visible(leader.v3)
    add_generation(follower)
    follower.sql(damage)
    with pytest.raises(StorageError, match="current v3 store"):
        follower.restart()
    with open_remains(follower.directory, tmp_path, past_damage=False) as remains:
        assert visible(V3Applier(remains.revisions)) == expected


@pytest.mark.parametrize(("source", "target"), [(50, 200), (200, 50), (299, 0), (0, 299)])
def test_a_quick_start_notices_a_misdirected_page_of_rows(follower, source, target):
    leader = Leader()
    leader.fill(300, 900)
    follower.install(leader)
    follower.close()
    path = follower.directory / "vard.db"
    content = path.read_bytes()
    pages = [content[start : start + 4096] for start in range(0, len(content), 4096)]
    source, target = (content.rindex(b"key-%04d" % number) // 4096 for number in (source, target))
    pages[target] = pages[source]
    path.write_bytes(b"".join(pages))
    with pytest.raises(StorageError, match="out of order"):
        follower.open()
