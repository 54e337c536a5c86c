"""Erases purged key history from this member's database file.

A purge (_statemachine/purges.py) only hides old values. Their bytes can remain in several places:

| place | how it is erased |
| --- | --- |
| compacted v3 rows | by the background sweep, which this module waits for |
| the stored snapshot, with v2's recent events | by taking a new one and releasing older ones |
| the Raft log | by compacting it past the purge and the entries that share a row with it |
| replaced v3 stores, and deleted keys in the stored index | by deleting them |
| the key history tables | by `scrub`, one span at a time |
| etcd's files, after a start on them | by `erase_other_copies` |
| free pages, unused parts of pages, the write-ahead log | by copying the database file |

Erasure is due as long as ERASED_FILE does not contain the index of the last purge. So it is
repeated after a crash, and it also runs on a member that received the purge in a snapshot.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

from vard_http._replica.server_replica import ServerReplica
from vard_http._statemachine.purges import PurgeApplier
from vard_http._storage import StorageError
from vard_http._util.files import atomic_write
from vard_http._util.logger import Logger
from vard_http._util.periods import next_period

log = Logger("history")

ERASED_FILE: Final = "history-erased"
"""This file in the data directory holds the log index of the last erased purge, in decimal."""

POLL_SECONDS: Final = 0.2
RETRY_SECONDS: Final = 5.0

REWRITE_BYTES_PER_SECOND: Final = 25 << 20
"""Members use this conservative estimate of the speed to stagger the copying of their files."""


class HistoryEraser:
    """The background task that erases each purge from the database file.

    `erased` is the log index of the last purge that it has finished. `error` explains why a later
    purge is not finished yet, or is empty.
    """

    def __init__(
        self,
        replica: ServerReplica,
        erase_other_copies: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._erase_other_copies = erase_other_copies
        self._replica = replica
        (self._purges,) = (
            applier for applier in replica.machine.appliers if isinstance(applier, PurgeApplier)
        )
        self._path = Path(replica.settings.data_dir, ERASED_FILE)
        self.erased = 0
        self.error = ""
        self._rows_deleted_index = 0
        """The rows of the purge with this index are deleted, so a retry only has to copy."""
        with contextlib.suppress(OSError, ValueError):  # Without the file, the work is repeated.
            self.erased = int(self._path.read_bytes())

    async def run(self) -> None:
        """Erases every new purge, until the task is cancelled."""
        while True:
            await (asyncio.sleep(RETRY_SECONDS) if self.error else next_period(POLL_SECONDS))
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
                self.erased = index
                self.error = ""
                log.info("purged history is erased", index=index)

    async def _erase(self, index: int) -> None:
        replica = self._replica
        storage = replica.storage
        if self._rows_deleted_index != index:
            await self._delete_rows()
            self._rows_deleted_index = index
        if self._erase_other_copies is not None:
            await self._erase_other_copies()
        # Check the space first: this is retried forever, and each attempt may change the leader.
        await replica.disk.run_job(storage.require_space_for_copy)
        await self._stagger_rewrite()
        await replica.disk.run_job(storage.rewrite)
        await asyncio.to_thread(self._record, index)

    async def _delete_rows(self) -> None:
        """Deletes every row of the database that may hold a purged value."""
        replica = self._replica
        storage = replica.storage
        await self._wait_for_sweep()
        last_index = await self._snapshot()
        while await replica.disk.run_job(partial(storage.compact, last_index)):
            pass
        number: int | None = 0
        while number is not None:
            number = await replica.disk.run_job(partial(storage.erase_deleted_keys, number))
        # A follower that is receiving an older snapshot restarts with the new one.
        while await replica.disk.run_job(storage.release_snapshots):
            pass
        for span in await replica.disk.run_job(storage.history.spans):
            await replica.disk.run_job(partial(storage.history.scrub, span))

    async def _wait_for_sweep(self) -> None:
        """Waits until the compacted rows that the purge covers are deleted, in all stores."""
        applier = self._replica.v3
        compacted = applier.store.revisions.compacted
        while True:
            if applier.has_swept(compacted) and not self._replica.storage.has_other_stores:
                return
            await asyncio.sleep(POLL_SECONDS)

    async def _snapshot(self) -> int:
        """Waits until a snapshot covers the whole current log, and returns the log's last index."""
        state = self._replica.raft.state
        index = state.log.last_index
        while True:
            # A new leader may have replaced uncommitted entries with fewer.
            index = min(index, state.log.last_index)
            self._replica.disk.request_snapshot(index)
            # During a write, the core's snapshot may be ahead of the stored one. So read it in a
            # storage job, which runs between two writes.
            if await self._replica.disk.run_job(lambda: state.snapshot.index) >= index:
                return index
            await asyncio.sleep(POLL_SECONDS)

    async def _stagger_rewrite(self) -> None:
        """Waits so that members copy their files one at a time, as none acknowledges meanwhile.

        A leader also transfers its leadership if the copy would take long.
        """
        replica = self._replica
        seconds = replica.storage.file_bytes / REWRITE_BYTES_PER_SECOND
        members_before = sum(other < replica.me for other in replica.cluster.members)
        await asyncio.sleep(seconds * members_before)
        if seconds > replica.settings.election_timeout / 2:
            await replica.leadership.transfer()

    def _record(self, index: int) -> None:
        """Writes `index` to ERASED_FILE."""
        with atomic_write(self._path) as file:
            file.write(b"%d\n" % index)
