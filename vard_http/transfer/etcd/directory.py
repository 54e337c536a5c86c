"""A stopped member's data directory: its newest snapshot, and the log behind that."""

import fcntl
import hashlib
import os
import struct
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO, Final

from vard_http.auth import TAKEN_HASH
from vard_http.config.identity import format_id
from vard_http.machine import ServerMachine
from vard_http.machine.bookkeeping import read_cluster
from vard_http.mvcc.part import V3
from vard_http.mvcc.revisions import FIRST_REVISION
from vard_http.store import Directory, Store
from vard_http.transfer import TransferError
from vard_http.transfer.backup import Content
from vard_http.transfer.etcd.database import read_database, scratch_part
from vard_http.transfer.etcd.messages import Position
from vard_http.transfer.etcd.requests import replay_log
from vard_http.transfer.etcd.snapshot import restore_snapshot
from vard_http.transfer.etcd.wal import entries_after, read_wal, wal_files

_READ_LOCK: Final = struct.pack("hhqqi0q", fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0)
_PAGE: Final = 4096


def read_data_directory(data_dir: Path, wal_dir: Path | None = None) -> Content:
    """Read both APIs' data in `data_dir`, whose etcd must not run; nothing in it changes.

    The whole log counts, its end that is not known to be committed too: each entry of it may have
    been acknowledged. Raises TransferError, OSError.
    """
    logs = wal_dir or data_dir / "member" / "wal"
    if not logs.is_dir():
        raise TransferError(f"{data_dir} is not a data directory of etcd: there is no {logs}")
    files = wal_files(logs)
    with ExitStack() as held, scratch_part() as part:
        for path in files:
            _lock(held.enter_context(path.open("rb")))
        return _read(data_dir, files, part)


def read_snapshot_file(path: Path) -> Content:
    """What `etcdctl snapshot save` wrote: the v3 API's data. Raises TransferError, OSError.

    Its last bytes are the SHA-256 of the others; a copy of etcd's database file has none.
    """
    size, digest = path.stat().st_size, hashlib.sha256()
    with path.open("rb") as file:
        for _ in range(size // _PAGE):
            digest.update(file.read(_PAGE))
        if (end := file.read()) not in (b"", digest.digest()):
            raise TransferError(f"{path} is damaged: it ends with {end[:32].hex()}, no checksum")
    with scratch_part() as part:
        read_database(path, part)
        notes = without_costly_hashes(part)
        later = list(ServerMachine((part,)).freeze_later())
    index = max(1, part.store.applied)
    return Content(ServerMachine(), 0, index, 1, digest.hexdigest()[:8], later, notes)


def _read(data_dir: Path, files: Sequence[Path], part: V3) -> Content:
    wal = read_wal(files)
    committed = {position for position in wal.snapshots if position.index <= wal.state.commit}
    machine, start = ServerMachine(), Position(0, 0)
    store, snapshots = machine.store, data_dir / "member" / "snap"
    # etcd writes a snapshot before the log's record of it: one without that may be incomplete.
    for position in sorted(committed, reverse=True):
        path = snapshots / f"{position.term:016x}-{position.index:016x}.snap"
        if path.exists():
            restore_snapshot(store, path, position)
            start = position
            break
    if (database := snapshots / "db").exists():
        read_database(database, part)
    log = entries_after(wal.entries, start.index)
    replay_log(store, part, log)
    last = Position(log[-1].index, log[-1].term) if log else start
    if last.index < wal.state.commit:
        raise TransferError(
            f"the log of etcd ends at entry {last.index}, but {wal.state.commit} were committed;"
            " use another member's directory"
        )
    tops = map(store.peek, (b"/1", b"/2/users", b"/2/roles"))
    has_v2 = any(isinstance(top, Directory) and top.children for top in tops)
    if not has_v2 and part.store.revisions.revision == FIRST_REVISION:
        raise TransferError(f"{data_dir} holds no keys")
    notes = _notes(store, wal.member.node, last, wal.state.commit) + without_costly_hashes(part)
    later = list(ServerMachine((part,)).freeze_later())
    term = max(wal.state.term, last.term)
    return Content(machine, wal.member.cluster, last.index, term, f"{last.index:x}", later, notes)


def _notes(store: Store, member: int, last: Position, commit: int) -> list[str]:
    notes = [
        f"member {format_id(member)} of etcd, whose log ends at entry {last.index} of term"
        f" {last.term}"
    ]
    members = len(read_cluster(store).members)
    if members > 1 and last.index > commit:
        notes.append(
            f"the last {last.index - commit} entries are not known to be committed, and are kept;"
            f" of the {members} members the one with the highest term, then index, has them all"
        )
    return notes


def is_taken(password: bytes) -> bool:
    """Whether a hash is imported; with too high a bcrypt cost each check would take seconds."""
    return TAKEN_HASH.fullmatch(password.decode("latin-1")) is not None


def left_out(names: Iterable[str]) -> str:
    """The note about users whose hash is not imported."""
    return (
        f"{', '.join(sorted(names))}: the password did not come, as its bcrypt cost is above 14:"
        " `etcdctl user passwd` sets a new one"
    )


def without_costly_hashes(part: V3) -> list[str]:
    """Remove the hashes that are not imported; returns notes for the operator.

    Those of v2's users always cost the same.
    """
    names = set()
    for user in part.store.access.users.values():
        if user.password and not is_taken(user.password):
            user.password = b""
            names.add(user.name)
    reset = "; for root `vard-http backup --data-dir DIR --reset-root FILE` does"
    return [left_out(names) + reset * ("root" in names)] if names else []


def _lock(file: BinaryIO) -> None:
    """Take a read lock on a file of the log. Raises TransferError if a running etcd has it."""
    try:
        # etcd uses locks of open files, and flock(2) where the kernel lacks them.
        fcntl.fcntl(file, fcntl.F_OFD_SETLK, _READ_LOCK)
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except (BlockingIOError, PermissionError):
        raise TransferError(f"{file.name} is in use: stop its etcd first") from None
