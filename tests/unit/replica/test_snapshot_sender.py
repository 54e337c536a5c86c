"""What followers get of a snapshot: stored chunks, then those that the machine makes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.replica.support import new_storage
from tests.unit.replica.test_any_machine import Words
from vard_http.raft import NORMAL, Configuration, Entry, SnapshotMeta
from vard_http.replica import snapshot_sender
from vard_http.replica.snapshot_sender import TRANSFER_IDLE_TIMEOUT_SECONDS, SnapshotSender
from vard_http.storage import Storage

META = SnapshotMeta(3, 1, Configuration((1, 2)))


class Library(Words):
    """Keeps books by itself; `readers` is how many read them."""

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


def stored(tmp_path: Path, *chunks: bytes) -> Storage:
    storage = new_storage(tmp_path / "data")
    last = storage.recover().entries[-1].index
    storage.append([Entry(index, 1, NORMAL, b"") for index in range(last + 1, 9)], None)
    writer = storage.begin_snapshot(META)
    for chunk in chunks:
        writer.write(chunk)
    writer.commit()
    return storage


def all_chunks(sent: SnapshotSender, to: int = 2) -> list[bytes]:
    chunks: list[bytes] = []
    last = False
    while not last:
        chunk = sent.chunk(to, META, len(chunks), 0.0)
        assert chunk is not None
        data, last = chunk
        chunks.append(data)
    return chunks


@pytest.mark.parametrize(
    ("chunks", "books", "expected"),
    [
        ((b"a", b"b"), [b"book 1", b"book 2"], [b"a", b"b", b"book 1", b"book 2"]),
        ((b"a", b"b"), [], [b"a", b"b"]),
        # As an older version made it, or another leader.
        ((b"a", b"book 0"), [b"book 1"], [b"a", b"book 0"]),
    ],
)
def test_what_is_not_in_the_snapshot_follows_on_it(
    tmp_path: Path, chunks: tuple[bytes, ...], books: list[bytes], expected: list[bytes]
) -> None:
    sent = SnapshotSender(stored(tmp_path, *chunks), Library(books))
    assert all_chunks(sent) == expected


def test_a_follower_may_ask_again_and_gets_the_same(tmp_path: Path) -> None:
    library = Library([b"book 1", b"book 2", b"book 3"])
    sent = SnapshotSender(stored(tmp_path, b"a"), library)
    before = [sent.chunk(2, META, number, 0.0) for number in (0, 1, 2)]
    library.books = [b"another"]
    assert [sent.chunk(2, META, number, 0.0) for number in (1, 2)] == before[1:]
    assert sent.chunk(2, META, 3, 0.0) == (b"book 3", True)
    assert all_chunks(sent, to=3) == [b"a", b"another"]


def test_what_cannot_be_had_any_more_is_not_made_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshot_sender, "RESEND_BUFFER_BYTES", 12)
    sent = SnapshotSender(stored(tmp_path, b"a"), Library([b"book 1", b"book 2", b"book 3"]))
    assert sent.chunk(2, META, 1, 0.0) is None, "its transfer has not begun"
    all_chunks(sent)
    assert sent.chunk(2, META, 1, 0.0) is None, "it left long ago"
    assert sent.chunk(2, META, 2, 0.0) == (b"book 2", False)
    assert sent.chunk(2, META, 4, 0.0) is None, "there is no such chunk"
    assert sent.chunk(2, META, 0, 0.0) == (b"a", False)
    assert sent.chunk(2, META, 3, 0.0) is None, "it has begun anew"


def test_a_follower_that_is_gone_holds_nothing_back_for_long(tmp_path: Path) -> None:
    library = Library([b"book 1", b"book 2", b"book 3"])
    sent = SnapshotSender(stored(tmp_path, b"a"), library)
    for number in (0, 1):
        sent.chunk(2, META, number, 0.0)
    sent.chunk(2, META, 1, TRANSFER_IDLE_TIMEOUT_SECONDS)
    sent.expire_idle(TRANSFER_IDLE_TIMEOUT_SECONDS)
    assert library.readers == 1
    sent.expire_idle(TRANSFER_IDLE_TIMEOUT_SECONDS + 1)
    assert library.readers == 0
    assert sent.chunk(2, META, 1, TRANSFER_IDLE_TIMEOUT_SECONDS + 1) is None


def test_a_transfer_that_starts_over_has_another_number(tmp_path):
    sent, numbers = SnapshotSender(stored(tmp_path, b"a"), Library([b"book 1"])), []
    for number in (0, 1, 1, 0):
        sent.chunk(2, META, number, 0.0)
        numbers.append(sent.transfer_number(2))
    assert numbers[0] == numbers[1] == numbers[2] != numbers[3]
