"""A power loss keeps any sectors of the last transaction. Only bit rot makes a WAL damaged."""

import os
import shutil
from contextlib import closing
from random import Random

import pytest

from vard_http._storage import drafts
from vard_http._storage.database import Database
from vard_http._storage.files import scan_wal, wal_path
from vard_http._util import system

SECTOR_BYTES = 512
FRAME_HEADER_BYTES = 24
SALTS_OFFSET = 8
PAGE_BYTES = 4096
FRAME_BYTES = FRAME_HEADER_BYTES + PAGE_BYTES
ALIGNMENTS = 64
"""After this many frames, a frame starts at the same offset in its sector again."""

INSERT = "INSERT INTO value VALUES (NULL, 0, ?)"


@pytest.fixture
def database(tmp_path):
    path = tmp_path / "vard.db"
    drafts.create(path, None, ())
    with closing(Database(path, None)) as opened:
        yield opened


def write(database, pages=0):
    """Returns the WAL after one more transaction. A row without whole pages takes one frame."""
    database.write(INSERT, (Random(pages).randbytes(1 + pages * PAGE_BYTES),), 0)
    return wal_path(database.path).read_bytes()


def leave_nothing(database):
    pass


def leave_commits_of_an_earlier_wal(database):
    for _ in range(2 * ALIGNMENTS):
        write(database)
    database.checkpoint()


def torn(before, after, lost_sectors):
    content = bytearray(after)
    earlier = before.ljust(len(after), b"\0")  # An unwritten part of a file reads as zeros.
    for sector in lost_sectors:
        span = slice(sector * SECTOR_BYTES, (sector + 1) * SECTOR_BYTES)
        content[span] = earlier[span]
    return bytes(content)


def losses(start, end):
    """Yields each sector with a part of a frame's header by itself, and then random sectors."""
    for frame in range(start, end, FRAME_BYTES):
        for sector in {frame // SECTOR_BYTES, (frame + FRAME_HEADER_BYTES - 1) // SECTOR_BYTES}:
            yield [sector]
    sectors = range(start // SECTOR_BYTES, (end - 1) // SECTOR_BYTES + 1)
    for seed in range(40):
        yield Random(seed).sample(sectors, len(sectors) // 2)


def is_split(frame):
    """Returns whether a sector ends before the salts of the frame that starts at this offset."""
    return (frame + SALTS_OFFSET) % SECTOR_BYTES == 0


def flipped(content, position):
    changed = bytearray(content)
    changed[position] ^= 1
    return bytes(changed)


@pytest.mark.ci
@pytest.mark.parametrize("leave", [leave_nothing, leave_commits_of_an_earlier_wal])
def test_a_torn_transaction_is_dropped_whatever_it_overwrites(database, tmp_path_factory, leave):
    leave(database)
    before = write(database)
    rows = database.read("SELECT * FROM value")
    after = write(database, ALIGNMENTS + 2)
    crashed = tmp_path_factory.mktemp("crashed") / "vard.db"
    main_file = database.path.read_bytes()
    for lost_sectors in losses(scan_wal(before).end, scan_wal(after).end):
        crashed.write_bytes(main_file)
        wal_path(crashed).write_bytes(torn(before, after, lost_sectors))
        with closing(Database(crashed, None)) as reopened:
            assert reopened.read("SELECT * FROM value") == rows, lost_sectors


@pytest.mark.ci
@pytest.mark.parametrize("is_last_complete", [True, False])
def test_bit_rot_is_found_before_a_commit_at_any_offset(database, is_last_complete):
    """The damaged transaction is the last but one, which leaves the least evidence."""
    for offset in range(ALIGNMENTS):
        database.truncate_wal()
        for _ in range(offset):
            database.write("PRAGMA user_version=0", (), 0)
        start = wal_path(database.path).stat().st_size
        write(database, 2)
        commit = wal_path(database.path).stat().st_size - FRAME_BYTES
        content = write(database, 2)
        if not is_last_complete:
            content = content[:-FRAME_BYTES]
        assert scan_wal(flipped(content, start + FRAME_HEADER_BYTES)).damage, offset
        if not is_split(commit):
            checksum = commit + FRAME_HEADER_BYTES - 1
            assert scan_wal(flipped(content, checksum)).damage, offset


def test_bit_rot_in_a_commit_is_found_unless_a_sector_ends_in_its_header(database):
    undetected = []
    content = wal_path(database.path).read_bytes()
    while len(content) < (ALIGNMENTS + 2) * FRAME_BYTES:
        commit = len(content) - FRAME_BYTES
        content = write(database)
        if not scan_wal(flipped(content, commit + FRAME_HEADER_BYTES)).damage:
            undetected.append(commit)
    assert [is_split(commit) for commit in undetected] == [True]

    write(database)
    content = wal_path(database.path).read_bytes()
    assert scan_wal(flipped(content, undetected[0] + FRAME_HEADER_BYTES)).damage


def test_the_wal_of_a_killed_process_is_synced_before_it_grows(database, tmp_path, monkeypatch):
    """Otherwise a power loss could tear its last transaction, and keep the one after it."""
    content = write(database)
    killed = tmp_path / "killed" / "vard.db"
    killed.parent.mkdir()
    shutil.copy(database.path, killed)
    wal_path(killed).write_bytes(content)
    wal = wal_path(killed).stat()
    synced = []
    monkeypatch.setattr(system, "fsync", lambda descriptor: synced.append(os.fstat(descriptor)))
    Database(killed, None).close()
    assert (wal.st_ino, len(content)) in [(each.st_ino, each.st_size) for each in synced]
