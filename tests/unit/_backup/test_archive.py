"""Checks that a backup file is read back as written, and that any damage is detected."""

from io import BytesIO
from pathlib import Path

import pytest

from tests.harness.in_process.v2_snapshots import dump
from tests.harness.samples.backup_content import sample_content
from vard_http._backup import TransferError
from vard_http._backup.archive import MAGIC, ArchiveReader, Header, save_verified, write_archive
from vard_http._backup.archive_content import read_backup

HEADER = Header(1, 2, 3, 4, 5)


def archive(*chunks: bytes, head: Header = HEADER) -> bytes:
    return b"".join(write_archive(head, chunks))


def check(data: bytes) -> None:
    ArchiveReader(BytesIO(data), "file").check()


def test_the_header_and_chunks_round_trip() -> None:
    reader = ArchiveReader(BytesIO(archive(b"one", b"two")), "file")
    assert reader.header == HEADER
    assert list(reader.chunks()) == [b"one", b"two"]


def test_a_file_truncated_anywhere_is_rejected() -> None:
    data = archive(b"one", b"two")
    for length in range(len(data)):
        with pytest.raises(TransferError):
            check(data[:length])


def test_a_file_with_any_byte_altered_is_rejected() -> None:
    data = archive(b"one", b"two")
    for position in range(len(data)):
        altered = bytearray(data)
        altered[position] ^= 0x40
        with pytest.raises(TransferError):
            check(bytes(altered))


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (archive() + b"x", "it has trailing data"),
        (b"no backup at all, but long enough", "is not a backup"),
        (b"", "it is truncated"),
        (MAGIC + b"\xff\xff\xff\xff", "a part of 4294967295 bytes"),
        (archive(head=Header(9, 2, 3, 4, 5)), "has format version 9"),
    ],
)
def test_the_error_names_the_damage(data: bytes, reason: str) -> None:
    with pytest.raises(TransferError, match=reason):
        check(data)


def test_a_store_round_trips_through_a_backup(tmp_path: Path) -> None:
    content = sample_content()
    path = tmp_path / "backup"
    head = save_verified(path, write_archive(content.header, content.chunks()), lambda _: None)
    read = read_backup(path)
    assert head == read.header == content.header
    assert read.machine.digest() == content.machine.digest()
    assert list(read.store.history.since(0)) == list(content.store.history.since(0))


def test_only_its_owner_may_read_a_backup(tmp_path: Path) -> None:
    save_verified(tmp_path / "backup", [archive()], lambda _: None)
    assert (tmp_path / "backup").stat().st_mode & 0o777 == 0o600


def test_an_incomplete_backup_leaves_only_the_previous_file(tmp_path: Path) -> None:
    path = tmp_path / "backup"
    save_verified(path, [archive(b"old")], lambda _: None)
    with pytest.raises(TransferError):
        save_verified(path, [archive(b"new")[:-1]], lambda _: None)
    assert path.read_bytes() == archive(b"old")
    assert list(tmp_path.iterdir()) == [path]


def test_a_snapshot_with_a_mismatched_header_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "backup"
    path.write_bytes(b"".join(write_archive(HEADER, dump(sample_content().store))))
    with pytest.raises(TransferError, match="its header belongs to another snapshot"):
        read_backup(path)


def test_chunks_that_are_not_a_snapshot_are_rejected(tmp_path: Path) -> None:
    path = tmp_path / "backup"
    path.write_bytes(archive(b"one"))
    with pytest.raises(TransferError, match="is damaged: chunk 0"):
        read_backup(path)
