"""Downloads and reads the source's database."""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from typing import BinaryIO, Final

from vard_http._backup.etcd.bbolt import DatabaseReader
from vard_http._protobuf import administration as admin
from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import decode
from vard_http._standby.errors import Interrupted
from vard_http._standby.local import LocalCopy, change_of, in_entries
from vard_http._standby.scratch import append_to, discard, temporary_file
from vard_http._standby.source import SourceConnection
from vard_http._statemachine.mvcc.keys.etcd_rows import read_revision_key
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION, NEVER_COMPACTED
from vard_http._statemachine.mvcc.standby.commands import Change, SetAccounts

_WRITE_BYTES: Final = 4 << 20
_DIGEST_BYTES: Final = hashlib.sha256().digest_size


class Snapshot:
    """Reads the accounts, leases and changes in a snapshot of the source.

    All methods but `changes` block. They raise TransferError and ValueError for a damaged file.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._bucket = DatabaseReader(file, "the source's snapshot").bucket
        meta = dict(self._bucket(b"meta"))
        names = meta.keys() & {b"finishedCompactRev", b"scheduledCompactRev"}
        compactions = (read_revision_key(meta[name])[0] for name in names)
        self.compacted = max(compactions, default=NEVER_COMPACTED)
        # These two are final once `changes` has ended.
        self.revision = max(FIRST_REVISION, self.compacted)
        self.bumped_to = 0

    def accounts(self) -> SetAccounts:
        auth = dict(self._bucket(b"auth"))
        return SetAccounts(
            enabled=any(auth.get(b"authEnabled", b"")),
            revision=int.from_bytes(auth.get(b"authRevision", b"")) or 1,
            users=[user for _, user in self._bucket(b"authUsers")],
            roles=[role for _, role in self._bucket(b"authRoles")],
        )

    def ttls(self) -> dict[int, int]:
        leases = (decode(admin.StoredLease, value) for _, value in self._bucket(b"lease"))
        return {lease.ID: lease.TTL for lease in leases}

    async def changes(self, after: int) -> AsyncIterator[list[Change]]:
        entries = in_entries(self._changes(after))
        while entry := await asyncio.to_thread(lambda: next(entries, None)):
            yield entry

    def _changes(self, after: int) -> Iterator[Change]:
        for bucket_key, value in self._bucket(b"key"):
            revision, position, is_deletion = read_revision_key(bucket_key)
            self.revision = max(self.revision, revision)
            if not value:
                self.bumped_to = revision  # --bump-revision writes a row without a key.
            elif revision > after:
                kv = decode(KeyValue, value)
                yield Change(kv.key, revision, position) if is_deletion else change_of(kv, position)


@asynccontextmanager
async def download(local: LocalCopy, member: SourceConnection) -> AsyncIterator[Snapshot]:
    """Downloads a member's snapshot into a temporary file, and yields it.

    Uses a connection of its own, on which no short call has to wait behind the data.
    """
    await local.governor.until_snapshot_is_due()
    file = temporary_file(local.replica)
    try:
        async with member.source.connect(member.url) as connection:
            await local.observe(connection)
            receive = partial(receive_database, connection, partial(append_to, file, local.replica))
            await local.governor.take_snapshot(connection, receive)
        yield await asyncio.to_thread(Snapshot, file)
    finally:
        await asyncio.to_thread(discard, file)


async def receive_database(
    connection: SourceConnection, write: Callable[[bytearray], object]
) -> bytes:
    """Calls `write` in a thread, and returns the SHA-256 that ends a snapshot."""
    digest = hashlib.sha256()
    buffer = bytearray()

    def write_all_but_digest() -> None:
        data = buffer[:-_DIGEST_BYTES]
        del buffer[:-_DIGEST_BYTES]
        digest.update(data)
        write(data)

    timeout = await connection.scan_seconds()
    async with connection.stream("Maintenance/Snapshot", admin.SnapshotResponse, timeout) as call:
        await call.send(admin.SnapshotRequest(), last=True)
        async for response in call:
            buffer.extend(response.blob)
            if len(buffer) >= _WRITE_BYTES:
                await asyncio.to_thread(write_all_but_digest)
    await asyncio.to_thread(write_all_but_digest)
    if buffer != digest.digest():
        raise Interrupted("the source's snapshot fails its checksum")
    return digest.digest()
