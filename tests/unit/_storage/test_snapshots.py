"""Tests that create, read, receive, install and release Raft snapshots."""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from tests.harness.samples.storage import IDENTITY, entries, entry, meta, read_all, snapshot
from tests.harness.tiers import first_in_smoke
from vard_http._storage import Durable, SnapshotWriter, Storage, open_storage
from vard_http.raft.messages import Entry, HardState, SnapshotMeta

CHUNKS = [b"one", b"two" * 9999, b""]
LARGE_CHUNK = bytes(512 << 10)
"""A chunk of this size is stored at once."""


@pytest.fixture
def filled(storage: Storage) -> Storage:
    """Returns a storage with the committed entries 1 to 20, in batches of five."""
    for first in range(1, 21, 5):
        storage.append(entries(first, first + 4), HardState(1, 1, first + 4))
    return storage


def receive(storage: Storage, index: int, term: int = 1) -> None:
    for number, chunk in enumerate(CHUNKS):
        storage.receive_chunk(meta(index, term), number, chunk)


def release_all(storage: Storage, *keep: int) -> None:
    while storage.release_snapshots(keep, limit=1):
        pass


def rows(storage: Storage) -> tuple[int, int]:
    """Returns the number of snapshots and the number of chunks in the file."""
    query = storage._database.query
    snapshots = query("SELECT count(*) FROM snapshot")[0][0]
    return snapshots, query("SELECT count(*) FROM snapshot_chunk")[0][0]


def test_a_snapshot_survives_a_restart(filled: Storage, tmp_path: Path) -> None:
    snapshot(filled, 15, CHUNKS)
    filled.close()
    _, recovered, chunks = read_all(tmp_path / "data")
    assert recovered == Durable(HardState(1, 1, 20), meta(15), entries(1, 20))
    assert chunks == CHUNKS


def test_a_snapshot_may_be_empty(filled: Storage, tmp_path: Path) -> None:
    snapshot(filled, 15, [])
    filled.close()
    assert read_all(tmp_path / "data")[1:] == (
        Durable(HardState(1, 1, 20), meta(15), entries(1, 20)),
        [],
    )


def test_an_unfinished_snapshot_is_invisible(filled: Storage) -> None:
    writer = filled.begin_snapshot(meta(15))
    for chunk in CHUNKS:
        writer.write(chunk)
    assert filled.recover().snapshot is None
    assert filled.snapshot_chunk(15, 0) is None
    assert filled.snapshot_chunk_count(15) is None


def test_an_unfinished_snapshot_is_discarded_at_the_next_open(
    filled: Storage, tmp_path: Path
) -> None:
    snapshot(filled, 10, [b"whole"])
    filled.begin_snapshot(meta(15)).write(LARGE_CHUNK)
    filled.receive_chunk(meta(30), 0, b"half")
    filled.close()
    reopened = open_storage(tmp_path / "data", IDENTITY)
    assert reopened.recover().snapshot == meta(10)
    assert rows(reopened) == (3, 3)
    with pytest.raises(ValueError, match="does not follow"):
        reopened.receive_chunk(meta(30), 1, b"other half")
    release_all(reopened)
    assert rows(reopened) == (1, 1)
    assert list(reopened.read_snapshot(meta(10))) == [b"whole"]
    reopened.close()


def test_an_aborted_snapshot_is_released(filled: Storage) -> None:
    writer = filled.begin_snapshot(meta(15))
    writer.write(LARGE_CHUNK)
    release_all(filled)
    assert rows(filled) == (1, 1)
    writer.abort()
    release_all(filled)
    assert rows(filled) == (0, 0)


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_small_chunks_share_transactions_and_keep_their_order(filled: Storage, seed: int) -> None:
    rng = Random(seed)
    sizes = rng.choices((0, 10, 5000, len(LARGE_CHUNK)), k=rng.randrange(12))
    chunks = [rng.randbytes(size) for size in sizes]
    statements: list[str] = []
    filled._database._connection.set_trace_callback(statements.append)
    snapshot(filled, 10, chunks)
    assert statements.count("COMMIT") <= 1 + sum(sizes) // len(LARGE_CHUNK)
    assert list(filled.read_snapshot(meta(10))) == chunks


@pytest.mark.parametrize("end", [SnapshotWriter.commit, SnapshotWriter.abort])
def test_a_writer_cannot_be_used_after_commit_or_abort(
    filled: Storage, end: Callable[[SnapshotWriter], None]
) -> None:
    writer = filled.begin_snapshot(meta(15))
    writer.write(b"state")
    end(writer)
    with pytest.raises(ValueError, match="finished or abandoned"):
        writer.write(b"more")
    with pytest.raises(ValueError, match="finished or abandoned"):
        writer.commit()


@pytest.mark.parametrize("index", [10, 9, 21])
def test_a_snapshot_lies_between_the_last_one_and_the_end_of_the_log(
    filled: Storage, index: int
) -> None:
    snapshot(filled, 10, [b"state"])
    with pytest.raises(ValueError, match="no snapshot at"):
        filled.begin_snapshot(meta(index))


def test_a_snapshot_being_sent_outlives_a_newer_one(filled: Storage) -> None:
    snapshot(filled, 10, [b"old 0", b"old 1"])
    assert filled.snapshot_chunk(10, 0) == b"old 0"
    snapshot(filled, 15, [b"new"])
    release_all(filled, 10)
    assert filled.snapshot_chunk(10, 1) == b"old 1"
    assert filled.snapshot_chunk_count(10) == 2
    assert filled.snapshot_chunk(10, 2) is None
    release_all(filled)
    assert filled.snapshot_chunk(10, 1) is None
    assert filled.snapshot_chunk(15, 0) == b"new"
    assert rows(filled) == (1, 1)


