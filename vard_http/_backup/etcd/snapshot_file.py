"""Reads a file from `etcdctl snapshot save`: etcd's database, and then its SHA-256."""

import hashlib
import os
from collections.abc import Iterator
from contextlib import closing
from itertools import chain
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from vard_http._backup.archive_content import Chunks, Content
from vard_http._backup.errors import NoChecksum, TransferError
from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._backup.etcd.database import (
    alarm_notes,
    as_database,
    convert_database,
    missing_leases_note,
)
from vard_http._backup.etcd.v2_bucket import is_v2_withheld, restore_v2
from vard_http._backup.recovery.spool import Spool
from vard_http._backup.target_directory import scratch_parent
from vard_http._gocompat.bbolt import PAGE_BYTES
from vard_http._replica.cluster.join import RemoteMember
from vard_http._statemachine import MemberRecord, ServerMachine
from vard_http._statemachine.appliers import encode_chunk
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import encode_rows
from vard_http._storage import Identity, create_storage
from vard_http._util.files import scratch_directory

_READ_BYTES: Final = 1 << 20

_DECOMPRESSORS: Final = {
    b"\x1f\x8b": "gunzip",
    b"BZh": "bunzip2",
    b"\xfd7zXZ": "unxz",
    b"\x28\xb5\x2f\xfd": "unzstd",
    b"PK\x03\x04": "unzip",
}
"""Maps the magic number with which a compressed file begins to the program that unpacks it."""


class _Joined:
    """Holds the chunks of several sources, one after the other."""

    def __init__(self, *parts: Chunks) -> None:
        self._parts = parts

    def __len__(self) -> int:
        return sum(map(len, self._parts))

    def __iter__(self) -> Iterator[bytes]:
        return chain(*self._parts)


def read_snapshot_file(
    path: Path, target: Path | None = None, *, skip_hash_check: bool = False
) -> Content:
    """Returns the data in the file. Raises TransferError and OSError.

    Temporary files are created in or next to `target`.
    """
    with path.open("rb") as file:
        return read_snapshot(file, str(path), target, skip_hash_check=skip_hash_check)


def read_snapshot(
    file: BinaryIO, path: str, target: Path | None, *, skip_hash_check: bool
) -> Content:
    """Works like `read_snapshot_file` on an open file. Only messages use `path`."""
    _reject_compressed(file, path)
    with as_database(file, path) as database:
        digest, notes = _check_hash(file, path, skip_hash_check=skip_hash_check)
        is_verified = not notes
        if b"key" not in database.buckets:
            raise TransferError(f"{path} is damaged: it lacks the bucket with etcd's keys")
        machine = ServerMachine()
        is_from_vard_http = database.transaction <= 1  # etcd's first commit has the number 2.
        lacks_v2 = is_from_vard_http and is_v2_withheld(database)
        if is_from_vard_http:
            restore_v2(machine, database, path)
        members = _read_members(database)
        rows = Spool(target)
        kind = V3Applier.kinds[0]
        with (
            scratch_directory(scratch_parent(target)) as directory,
            closing(create_storage(directory, Identity(1, 1, "import"))) as storage,
        ):
            # The rows bypass this store, which only provides the metadata that precedes them.
            applier = V3Applier(storage.revisions)
            store = applier.store
            flaws = convert_database(
                database, store, lambda batch: rows.append(encode_chunk(kind, encode_rows(batch)))
            )
            # etcd's file may lack a consistent_index, but a store at index 0 would count as empty.
            store.applied = max(1, store.applied)
            metadata = list(ServerMachine((applier,)).freeze_appliers())
    if flaws.missing_revision and not is_verified:
        notes.append(f"warning: {path} lacks the writes of revision {flaws.missing_revision}")
    if flaws.orphans:
        notes.append(missing_leases_note(flaws.orphans))
    notes += alarm_notes(store)
    chunks = _Joined(metadata, rows)
    # 0.13 restores the same file without v2's data, and its members must not join these.
    seed = digest[:8] + ("+v2" if machine.store.index else "")
    return Content(
        machine, 0, store.applied, 1, seed, chunks, notes, lacks_v2=lacks_v2, etcd_members=members
    )


def _read_members(database: DatabaseReader) -> list[MemberRecord]:
    """Returns the members, or none if they cannot be read: a restore replaces them anyway."""
    try:
        records = database.bucket(b"members")
        members = [msgspec.json.decode(value, type=RemoteMember) for _, value in records]
    except TransferError, msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return []
    return [MemberRecord(member.id, member.peer_urls, member.name) for member in members]


def _reject_compressed(file: BinaryIO, path: str) -> None:
    file.seek(0)
    beginning = file.read(PAGE_BYTES)
    for magic, program in _DECOMPRESSORS.items():
        if beginning.startswith(magic):
            raise TransferError(f"{path} is compressed; unpack it with {program} first")


def _check_hash(file: BinaryIO, path: str, *, skip_hash_check: bool) -> tuple[str, list[str]]:
    """Returns the SHA-256 of the file's whole pages in hex, and notes. Raises TransferError."""
    size = file.seek(0, os.SEEK_END) // PAGE_BYTES * PAGE_BYTES
    digest = hashlib.sha256()
    file.seek(0)
    for at in range(0, size, _READ_BYTES):
        digest.update(file.read(min(_READ_BYTES, size - at)))
    end = file.read()
    if end == digest.digest():
        return digest.hexdigest(), []
    if skip_hash_check:
        fault = "does not match its checksum" if end else "has no checksum"
        return digest.hexdigest(), [f"{path} {fault}, which --skip-hash-check ignores"]
    if not end:
        raise NoChecksum(
            f"{path} has no checksum, so it cannot be verified. A copy of member/snap/db lacks the"
            " last writes, and may lack any if etcd was running; use a file of `etcdctl snapshot"
            " save`, or restore it at that risk with --skip-hash-check"
        )
    raise TransferError(
        f"{path} is damaged: it ends with {end[:32].hex()}, not with its checksum; use another"
        " snapshot, or --skip-hash-check"
    )
