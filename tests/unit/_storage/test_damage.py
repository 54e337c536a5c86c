"""Tests that truncate the database's files and flip bits in them.

Each damaged directory must be rejected with a StorageError or read back correctly.
"""

import shutil
import struct
from pathlib import Path
from random import Random

import pytest

from tests.harness.samples.storage import IDENTITY, Content, populate, read_all
from tests.harness.tiers import first_in_smoke
from vard_http._storage import StorageError, open_storage
from vard_http._storage.database import Database

WAL_HEADER_BYTES = 32
FRAME_BYTES = 24 + 4096
"""A WAL frame is a header of 24 bytes and one page."""


@pytest.fixture(scope="module")
def closed(tmp_path_factory: pytest.TempPathFactory) -> tuple[bytes, Content]:
    """Returns the file that a clean shutdown leaves, and its content."""
    data_dir = tmp_path_factory.mktemp("closed")
    storage = open_storage(data_dir, IDENTITY)
    populate(storage)
    storage.close()
    content = read_all(data_dir)
    return (data_dir / "vard.db").read_bytes(), content


@pytest.fixture(scope="module")
def crashed(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, bytes, Content]:
    """Returns a directory as a crash leaves it, the bytes of its WAL, and its content."""
    data_dir = tmp_path_factory.mktemp("running")
    copy = tmp_path_factory.mktemp("crashed") / "data"
    storage = open_storage(data_dir, IDENTITY)
    populate(storage)
    shutil.copytree(data_dir, copy)
    storage.close()
    return copy, (copy / "vard.db-wal").read_bytes(), read_all(data_dir)


def flipped(content: bytes, position: int) -> bytes:
    changed = bytearray(content)
    changed[position] ^= 1 << position % 8
    return bytes(changed)


def read_or_none(data_dir: Path) -> Content | None:
    try:
        return read_all(data_dir)
    except StorageError:
        return None


def test_a_truncated_database_is_rejected(tmp_path: Path, closed: tuple[bytes, Content]) -> None:
    database, _ = closed
    sizes = {0, 1, 15, 16, 99, 100, len(database) - 1, *range(0, len(database), 4096)}
    sizes.update(Random(1).sample(range(len(database)), 50))
    for size in sizes:
        (tmp_path / "vard.db").write_bytes(database[:size])
        with pytest.raises(StorageError, match="is damaged"):
            read_all(tmp_path)
        assert (tmp_path / "vard.db").read_bytes() == database[:size]


@pytest.mark.parametrize("seed", first_in_smoke(range(3)))
def test_a_flipped_bit_in_the_database_is_rejected_or_does_not_matter(
    tmp_path: Path, closed: tuple[bytes, Content], seed: int
) -> None:
    database, content = closed
    rejected = 0
    # The first page gets extra samples, because it holds the header and the schema.
    positions = [*Random(seed).sample(range(4096), 20), *range(seed, len(database), 1009)]
    for position in positions:
        (tmp_path / "vard.db").write_bytes(flipped(database, position))
        actual = read_or_none(tmp_path)
        assert actual in (None, content), f"byte {position}"
        assert (tmp_path / "vard.db").stat().st_size == len(database)
        rejected += actual is None
    assert 0 < rejected < len(positions)


def commits(wal: bytes) -> list[int]:
    """Returns the numbers of the frames that end a transaction, counted from 0."""
    frames = range((len(wal) - WAL_HEADER_BYTES) // FRAME_BYTES)
    return [
        n
        for n in frames
        if struct.unpack_from(">I", wal, WAL_HEADER_BYTES + n * FRAME_BYTES + 4)[0]
    ]


@pytest.mark.ci
def test_a_flipped_bit_in_the_wal_is_rejected_if_durable_writes_follow(
    tmp_path: Path, crashed: tuple[Path, bytes, Content]
) -> None:
    directory, wal, _ = crashed
    shutil.copytree(directory, tmp_path, dirs_exist_ok=True)
    before_last = WAL_HEADER_BYTES + (commits(wal)[-2] + 1) * FRAME_BYTES
    positions = [
        *range(WAL_HEADER_BYTES),
        *range(WAL_HEADER_BYTES, before_last - FRAME_BYTES, 2003),
    ]
    for position in positions:
        (tmp_path / "vard.db-wal").write_bytes(flipped(wal, position))
        with pytest.raises(StorageError, match=r"vard\.db-wal is damaged"):
            read_all(tmp_path)
        assert (tmp_path / "vard.db-wal").read_bytes() == flipped(wal, position)


def test_a_flipped_bit_in_the_last_transaction_reads_as_a_torn_write(
    tmp_path: Path, crashed: tuple[Path, bytes, Content]
) -> None:
    directory, wal, content = crashed
    start, end = (WAL_HEADER_BYTES + (frame + 1) * FRAME_BYTES for frame in commits(wal)[-2:])
    for number, position in enumerate(range(start, end, 1511)):
        copy = shutil.copytree(directory, tmp_path / str(number))
        (copy / "vard.db-wal").write_bytes(flipped(wal, position))
        assert read_all(copy)[1].entries == content[1].entries[:-1]


@pytest.mark.ci
def test_a_truncated_wal_keeps_every_complete_transaction(
    tmp_path: Path, crashed: tuple[Path, bytes, Content]
) -> None:
    directory, wal, content = crashed
    all_entries = content[1].entries
    ends = [WAL_HEADER_BYTES + (frame + 1) * FRAME_BYTES for frame in commits(wal)]
    for dropped, (start, end) in enumerate(zip(ends[-2:-9:-1], ends[:-9:-1], strict=False)):
        for size in (start, start + 1, start + 24, end - 1):
            copy = shutil.copytree(directory, tmp_path / f"{dropped} {size}")
            (copy / "vard.db-wal").write_bytes(wal[:size])
            assert read_all(copy)[1].entries == all_entries[: len(all_entries) - dropped - 1]


def test_two_power_losses_in_a_row_are_not_mistaken_for_damage(
    tmp_path: Path, crashed: tuple[Path, bytes, Content], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A transaction loses its first frame. The write that reuses that frame is then torn too."""
    directory, wal, content = crashed
    start = WAL_HEADER_BYTES + (commits(wal)[-2] + 1) * FRAME_BYTES
    assert len(wal) > start + FRAME_BYTES, "the last transaction has one frame only"
    once = shutil.copytree(directory, tmp_path / "once")
    twice = tmp_path / "twice"
    (once / "vard.db-wal").write_bytes(
        wal[:start] + bytes(FRAME_BYTES) + wal[start + FRAME_BYTES :]
    )
    checkpoint = Database.checkpoint

    def at_the_first_checkpoint(database: Database) -> int:
        if not twice.exists():
            shutil.copytree(once, twice)
        return checkpoint(database)

    monkeypatch.setattr(Database, "checkpoint", at_the_first_checkpoint)
    read_all(once)
    written = (twice / "vard.db-wal").read_bytes()
    (twice / "vard.db-wal").write_bytes(flipped(written, start + 100))
    assert read_all(twice)[1].entries == content[1].entries[:-1]


def test_a_wal_without_a_header_is_rejected(
    tmp_path: Path, crashed: tuple[Path, bytes, Content]
) -> None:
    directory, wal, _ = crashed
    shutil.copytree(directory, tmp_path, dirs_exist_ok=True)
    for size in (0, 1, 31):
        (tmp_path / "vard.db-wal").write_bytes(wal[:size])
        with pytest.raises(StorageError, match=r"vard\.db(-wal)? is damaged"):
            read_all(tmp_path)
