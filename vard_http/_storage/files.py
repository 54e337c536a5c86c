"""Checks the database file and its write-ahead log (WAL) before SQLite opens them.

SQLite treats the first bad frame of a WAL as its end, and a missing WAL as an empty one. Both are
right after a crash. After bit rot or an incomplete copy they are wrong, and would silently discard
acknowledged writes. The main file is complete if it has the length that its header states
(mark.py). That, and the frames' salts and checksums, distinguish the cases:

| main file | WAL | cause | result |
| --- | --- | --- | --- |
| complete | missing or empty | a shutdown, or a crash after a checkpoint | opened |
| any | valid frames | the process was killed | opened; SQLite replays the WAL |
| any | bad frames only in the last transaction | power loss in a write | it is truncated |
| any | a bad frame followed by durable writes | bit rot | rejected |
| incomplete | missing, or without a transaction | a lost WAL, or an incomplete copy | rejected |
| complete | older, see `is_leftover_wal` | a copy over an earlier copy | the WAL is renamed |
| any | of another time, see `is_foreign_wal` | files from two copies | rejected |

A WAL that has lost its end passes these checks, and only the commit record shows that
(commit_record.py).

Nothing is ever repaired by guessing. These checks have to come first, because SQLite writes to a
file merely by opening it in WAL mode.
"""

import os
import stat
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from vard_http._storage.errors import (
    COPY_ADVICE,
    StorageError,
    StorageInDoubt,
    damaged,
    loss_advice,
)
from vard_http._util import system
from vard_http._util.files import create_file, fsync_directory, is_present
from vard_http._util.logger import Logger
from vard_http._util.randomness import secure_rng

log = Logger("storage")

APPLICATION_ID = 0x76617264
"""This is "vard" in ASCII. `PRAGMA application_id` marks the file as this program's with it."""

_COMPANION_SUFFIXES = ("-commit", "-notes")
"""Only this program writes these files (commit_record.py, notes.py) beside a database."""

OLD_MARK = slice(60, 64)
"""Versions up to 0.7 set this field, `PRAGMA user_version`, while the file needed its WAL."""

# The header of the main file, as defined by SQLite's file format. All numbers are big-endian.
_MAGIC = b"SQLite format 3\0"
_HEADER_BYTES = 100
_PAGE_SIZE = slice(16, 18)
_WRITE_VERSION = 18
_WRITE_VERSIONS = (0, 1, 2)
"""With any other value, SQLite only reports that the database is read-only."""
_FORMAT_VERSIONS = slice(18, 20)
_WAL_FORMAT_VERSIONS = b"\2\2"
"""`PRAGMA journal_mode=WAL` writes these, and nothing else, to a file."""
_CHANGE_COUNTER = slice(24, 28)
"""In WAL mode SQLite raises this counter about once per connection, and never lowers it."""
_PAGE_COUNT = slice(28, 32)
_APPLICATION_ID = slice(68, 72)
_VALID_FOR = slice(92, 96)
"""SQLite trusts the page count only if this field equals the change counter."""

_MIN_PAGE_BYTES = 512
_MAX_PAGE_BYTES = 65536

# The header of the WAL.
_WAL_HEADER_BYTES = 32
_WAL_MAGIC = 0x377F0682
_WAL_BIG_ENDIAN_BIT = 1
"""This bit is set in the magic number if the checksums are computed over big-endian words."""
_WAL_VERSION = 3007000
_WAL_MAGIC_FIELD = slice(0, 4)
_WAL_PAGE_SIZE = slice(8, 12)
_WAL_SALTS = slice(16, 24)
_WAL_FIRST_SALT = slice(16, 20)
"""It is random in a new WAL, and grows by one whenever the WAL restarts."""
_WAL_CHECKSUM_OFFSET = 24

# The header of a WAL frame. Its checksum covers the two words before the salts, and the page.
FRAME_HEADER_BYTES = 24
_FRAME_SALTS_OFFSET = 8

_SECTOR_BYTES = 512
"""A power loss keeps or drops each sector as a whole. Larger sectors are multiples of this."""

_MARK_LENGTHS = range(1, _SECTOR_BYTES)
"""A mark is shorter than a sector, so that a torn page is never taken for one."""

_FIRST_CHANGE_COUNTERS = range(1 << 20, 1 << 30)
"""Earlier versions start at 1. The field has 32 bits, which leaves room to grow."""

