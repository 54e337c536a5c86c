"""Checks that etcd's WAL is read to its last complete record, and is verified."""

from pathlib import Path

import pytest

from tests.harness.samples.etcd_files import (
    ENTRY,
    METADATA,
    SNAPSHOT,
    STATE,
    Writer,
    entries_of,
    message,
)
from vard_http._backup import TransferError
from vard_http._backup.etcd.messages import EtcdEntry, Position
from vard_http._backup.etcd.wal import files_from, read_wal, wal_files


@pytest.fixture
def writer(tmp_path: Path) -> Writer:
    return Writer(tmp_path)


def indexes(directory: Path) -> list[int]:
    return [entry.index for entry in entries_of(read_wal(wal_files(directory)).log)]


def test_everything_written_is_read(writer: Writer) -> None:
    writer.entry(1)
    writer.write(STATE, message(f1=3, f2=7, f3=1))
    writer.write(SNAPSHOT, message(f1=1, f2=3))
    writer.cut(1, 2)
    writer.write(METADATA, message(f1=7, f2=8))
    writer.entry(2, term=3, data=b"data")
    wal = read_wal(wal_files(writer.directory))
    assert (wal.member.node, wal.member.cluster, wal.state.term, wal.state.commit) == (7, 8, 3, 1)
    assert wal.snapshots == {Position(0, 0), Position(1, 3)}
    assert entries_of(wal.log) == [
        EtcdEntry(index=1, term=1, data=b"x"),
        EtcdEntry(index=2, term=3, data=b"data"),
    ]


def test_reserved_space_ends_the_log(writer: Writer) -> None:
    writer.entry(1)
    with writer.path.open("ab") as file:
        file.write(bytes(4096))
    assert indexes(writer.directory) == [1]


def test_a_truncated_last_record_is_left_out(writer: Writer) -> None:
    writer.entry(1)
    whole = writer.path.read_bytes()
    writer.entry(2)
    longer = writer.path.read_bytes()
    for length in range(len(whole), len(longer)):
        writer.path.write_bytes(longer[:length])
        assert indexes(writer.directory) == [1]


def test_a_last_record_with_an_unwritten_sector_is_left_out(writer: Writer) -> None:
    writer.entry(1)
    before = writer.path.stat().st_size
    writer.entry(2, data=b"y" * 2000)
    content = bytearray(writer.path.read_bytes())
    sector = before - before % 512 + 1024
    content[sector : sector + 512] = bytes(512)
    writer.path.write_bytes(content)
    assert indexes(writer.directory) == [1]


def test_an_altered_record_is_rejected(writer: Writer) -> None:
    writer.entry(1, data=b"y" * 20)
    content = writer.path.read_bytes()
    writer.path.write_bytes(content.replace(b"yyyy", b"yyzy", 1))
    with pytest.raises(TransferError, match="a checksum is wrong"):
        read_wal(wal_files(writer.directory))


def test_only_the_last_file_may_end_within_a_record(writer: Writer) -> None:
    writer.entry(1)
    writer.path.write_bytes(writer.path.read_bytes()[:-3])
    writer.cut(1, 2)
    with pytest.raises(TransferError, match="ends within a record"):
        read_wal(wal_files(writer.directory))


def test_a_file_must_continue_the_one_before_it(writer: Writer) -> None:
    writer.entry(1)
    writer.crc ^= 1
    writer.cut(1, 2)
    with pytest.raises(TransferError, match="does not continue the file before it"):
        read_wal(wal_files(writer.directory))


def test_a_missing_file_is_rejected(writer: Writer) -> None:
    writer.cut(2, 2)
    with pytest.raises(TransferError, match=r"lacks a \.wal file"):
        wal_files(writer.directory)


@pytest.mark.parametrize(
    ("kind", "data", "reason"),
    [
        (METADATA, message(f1=7, f2=9), "belongs to two members"),
        (6, b"", "unknown type 6"),
        (ENTRY, b"\xff", "unexpected EOF"),
    ],
)
def test_invalid_records_are_rejected(writer: Writer, kind: int, data: bytes, reason: str) -> None:
    writer.write(kind, data)
    with pytest.raises(TransferError, match=reason):
        read_wal(wal_files(writer.directory))


def log(*positions: tuple[int, int]) -> list[EtcdEntry]:
    return [EtcdEntry(index=index, term=term) for index, term in positions]


def entries_after(writer, written, start, *earlier):
    """Returns the entries that count after the snapshot at `start`, and at `earlier` ones."""
    for entry in written:
        writer.entry(entry.index, term=entry.term, data=b"")
    read = read_wal(wal_files(writer.directory)).log
    read.continue_from(start, [start, *earlier])
    return entries_of(read)


@pytest.mark.parametrize(
    ("written", "start", "expected"),
    [
        (log((1, 1), (2, 1)), 0, log((1, 1), (2, 1))),
        (log((1, 1), (2, 1), (3, 1), (2, 2)), 0, log((1, 1), (2, 2))),
        (log((1, 1), (2, 1), (3, 1)), 2, log((1, 1), (2, 1), (3, 1))),
        (log((5, 1), (6, 1), (5, 2)), 5, []),
        (log((1, 1), (9, 2)), 8, log((9, 2))),
        (log((1, 1)), 8, []),
    ],
)
def test_a_later_entry_replaces_all_from_its_index_on(
    writer: Writer, written: list[EtcdEntry], start: int, expected: list[EtcdEntry]
) -> None:
    assert entries_after(writer, written, Position(start, 1)) == expected


def test_a_gap_in_the_log_is_rejected(writer: Writer) -> None:
    with pytest.raises(TransferError, match="lacks entry 2"):
        entries_after(writer, log((1, 1), (3, 1)), Position(0, 0))


def test_a_received_snapshot_replaces_the_entries_of_earlier_terms(writer: Writer) -> None:
    assert entries_after(writer, log((1, 1), (2, 1), (3, 1)), Position(2, 2)) == []


def test_entries_that_an_earlier_received_snapshot_has_replaced_are_dropped(writer: Writer) -> None:
    written = log((1, 1), (2, 1), (3, 2), (4, 2))
    assert entries_after(writer, written, Position(4, 2), Position(2, 2)) == log((3, 2), (4, 2))


def test_only_the_files_from_the_snapshot_on_are_read(writer: Writer) -> None:
    writer.cut(1, 10)
    writer.cut(2, 20)
    files = wal_files(writer.directory)
    assert [files_from(files, index) for index in (0, 9, 10, 25)] == [
        files,
        files,
        files[1:],
        files[2:],
    ]


def test_a_full_last_file_may_have_had_a_successor(writer: Writer, monkeypatch) -> None:
    writer.entry(1)
    assert not read_wal([writer.path]).doubt
    monkeypatch.setattr("vard_http._backup.etcd.wal._SEGMENT_BYTES", 10)
    assert "the next file is missing" in read_wal([writer.path]).doubt
