"""Which chunks a follower gets: the stored ones, then persistent state."""

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.harness.in_process.raft import leader
from tests.harness.in_process.replicas import new_storage
from tests.unit._replica.words import Words
from vard_http._replica.disk import snapshot_sender
from vard_http._replica.disk.snapshot_sender import (
    TRANSFER_IDLE_TIMEOUT_SECONDS,
    SnapshotSender,
)
from vard_http._storage import Storage
from vard_http.raft import NORMAL, Configuration, Entry, Settings, SnapshotMeta
from vard_http.raft.progress import Progress

META = SnapshotMeta(3, 1, Configuration((1, 2)))


class Library(Words):
    """This machine has `books` as its persistent state. `readers` counts the open iterators."""

    def __init__(self, books: list[bytes]) -> None:
        super().__init__()
        self.books = books
        self.readers = 0

    def freeze_persistent(self) -> Iterator[bytes]:
        return self._read(list(self.books))

    def _read(self, books: list[bytes]) -> Iterator[bytes]:
        self.readers += 1
        try:
            yield from books
        finally:
            self.readers -= 1

    def is_persistent_chunk(self, chunk: bytes) -> bool:
        return chunk.startswith(b"book")


def storage_with_snapshot(tmp_path: Path, *chunks: bytes) -> Storage:
    storage = new_storage(tmp_path / "data")
    last = storage.recover().entries[-1].index
    storage.append([Entry(index, 1, NORMAL, b"") for index in range(last + 1, 9)], None)
    writer = storage.begin_snapshot(META)
    for chunk in chunks:
        writer.write(chunk)
    writer.commit()
    return storage


def all_chunks(sender: SnapshotSender, to: int = 2) -> list[bytes]:
    chunks: list[bytes] = []
    last = False
    while not last:
        chunk = sender.chunk(to, META, len(chunks), 0.0)
        assert chunk is not None
        data, last = chunk
        chunks.append(data)
    return chunks


@pytest.mark.parametrize(
    ("chunks", "books", "expected"),
    [
        ((b"a", b"b"), [b"book 1", b"book 2"], [b"a", b"b", b"book 1", b"book 2"]),
        ((b"a", b"b"), [], [b"a", b"b"]),
        # A snapshot from an older version, or from another leader, has persistent state.
        ((b"a", b"book 0"), [b"book 1"], [b"a", b"book 0"]),
    ],
)
def test_persistent_state_follows_the_stored_chunks(
    tmp_path: Path, chunks: tuple[bytes, ...], books: list[bytes], expected: list[bytes]
) -> None:
    sender = SnapshotSender(storage_with_snapshot(tmp_path, *chunks), Library(books))
    assert all_chunks(sender) == expected


def test_a_resent_chunk_is_identical(tmp_path: Path) -> None:
    library = Library([b"book 1", b"book 2", b"book 3"])
    sender = SnapshotSender(storage_with_snapshot(tmp_path, b"a"), library)
    before = [sender.chunk(2, META, number, 0.0) for number in (0, 1, 2)]
    library.books = [b"another"]
    assert [sender.chunk(2, META, number, 0.0) for number in (1, 2)] == before[1:]
    assert sender.chunk(2, META, 3, 0.0) == (b"book 3", True)
    assert all_chunks(sender, to=3) == [b"a", b"another"]


def test_an_unavailable_chunk_returns_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot_sender, "RESEND_BUFFER_BYTES", 12)
    sender = SnapshotSender(
        storage_with_snapshot(tmp_path, b"a"), Library([b"book 1", b"book 2", b"book 3"])
    )
    assert sender.chunk(2, META, 1, 0.0) is None, "its transfer has not begun"
    all_chunks(sender)
    assert sender.chunk(2, META, 1, 0.0) is None, "it is no longer in the resend buffer"
    assert sender.chunk(2, META, 2, 0.0) == (b"book 2", False)
    assert sender.chunk(2, META, 4, 0.0) is None, "there is no such chunk"
    assert sender.chunk(2, META, 0, 0.0) == (b"a", False)
    assert sender.chunk(2, META, 3, 0.0) is None, "the transfer has restarted"


def test_an_idle_transfer_expires_and_releases_its_reader(tmp_path: Path) -> None:
    library = Library([b"book 1", b"book 2", b"book 3"])
    sender = SnapshotSender(storage_with_snapshot(tmp_path, b"a"), library)
    for number in (0, 1):
        sender.chunk(2, META, number, 0.0)
    sender.chunk(2, META, 1, TRANSFER_IDLE_TIMEOUT_SECONDS)
    raft = SimpleNamespace(state=SimpleNamespace(progress={}, commit_index=0))
    sender.expire_idle(raft, TRANSFER_IDLE_TIMEOUT_SECONDS)
    assert library.readers == 1
    sender.expire_idle(raft, TRANSFER_IDLE_TIMEOUT_SECONDS + 1)
    assert library.readers == 0
    assert sender.chunk(2, META, 1, TRANSFER_IDLE_TIMEOUT_SECONDS + 1) is None


def test_a_restarted_transfer_has_a_new_number(tmp_path):
    sender = SnapshotSender(storage_with_snapshot(tmp_path, b"a"), Library([b"book 1"]))
    numbers = []
    for number in (0, 1, 1, 0):
        sender.chunk(2, META, number, 0.0)
        numbers.append(sender.transfer_number(2))
    assert numbers[0] == numbers[1] == numbers[2] != numbers[3]


@pytest.mark.parametrize("sign", ["bytes", "chunks", "entries", "none"])
def test_the_log_is_retained_for_as_long_as_there_is_any_sign_of_progress(tmp_path, sign):
    sender = SnapshotSender(storage_with_snapshot(tmp_path, b"a"), Library([b"book 1"]))
    all_chunks(sender)
    raft = leader()
    progress = raft.state.progress[2] = Progress(1, 0, snapshot=None if sign == "entries" else META)
    newest = raft.state.snapshot = SimpleNamespace(index=META.index + 1000)
    for step in range(100):
        progress.chunk += sign == "chunks"
        progress.match_index += sign == "entries"
        receiving = {2} if sign == "bytes" else ()
        sender.expire_idle(raft, step * TRANSFER_IDLE_TIMEOUT_SECONDS, receiving)
    assert (sender.entries_needed(raft, newest.index) > 0) == (sign != "none")


@pytest.mark.parametrize(("factor", "retained"), [(4, 41), (1, 0)])
def test_the_log_is_retained_for_a_followers_clients_until_they_time_out(
    tmp_path, factor, retained
):
    sender = SnapshotSender(storage_with_snapshot(tmp_path, b"a"), Library([]))
    raft = leader()
    raft.state.settings = Settings(catch_up_factor=factor)
    raft.state.commit_index = 100
    raft.state.progress[2] = Progress(61, 0, match_index=60)
    assert not sender.entries_needed(raft, 100)
    raft.state.progress[2].awaited_index = 70
    for now, needed in ((0, retained), (6, retained), (8, 0)):
        sender.expire_idle(raft, now)
        assert sender.entries_needed(raft, 100) == needed
        assert not sender.entries_needed(raft, 100, disconnected=[2])