_PREFETCH_BYTES = 1 << 20

_WORD_BYTES = 4
_WORD_MASK = 0xFFFFFFFF


class Frame(NamedTuple):
    """Holds the header of one WAL frame. `database_size` is in pages, and 0 except at a commit."""

    page: int
    database_size: int
    salts: bytes
    checksums: tuple[int, int]


class WalScan(NamedTuple):
    """Describes the intact transactions at the start of a WAL, and what follows them."""

    pages: dict[int, int]
    """Maps page numbers to the offsets of their latest committed content."""
    end: int
    has_remains: bool
    """Frames of an incomplete or altered transaction follow `end`."""
    damage: str
    """Empty if a crash can explain those frames."""


def wal_path(path: Path) -> Path:
    return path.with_name(path.name + "-wal")


def journal_path(path: Path) -> Path:
    return path.with_name(path.name + "-journal")


type ContentCheck = Callable[[Path, bool], None]
"""A ContentCheck gets the main file's path, and whether the WAL applies. It must not write."""


def check_files(path: Path, check_content: ContentCheck | None = None) -> None:
    """Raises StorageError unless `path` is a complete database of this program with its whole WAL.

    No file changes unless all checks pass, including `check_content`. Then a leftover WAL is
    renamed. Any other loses the remains of a transaction that a crash interrupted, and is synced.
    """
    with path.open("rb") as file:
        header = file.read(_HEADER_BYTES)
        size = os.fstat(file.fileno()).st_size
    if not header:
        raise damaged(path, "it is empty")
    if not header.startswith(_MAGIC) or len(header) < _HEADER_BYTES:
        raise damaged(path, "it is not an SQLite database")
    if header[_WRITE_VERSION] not in _WRITE_VERSIONS:
        raise damaged(path, "its header is invalid")
    if int.from_bytes(header[_APPLICATION_ID], "big") != APPLICATION_ID:
        if any(is_present(path.with_name(path.name + suffix)) for suffix in _COMPANION_SUFFIXES):
            raise StorageInDoubt(
                f"{path} is marked as another program's SQLite database. If it is this member's,"
                " and was rebuilt from an SQL dump, run"
                f" `PRAGMA application_id={APPLICATION_ID}` on it. If not,"
                f" {loss_advice(path.parent)}"
            )
        raise StorageError(
            f"{path} is another program's SQLite database (application_id "
            f"{header[_APPLICATION_ID].hex()}); give this member a data directory of its own"
        )
    wal = wal_path(path)
    content = wal.read_bytes() if is_present(wal) else b""
    scan = scan_wal(content)
    is_leftover = is_leftover_wal(header, size, content, scan)
    if not is_leftover:
        _check_wal(path, header, size, content, scan)
    if check_content is not None:
        check_content(path, scan is not None and bool(scan.pages) and not is_leftover)
    if is_leftover:
        # It may belong to another database, which an operator has moved away.
        renamed = wal.replace(wal.with_name(f"{wal.name}.leftover"))
        fsync_directory(path.parent)
        log.warning("a leftover write-ahead log is not used, and may be deleted", path=str(renamed))
    elif scan is not None and scan.has_remains:
        _truncate_wal(wal, scan.end)
    elif scan is not None:
        _sync_wal(wal)


def _check_wal(path: Path, header: bytes, size: int, content: bytes, scan: WalScan | None) -> None:
    """Raises StorageError unless the scanned WAL is intact and continues this main file."""
    wal = wal_path(path)
    if scan is not None and scan.damage:
        raise damaged(wal, scan.damage)
    if lacks_wal(header, size, scan):
        if content:
            raise damaged(wal, "it has no transaction" if scan else "its header is invalid")
        expected = _stated_size(header)
        if size < expected:
            cause = f"it is truncated, {size} of {expected} bytes are left, or {wal.name} is lost"
            raise damaged(path, cause)
        if size == expected:
            raise StorageInDoubt(
                f"{path} has a user_version, with which versions up to 0.7 marked a database that"
                f" needs {wal.name}, and that file is missing or empty. If a later version has used"
                " the database last, another program has set the mark: run"
                f" `PRAGMA user_version=0` on it. If not, put {wal.name} back. Without it, the"
                f" latest writes are missing; {loss_advice(path.parent)}"
            )
        raise damaged(
            path,
            f"{wal.name}, which holds its latest writes, is missing or empty (if it was moved or"
            " not copied, put it back)",
        )
    if is_foreign_wal(header, size, content, scan):
        raise damaged(wal, f"it is older or newer than {path.name} ({COPY_ADVICE})")