def test_snapshots_are_released_in_slices(filled: Storage) -> None:
    snapshot(filled, 10, [b"chunk"] * 5)
    snapshot(filled, 15, [b"new"])
    left = []
    while filled.release_snapshots(limit=2):
        left.append(rows(filled)[1])
    assert left == [4, 2]
    assert rows(filled) == (1, 1)


def test_only_the_newest_snapshot_counts_after_a_restart(filled: Storage, tmp_path: Path) -> None:
    snapshot(filled, 10, [b"old"])
    snapshot(filled, 15, [b"new"])
    filled.close()
    _, recovered, chunks = read_all(tmp_path / "data")
    assert (recovered.snapshot, chunks) == (meta(15), [b"new"])


def test_a_snapshot_made_after_a_restart_leaves_the_former_one(
    filled: Storage, tmp_path: Path
) -> None:
    snapshot(filled, 10, [b"old 0", b"old 1"])
    filled.close()
    reopened = open_storage(tmp_path / "data", IDENTITY)
    writer = reopened.begin_snapshot(meta(15))
    writer.write(b"new")
    assert list(reopened.read_snapshot(meta(10))) == [b"old 0", b"old 1"]
    writer.commit()
    assert reopened.snapshot_chunk(10, 1) == b"old 1"
    reopened.close()
    assert read_all(tmp_path / "data")[2] == [b"new"]


def test_a_missing_snapshot_cannot_be_read(filled: Storage) -> None:
    snapshot(filled, 10, [b"state"])
    for other in (meta(11), meta(10, term=2)):
        with pytest.raises(ValueError, match="there is no snapshot"):
            list(filled.read_snapshot(other))


def test_an_installed_snapshot_replaces_a_log_that_lacks_its_end(
    filled: Storage, tmp_path: Path
) -> None:
    receive(filled, 30, term=2)
    filled.install_snapshot(meta(30, 2), HardState(2, 0, 30))
    assert filled.recover() == Durable(HardState(2, 0, 30), meta(30, 2), [])
    filled.append([entry(31, 2)], None)
    filled.close()
    _, recovered, chunks = read_all(tmp_path / "data")
    assert recovered == Durable(HardState(2, 0, 30), meta(30, 2), [entry(31, 2)])
    assert chunks == CHUNKS


@pytest.mark.parametrize(
    ("index", "term", "remaining"),
    [(23, 1, entries(21, 25)), (25, 1, []), (23, 2, [])],
    ids=["amid a batch", "at the end", "of another term"],
)
def test_entries_after_an_installed_snapshot_stay_if_the_log_has_its_end(
    filled: Storage, index: int, term: int, remaining: list[Entry]
) -> None:
    filled.append(entries(21, 25), None)
    receive(filled, index, term)
    filled.install_snapshot(meta(index, term), HardState(2, 0, index))
    assert filled.recover().entries == remaining
    following = entry(remaining[-1].index + 1 if remaining else index + 1, 2)
    filled.append([following], None)
    assert filled.recover().entries == [*remaining, following]


def test_installing_without_a_hard_state_keeps_the_old_one(filled: Storage) -> None:
    receive(filled, 30)
    filled.install_snapshot(meta(30), None)
    assert filled.recover().hard_state == HardState(1, 1, 20)


def test_chunk_0_restarts_the_transfer(filled: Storage) -> None:
    filled.receive_chunk(meta(30), 0, b"abandoned")
    receive(filled, 31)
    filled.install_snapshot(meta(31), HardState(1, 1, 31))
    release_all(filled)
    assert list(filled.read_snapshot(meta(31))) == CHUNKS
    assert rows(filled) == (1, 3)


@pytest.mark.parametrize(("other", "number"), [(meta(30), 2), (meta(31), 1), (meta(30, 2), 1)])
def test_chunks_out_of_order_are_rejected(
    filled: Storage, other: SnapshotMeta, number: int
) -> None:
    filled.receive_chunk(meta(30), 0, b"first")
    with pytest.raises(ValueError, match="does not follow"):
        filled.receive_chunk(other, number, b"out of order")


def test_a_snapshot_that_was_not_received_cannot_be_installed(filled: Storage) -> None:
    receive(filled, 30)
    with pytest.raises(ValueError, match="no chunk"):
        filled.install_snapshot(meta(31), HardState(1, 1, 31))


def test_a_rejected_installation_changes_nothing(filled: Storage) -> None:
    receive(filled, 30)
    before = filled.recover()
    with pytest.raises(ValueError, match="beyond the log's end"):
        filled.install_snapshot(meta(30), HardState(1, 1, 99))
    assert filled.recover() == before
    filled.install_snapshot(meta(30), HardState(1, 1, 30))
    assert filled.recover().snapshot == meta(30)


def test_a_snapshot_overtaken_by_an_installed_one_is_not_committed(filled: Storage) -> None:
    writer = filled.begin_snapshot(meta(20))
    receive(filled, 30)
    filled.install_snapshot(meta(30), HardState(1, 1, 30))
    with pytest.raises(ValueError, match="not older"):
        writer.commit()
    assert filled.recover().snapshot == meta(30)
