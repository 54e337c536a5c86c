"""Removing the bytes of purged history from this member's database (see statemachine/purges.py).

| where an old value can be | what removes it |
| --- | --- |
| v3's rows that a compaction has freed | the sweep, which is waited for |
| the stored snapshot, with v2's recent events | a new snapshot, and the release of older ones |
| the Raft log | its compaction, up to the purge and the entries stored in one row with it |
| the tables of the history | `scrub`, a span at a time |
| free pages, unused parts of pages, the write-ahead log | the defragmentation at the end |

The work is due while the file `ERASED_FILE` does not name the last purge, so it is done again after
a crash, and by a member that learns of the purge from a snapshot.
"""

import asyncio
import contextlib
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from vard_http.files import atomic_write
from vard_http.replica.start import ServerReplica
from vard_http.statemachine.purges import PurgeApplier
from vard_http.storage import StorageError

log = structlog.get_logger("history")

ERASED_FILE: Final = "history-erased"
"""In the data directory: the log index of the last purge whose bytes are gone, in decimal."""

POLL_SECONDS: Final = 0.2
RETRY_SECONDS: Final = 5.0

DEFRAGMENT_BYTES_PER_SECOND: Final = 25 << 20
"""A cautious estimate for a defragmentation, by which members keep theirs apart."""


class HistoryEraser:
    """`erased` is the index of the last purge that is finished here, `error` why a later is not."""

    def __init__(self, node: ServerReplica) -> None:
        self._replica = node
        (self._purges,) = (part for part in node.machine.appliers if isinstance(part, PurgeApplier))
        self._path = Path(node.settings.data_dir, ERASED_FILE)
        self.erased = 0
        self.error = ""
        self._rows_deleted_index = 0
        """The last purge of which only the defragmentation was left to do."""
        with contextlib.suppress(OSError, ValueError):  # then the work is merely done again
            self.erased = int(self._path.read_bytes())

    async def run(self) -> None:
        """Erase whenever that is due, until cancelled."""
        while True:
            await asyncio.sleep(RETRY_SECONDS if self.error else POLL_SECONDS)
            index = self._purges.index
            if index in (0, self.erased):
                continue
            try:
                await self._erase(index)
            except (StorageError, OSError) as error:
                if not self.error:
                    log.warning("purged history is not erased yet", cause=str(error))
                self.error = str(error)
            else:
                self.erased, self.error = index, ""
                log.info("purged history is erased", index=index)

    async def _erase(self, index: int) -> None:
        node, storage = self._replica, self._replica.storage
        if self._rows_deleted_index != index:
            await self._delete_rows()
            self._rows_deleted_index = index
        # Without room this is repeated for ever, and each attempt would cost an election.
        await node.run_storage_job(storage.require_space_for_copy)
        await self._stagger_defragmentation()
        await node.run_storage_job(storage.defragment)
        await asyncio.to_thread(self._record, index)

    async def _delete_rows(self) -> None:
        """Delete every row of the database that may hold a purged value."""
        node, storage = self._replica, self._replica.storage
        await self._wait_for_sweep()
        logged = await self._snapshot()
        while await node.run_storage_job(partial(storage.compact, logged)):
            pass
        await node.run_storage_job(partial(storage.discard_received, logged))
        # A follower that is being sent an older snapshot begins again with the new one.
        while await node.run_storage_job(storage.release_snapshots):
            pass
        for span in await node.run_storage_job(storage.history.spans):
            await node.run_storage_job(partial(storage.history.scrub, span))

    async def _wait_for_sweep(self) -> None:
        """Wait until the rows that earlier compactions have freed are deleted."""
        part = self._replica.v3
        compacted = part.store.revisions.compacted
        while True:
            revisions = part.store.revisions  # a leader's snapshot may replace them
            if revisions.swept_to >= compacted and not revisions.rows.pending_drops:
                return
            await asyncio.sleep(POLL_SECONDS)

    async def _snapshot(self) -> int:
        """Have a snapshot cover the whole log as it is now; return the index where that ends."""
        state = self._replica.raft.state
        index = state.log.last_index
        while True:
            # Entries that were not committed may have been replaced by fewer.
            index = min(index, state.log.last_index)
            self._replica.request_snapshot(index)
            # Between turns the core's snapshot is the stored one; during a write it may be ahead.
            if await self._replica.run_storage_job(lambda: state.snapshot.index) >= index:
                return index
            await asyncio.sleep(POLL_SECONDS)

    async def _stagger_defragmentation(self) -> None:
        """Let members defragment one after another: each is out of the cluster meanwhile."""
        node = self._replica
        seconds = node.storage.file_bytes / DEFRAGMENT_BYTES_PER_SECOND
        await asyncio.sleep(seconds * sum(other < node.me for other in node.cluster.members))
        if seconds > node.settings.election_timeout / 2:
            await node.leadership.transfer()

    def _record(self, index: int) -> None:
        with atomic_write(self._path) as file:
            file.write(b"%d\n" % index)