def lacks_wal(header: bytes, size: int, scan: WalScan | None) -> bool:
    """Returns whether a main file with this header and size needs more than the scanned WAL."""
    if size != _stated_size(header):
        return scan is None or not scan.pages
    return scan is None and any(header[OLD_MARK])


def is_foreign_wal(header: bytes, size: int, content: bytes, scan: WalScan | None) -> bool:
    """Returns whether the scanned WAL is known not to continue this main file.

    SQLite would apply it all the same, and silently take pages back to an earlier state.
    """
    if scan is None or 1 not in scan.pages or not header.startswith(_MAGIC):
        return False
    mark = size - _stated_size(header)
    if mark in _MARK_LENGTHS and mark != _mark_length_of(content):
        return True
    # The first transaction of a WAL raises the counter of its main file by at most one.
    first = next(_frames(content, int.from_bytes(content[_WAL_PAGE_SIZE], "big")))
    first_counter = _change_counter(content, _WAL_HEADER_BYTES + FRAME_HEADER_BYTES)
    is_newer = first.page == 1 and first_counter > _change_counter(header) + 1
    return is_newer or _is_older_wal(header, content, scan)


def is_leftover_wal(header: bytes, size: int, content: bytes, scan: WalScan | None) -> bool:
    """Returns whether the main file is complete, and newer than all that the scanned WAL holds."""
    is_complete = size == _stated_size(header) and not any(header[OLD_MARK])
    return is_complete and header.startswith(_MAGIC) and _is_older_wal(header, content, scan)


def _is_older_wal(header: bytes, content: bytes, scan: WalScan | None) -> bool:
    if scan is None or 1 not in scan.pages:
        return False
    return _change_counter(content, scan.pages[1]) < _change_counter(header)


def _change_counter(content: bytes, start: int = 0) -> int:
    """Returns the change counter of the database header that begins at `start`."""
    return int.from_bytes(content[start : start + _HEADER_BYTES][_CHANGE_COUNTER], "big")


def randomize_change_counter(path: Path) -> None:
    """Gives a new database a random change counter. Raises OSError.

    This keeps the WAL of another database from passing for that of this one.
    """
    _set_change_counter(path, secure_rng.choice(_FIRST_CHANGE_COUNTERS))


def advance_change_counter(path: Path) -> None:
    """Makes the closed database at `path` newer than every WAL that it has had. Raises OSError."""
    with path.open("rb") as file:
        counter = _change_counter(file.read(_HEADER_BYTES))
    _set_change_counter(path, counter + 1)


def make_successor(path: Path, predecessor: int) -> None:
    """Prepares the closed database at `path` to replace the one with the descriptor `predecessor`.

    It gets that file's permissions, becomes newer than all of its WALs, and can be opened in WAL
    mode without a write. Raises OSError.
    """
    status = os.fstat(predecessor)
    # The directory's owner could point the name at a file of root's.
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW)
    try:
        # Some file systems have no owners or modes, and a user cannot choose every group.
        with suppress(OSError):
            os.fchown(descriptor, -1, status.st_gid)
            os.fchmod(descriptor, stat.S_IMODE(status.st_mode))
    finally:
        os.close(descriptor)
    counter = _change_counter(os.pread(predecessor, _HEADER_BYTES, 0))
    _set_change_counter(path, counter + 1, enables_wal=True)


def _set_change_counter(path: Path, counter: int, *, enables_wal: bool = False) -> None:
    """Writes and syncs the header. That lies in one sector, so a power cut cannot tear it."""
    with path.open("r+b", buffering=0) as file:
        header = bytearray(file.read(_HEADER_BYTES))
        header[_CHANGE_COUNTER] = header[_VALID_FOR] = counter.to_bytes(_WORD_BYTES, "big")
        if enables_wal:
            header[_FORMAT_VERSIONS] = _WAL_FORMAT_VERSIONS
        os.pwrite(file.fileno(), header, 0)
        system.fsync(file.fileno())


def read_mark_length(wal_descriptor: int) -> int:
    """Returns the length of the mark that ties a main file to this WAL."""
    return _mark_length_of(os.pread(wal_descriptor, _WAL_HEADER_BYTES, 0))


