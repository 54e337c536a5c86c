"""Saves a backup where a command was told to: in a file, a directory or a bucket."""

import hashlib
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from vard_http._backup.archive import SUFFIX, ArchiveReader, Header, save_verified
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.address import (
    has_files,
    is_url,
    looks_like_file,
    open_location,
    split_address,
)
from vard_http._backup.locations.encryption import Recipients
from vard_http._backup.locations.streams import as_file
from vard_http._backup.locations.times import format_stamp
from vard_http._backup.locations.transfer import Destination
from vard_http._backup.status import progress_bar
from vard_http._util import clocks
from vard_http._util.data_directory import is_in_data_directory
from vard_http._util.files import atomic_write


class Saved(NamedTuple):
    address: str
    header: Header
    size: int

    def to_json(self) -> dict[str, object]:
        """Returns the result for `--json`, with the names that `vard-http inspect` uses."""
        return {
            "file": self.address,
            "size": self.size,
            "cluster": f"{self.header.cluster_id:x}",
            "revision": self.header.revision or None,
            "v2_index": self.header.etcd_index,
        }

    def __str__(self) -> str:
        header = self.header
        revision = f"revision {header.revision}, " if header.revision else ""
        return (
            f"{self.address}: cluster {header.cluster_id:x} at {revision}v2 index"
            f" {header.etcd_index}, {self.size} bytes (Raft index {header.raft_index}, term"
            f" {header.raft_term})"
        )


def file_address(address: str, recipients: Recipients) -> str:
    """Returns `address`, or a new name in it if it is a location. Raises as `is_location` does."""
    if address == "-":  # `backup - | gzip` would succeed, and save nothing.
        raise TransferError("a backup cannot go to standard output: give a file in place of -")
    if not is_location(address) and not _is_new_prefix(address):
        return address
    name = f"manual-{format_stamp(clocks.time_ns())}{SUFFIX}{recipients.suffix}"
    return open_location(address).path(name)


def is_location(address: str) -> bool:
    """Returns whether `address` certainly names no file. Raises TransferError and OSError."""
    location = open_location(address)
    if not is_url(address):
        if address.endswith("/"):
            os.stat(address)  # `Path` would drop the slash, and make a missing directory a file.
        return Path(address).is_dir()
    _, name = split_address(address)
    return not name or has_files(location)


def _is_new_prefix(address: str) -> bool:
    """Returns whether `address` is in a bucket, and is neither a known object nor named like one.

    An object `prod` would be confused with the backups in `prod/`, and on MinIO hide them.
    """
    parent, name = split_address(address)
    if not is_url(address) or looks_like_file(name):
        return False
    with suppress(PermissionError):
        return parent.stat(name) is None
    return True


def save_backup(address: str, recipients: Recipients, parts: Iterable[bytes]) -> Saved:
    """Stores the file only if `parts` are a complete backup. Raises TransferError and OSError."""
    remaining = iter(parts)
    received: list[bytes] = []

    def receive() -> Iterator[bytes]:
        for part in remaining:
            received.append(part)
            yield part

    def verified() -> Iterator[bytes]:
        for chunk in reader.chunks():
            advance(len(chunk))
            yield from received
            received.clear()
        yield from received

    def unverified() -> Iterator[bytes]:
        for part in chain(received, remaining):
            advance(len(part))
            yield part

    reader = ArchiveReader(as_file(receive()), "the received backup")
    with progress_bar("saving", reader.header.estimated_bytes or None) as advance:
        if is_url(address):
            location, name = split_address(address)
            size = Destination(location, recipients).store(name, verified())
            return Saved(address, reader.header, size)
        path = Path(address)
        if recipients.suffix:
            with atomic_write(path, inherits_owner=is_in_data_directory(path)) as file:
                recipients.encrypt(verified(), file.write)
        else:  # A plain file can be read again, which also verifies what was received.
            save_verified(path, unverified(), lambda size: None)
    return Saved(address, reader.header, path.stat().st_size)


def save_etcd_snapshot(address: str, recipients: Recipients, parts: Iterable[bytes]) -> int:
    """Stores the file only if its checksum is right, and returns its size. Raises as above."""
    verified = _ending_with_sha256(parts)
    if is_url(address):
        location, name = split_address(address)
        return Destination(location, recipients).store(name, verified)
    with atomic_write(Path(address), inherits_owner=False) as file:
        if recipients.suffix:
            recipients.encrypt(verified, file.write)
        else:
            file.writelines(verified)
        return file.tell()


def _ending_with_sha256(parts: Iterable[bytes]) -> Iterator[bytes]:
    digest = hashlib.sha256()
    tail = b""
    for part in parts:
        tail += part
        digest.update(tail[: -digest.digest_size])
        tail = tail[-digest.digest_size :]
        yield part
    if tail != digest.digest():
        raise TransferError("the received snapshot is incomplete or damaged")
