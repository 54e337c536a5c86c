"""Hashes the keys just before a compaction removes their history.

From 3.5 on, etcd does so during each compaction. HashKV at the compacted revision then returns that
hash, together with the revision of the compaction before. After a restart, etcd hashes what the
compaction has left instead. A member does the same if hashing every compaction would be expensive.
"""

import asyncio
from collections.abc import Callable
from contextlib import closing
from typing import Final, NamedTuple

from vard_http._api.common.scans import scan
from vard_http._replica import ServerReplica
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.etcd_rows import hash_kv
from vard_http._statemachine.mvcc.keys.readers import Reader

MAX_HASHED_STORE_BYTES: Final = 16 << 20
"""Compactions of a larger store are not hashed, because that takes a pass over all its data."""


class KeysHash(NamedTuple):
    """Holds a result of HashKV. `compacted` is -1 before the first compaction."""

    hash: int
    compacted: int


class CompactionHasher:
    """Keeps the hash of the latest compaction, if the claimed version has such hashes."""

    def __init__(self, replica: ServerReplica, on_done: Callable[[], None]) -> None:
        """Starts without a hash, at the store's current compaction.

        `on_done` is called when a hash no longer keeps compacted rows from being deleted.
        """
        self._replica = replica
        self._on_done = on_done
        self._is_enabled = replica.settings.claim.hashes_compacted_revision
        self._store = replica.mvcc
        self._compacted = self._store.revisions.compacted
        self._task: asyncio.Task[KeysHash | None] | None = None

    def notice_compaction(self) -> None:
        """Starts to hash a new compaction. It must be called before any of its rows is deleted."""
        store = self._replica.mvcc
        previous = self._compacted
        if store is self._store and store.revisions.compacted == previous:
            return
        # A store from the leader's snapshot may already lack the compacted rows.
        has_rows = store is self._store
        self._store = store
        self._compacted = store.revisions.compacted
        self.close()
        if self._is_enabled and has_rows and store.size <= MAX_HASHED_STORE_BYTES:
            reader = store.revisions.readers.open(previous)
            self._task = asyncio.ensure_future(self._hash(reader, self._compacted))

    async def _hash(self, reader: Reader, revision: int) -> KeysHash | None:
        """Hashes `revision` while `reader` holds the rows. Returns None if they were lost."""
        slices = hash_kv(self._store.revisions, revision, reader.revision)
        try:
            with closing(reader):
                checksums = [crc async for crc in scan(self._replica, slices)]
                reader.check()
        except StatusError:
            return None
        self._on_done()
        return KeysHash(checksums[-1], reader.revision)

    async def hash_of(self, revision: int) -> KeysHash | None:
        """Returns the hash of the compaction at `revision`, or None if there is none.

        As in a request, 0 means the current revision even after a compaction at 0.
        """
        task = self._task
        if task is None or not 0 < revision == self._compacted:
            return None
        await asyncio.wait([task])
        return None if task.cancelled() else task.result()

    def close(self) -> None:
        """Stops hashing and forgets the last hash."""
        if self._task is not None:
            self._task.cancel()
            self._task = None