def _mark_length_of(wal: bytes) -> int:
    return _MARK_LENGTHS[int.from_bytes(wal[_WAL_FIRST_SALT], "big") % len(_MARK_LENGTHS)]


def _stated_size(header: bytes) -> int:
    return int.from_bytes(header[_PAGE_COUNT], "big") * page_size_of(header)


def prefetch(path: Path) -> None:
    """Reads a file from start to end, so that the kernel caches it.

    SQLite's integrity check visits the pages of a table backwards, which defeats the kernel's
    readahead. On a file that is not cached, it is ten times as slow without this.
    """
    buffer = bytearray(_PREFETCH_BYTES)
    with path.open("rb", buffering=0) as file:
        while file.readinto(buffer):
            pass


def page_size_of(header: bytes) -> int:
    """Returns the main file's page size. 65536 does not fit the field, and is stored as 1."""
    stored = int.from_bytes(header[_PAGE_SIZE], "big")
    return _MAX_PAGE_BYTES if stored == 1 else stored


def write_wal(path: Path, pages: Mapping[int, bytes], page_count: int) -> None:
    """Durably writes a WAL with one transaction, after which the database has `page_count`
    pages."""
    page_size = len(next(iter(pages.values())))
    salts = secure_rng.randbytes(_WAL_SALTS.stop - _WAL_SALTS.start)
    # The last of these words counts the checkpoints.
    header = struct.pack(">4I", _WAL_MAGIC, _WAL_VERSION, page_size, 0) + salts
    order = _byte_order(header)
    running = _checksum(header, (0, 0), order)
    create_file(path)
    with path.open("wb") as file:
        file.write(header + struct.pack(">II", *running))
        for position, number in enumerate(sorted(pages), start=1):
            frame = struct.pack(">II", number, page_count if position == len(pages) else 0)
            running = _checksum(frame + pages[number], running, order)
            file.write(frame + salts + struct.pack(">II", *running) + pages[number])
        file.flush()
        system.fsync(file.fileno())


def scan_wal(content: bytes) -> WalScan | None:
    """Verifies the frames of a WAL. Returns None if it has no valid header."""
    header = content[:_WAL_HEADER_BYTES]
    if not _is_wal_header(header):
        return None
    page_size = int.from_bytes(header[_WAL_PAGE_SIZE], "big")
    salts = header[_WAL_SALTS]
    frames = list(_frames(content, page_size))
    verifier = _FrameVerifier(content, frames, page_size)
    valid_count = verifier.count_valid()
    damage = ""
    if verifier.is_durable(valid_count):
        damage = f"frame {valid_count + 1} is altered, and durable writes follow it"

    commit_ends = (number + 1 for number in range(valid_count) if frames[number].database_size)
    committed_count = max(commit_ends, default=0)
    pages = {}
    end = _WAL_HEADER_BYTES
    for frame in frames[:committed_count]:
        pages[frame.page] = end + FRAME_HEADER_BYTES
        end += FRAME_HEADER_BYTES + page_size
    has_remains = any(frame.salts == salts for frame in frames[committed_count:])
    return WalScan(pages, end, has_remains, damage)


def unverified_pages(content: bytes, page_size: int) -> dict[int, int]:
    """Works like `WalScan.pages` for a damaged WAL: it ignores all checksums."""
    frames = list(_frames(content, page_size))
    has_header = _is_wal_header(content[:_WAL_HEADER_BYTES])
    salts = content[_WAL_SALTS] if has_header or not frames else frames[0].salts
    committed: dict[int, int] = {}
    transaction: dict[int, int] = {}
    for number, frame in enumerate(frames):
        if frame.salts == salts:
            start = _WAL_HEADER_BYTES + number * (FRAME_HEADER_BYTES + page_size)
            transaction[frame.page] = start + FRAME_HEADER_BYTES
            if frame.database_size:
                committed |= transaction
                transaction = {}
    return committed


def _truncate_wal(path: Path, size: int) -> None:
    """Removes what a power loss has left of the last transaction.

    SQLite ignores those frames and overwrites them one by one, with the same salts. After a second
    power loss they would look like durable writes that follow a bad frame.
    """
    with path.open("r+b") as file:
        file.truncate(size)
        system.fsync(file.fileno())


def _sync_wal(path: Path) -> None:
    """Completes the last commit of a process that was killed before its sync ended.

    SQLite would append to it without a sync. A power loss could then tear it and keep later frames.
    """
    with path.open("rb") as file:
        system.fsync(file.fileno())


