"""Compacts the oldest revisions when they take the store beyond a capacity."""

import asyncio
import contextlib
import math
import weakref
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from vard_http._api.v3.backend.proposals import Proposer
from vard_http._api.v3.backend.quota_recovery.measuring import old_bytes_of, total_deleted
from vard_http._api.v3.backend.quota_recovery.monitor import ResourceMonitor
from vard_http._api.v3.backend.quota_recovery.policy import (
    Resource,
    Usage,
    bytes_to_compact,
)
from vard_http._protobuf.messages import AlarmType, CompactionRequest
from vard_http._replica import ReplicaError, ServerReplica, await_callback
from vard_http._replica.write_limits import LOCK_LEVEL, RESERVE
from vard_http._statemachine.mvcc.auth.auth_store import ROOT
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util.logger import Logger

log = Logger("quota")

MIN_REVISION_AGE_SECONDS: Final = 5.0
"""A revision stays readable this long, for paged lists and for watchers that lag."""

URGENT_REVISION_AGE_SECONDS: Final = 1.0
"""Replaces that while writes wait for a compaction, because clients give up after five seconds."""

_MAX_COMPACTED_ROWS: Final = 100_000
"""Counting more rows would stall the event loop, and a step of this size is cheap enough."""

_LOG_INTERVAL_SECONDS: Final = 600

_PROPOSER_ADDRESS: Final = "quota"
"""With an address, a compaction is applied as a client's: not on a standby, nor behind a fence."""


def _can_compact(replica: ServerReplica) -> bool:
    """Returns False in the states in which every write fails when it is applied."""
    return not (replica.is_standby or replica.mvcc.alarms.has(AlarmType.CORRUPT))


class Reclaimer:
    """Proposes the compactions for one resource. Every member does, as their limits may differ."""

    def __init__(
        self,
        replica: ServerReplica,
        proposer: Proposer,
        monitor: ResourceMonitor,
        update_size: Callable[[], Awaitable[ReplicaError | None]],
    ) -> None:
        self._replica = replica
        self._proposer = proposer
        self._monitor = monitor
        self._update_size = update_size
        self._revisions: deque[tuple[float, int]] = deque()
        """The time and the revision of each recent tick."""
        self._old_enough = 0
        """The last revision that may be compacted."""
        self._peaks: deque[tuple[int, float]] = deque()
        """Has revisions, each with the most live data up to it. The sizes fall."""
        # The live data, and the total of deleted values, at the last look.
        self._live = 0
        self._deleted = -math.inf
        self._store: weakref.ref[MvccStore] | None = None
        """A store that a snapshot replaces must not stay in memory."""
        self._task: asyncio.Task[None] | None = None
        self._next_log_at = 0.0

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def tick(self) -> None:
        """Starts a compaction if one is due. After a failure, the next tick tries again."""
        now = self._replica.clock.monotonic()
        self._revisions.append((now, self._replica.mvcc.revisions.revision))
        age = URGENT_REVISION_AGE_SECONDS if self._delays_writes() else MIN_REVISION_AGE_SECONDS
        while self._revisions[0][0] <= now - age:
            _, self._old_enough = self._revisions.popleft()
        if (self._task is None or self._task.done()) and self._revision_to_compact():
            self._task = asyncio.create_task(self._compact())

    def _delays_writes(self) -> bool:
        is_memory = self._monitor.resource is Resource.MEMORY
        is_blocking = is_memory and self._replica.key_memory.blocking_bytes() > 0
        return is_blocking or self._monitor.usage().needs_backpressure

    def bytes_due(self) -> float:
        """Returns how many bytes of old values should be freed, once they are old enough."""
        usage = self._monitor.usage()
        baseline = self._update_baseline(usage)
        due = bytes_to_compact(usage, baseline)
        if self._monitor.resource is Resource.MEMORY:
            blocking = self._replica.key_memory.blocking_bytes()
            due = max(due, min(blocking, RESERVE * usage.capacity))
        return due if _can_compact(self._replica) else 0

    def _revision_to_compact(self) -> int:
        """Returns the revision to compact at, or 0 until a whole step is due and old enough."""
        revisions = self._replica.mvcc.revisions
        if not (wanted := self.bytes_due()):
            return 0
        revision = freed = 0
        for count, row in enumerate(revisions.obsolete.readable()):
            if freed >= wanted or count == _MAX_COMPACTED_ROWS:
                return revision
            if row.revision > self._old_enough:
                break
            revision = row.revision
            freed += old_bytes_of(row, self._monitor.resource)
        return revision if freed >= min(wanted, RESERVE * self._monitor.usage().capacity) else 0

    def _update_baseline(self, usage: Usage) -> float:
        """Returns the most live data of any revision that is still readable.

        All that was deleted since the last look may have been live together, as a member that lags
        applies much at once. But live data cannot have grown beyond the last level.
        """
        replica = self._replica
        revisions = replica.mvcc.revisions
        peaks = self._peaks
        if self._store is None or self._store() is not replica.mvcc:
            # After a start or a snapshot, any old value may be a deleted key's.
            peaks.clear()
            self._deleted = -math.inf
            # Until the member has published itself, it may still be replaying its log.
            self._store = weakref.ref(replica.mvcc) if replica.published.done() else None
        deleted = total_deleted(revisions, self._monitor.resource)
        together = usage.live + min(usage.old, deleted - self._deleted)
        peak = max(self._live, min(together, LOCK_LEVEL * usage.capacity))
        if peak > usage.live:
            while peaks and peaks[-1][1] <= peak:
                peaks.pop()
            peaks.append((revisions.current, peak))
        self._live = usage.live
        self._deleted = deleted
        while peaks and peaks[0][0] <= revisions.compacted:
            peaks.popleft()
        return max(usage.live, peaks[0][1]) if peaks else usage.live

    async def _compact(self) -> None:
        """Proposes a compaction if one is still due, as another member may just have compacted."""
        if await self._update_size() is not None or not (revision := self._revision_to_compact()):
            return
        request = CompactionRequest(revision=revision)
        with contextlib.suppress(StatusError):
            await await_callback(
                partial(self._proposer.propose, request, _PROPOSER_ADDRESS, user=ROOT)
            )
            now = self._replica.clock.monotonic()
            if now >= self._next_log_at:
                self._next_log_at = now + _LOG_INTERVAL_SECONDS
                log.info("compacting the oldest revisions to make room", revision=revision)