def _byte_order(wal_header: bytes) -> str:
    """Returns the `struct` prefix for the byte order of the WAL's checksums."""
    magic = int.from_bytes(wal_header[_WAL_MAGIC_FIELD], "big")
    return ">" if magic & _WAL_BIG_ENDIAN_BIT else "<"


def _is_wal_header(header: bytes) -> bool:
    if len(header) < _WAL_HEADER_BYTES:
        return False
    magic, version, page_size, _sequence, _salt1, _salt2, *checksums = struct.unpack(">8I", header)
    if magic & ~_WAL_BIG_ENDIAN_BIT != _WAL_MAGIC or version != _WAL_VERSION:
        return False
    if not _MIN_PAGE_BYTES <= page_size <= _MAX_PAGE_BYTES:
        return False
    return _checksum(header[:_WAL_CHECKSUM_OFFSET], (0, 0), _byte_order(header)) == tuple(checksums)


def _frames(content: bytes, page_size: int) -> Iterator[Frame]:
    """Yields the header of each complete frame in the WAL."""
    frame_bytes = FRAME_HEADER_BYTES + page_size
    for start in range(_WAL_HEADER_BYTES, len(content) - frame_bytes + 1, frame_bytes):
        page, size, salts, first, second = struct.unpack_from(">II8sII", content, start)
        yield Frame(page, size, salts, (first, second))


class _FrameVerifier:
    """Tells this WAL's writes from what they overwrite. Frames are numbered from 0."""

    def __init__(self, content: bytes, frames: list[Frame], page_size: int) -> None:
        self._content = content
        self._frames = frames
        self._frame_bytes = FRAME_HEADER_BYTES + page_size
        self._order = _byte_order(content)
        self._salts = content[_WAL_SALTS]
        """Frames with other salts are left over from before the WAL was last restarted."""

    def count_valid(self) -> int:
        """Returns how many leading frames are intact."""
        total = len(self._frames)
        return next((number for number in range(total) if not self._is_intact(number)), total)

    def is_durable(self, number: int) -> bool:
        """Returns whether a later transaction proves that this frame was synced.

        SQLite writes the frames after a commit only once that commit is durable. They need not be
        intact, because the damage in question may have reached them too.
        """
        for later in range(number, len(self._frames)):
            if self._is_commit(later):
                return any(frame.salts == self._salts for frame in self._frames[later + 1 :])
        return False

    def _is_commit(self, number: int) -> bool:
        frame = self._frames[number]
        if frame.salts != self._salts or not frame.database_size:
            return False
        # In one frame of 64, a sector ends just before the salts. A power loss can then keep them,
        # and leave the database size of an earlier WAL's commit in front of them.
        is_split = (self._start(number) + _FRAME_SALTS_OFFSET) % _SECTOR_BYTES == 0
        return not is_split or self._is_intact(number)

    def _is_intact(self, number: int) -> bool:
        """Returns whether a frame has this WAL's salts and the right checksum.

        Each checksum continues from the one stored before it, the first from the header's.
        """
        frame = self._frames[number]
        if frame.salts != self._salts or not frame.page:
            return False
        previous: tuple[int, int] = (
            self._frames[number - 1].checksums
            if number
            else struct.unpack_from(">II", self._content, _WAL_CHECKSUM_OFFSET)
        )
        start = self._start(number)
        header = self._content[start : start + _FRAME_SALTS_OFFSET]
        page = self._content[start + FRAME_HEADER_BYTES : start + self._frame_bytes]
        return _checksum(header + page, previous, self._order) == frame.checksums

    def _start(self, number: int) -> int:
        return _WAL_HEADER_BYTES + number * self._frame_bytes


def _checksum(data: bytes, seed: tuple[int, int], order: str) -> tuple[int, int]:
    """Returns SQLite's WAL checksum of `data`, which consists of pairs of 32-bit words."""
    first, second = seed
    words = iter(struct.unpack(f"{order}{len(data) // _WORD_BYTES}I", data))
    # A start after a crash sums megabytes. Masking only the result saves a third of that time.
    # Both arguments of `zip` are one iterator, so it yields consecutive pairs.
    for even, odd in zip(words, words, strict=True):
        first += even + second
        second += odd + first
    return first & _WORD_MASK, second & _WORD_MASK
