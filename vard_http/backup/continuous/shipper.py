"""Uploads segments and full backups during one term of a leader.

Only committed entries are shipped, and no file is overwritten. So an upload that ends after its
leader was deposed does no harm: it overlaps with those of the next leader.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from vard_http.backup.background.preconditions import require_current_data
from vard_http.backup.background.status import BackupStatus
from vard_http.backup.background.threads import in_thread, stream_to_thread
from vard_http.backup.continuous.backlog import Backlog
from vard_http.backup.continuous.observer import Moment, Version, observe
from vard_http.backup.continuous.pieces import FULL, SEGMENT, Piece, segments_after
from vard_http.backup.continuous.segment import VERSION, SegmentHeader, write_segment
from vard_http.backup.continuous.timeline import TimelineFiles
from vard_http.backup.endpoint import backup_parts
from vard_http.backup.places.transfer import Destination
from vard_http.replica import ServerReplica, await_callback
from vard_http.statemachine import ApplierCommand, backup_progress
from vard_http.statemachine.backup_progress import BackupProgress, Origin
from vard_http.util.logger import Logger

log = Logger("backup")

SHIP_INTERVAL_SECONDS: Final = 2.0

SEGMENT_BYTES: Final = 8 << 20
"""A backlog of this size is shipped at once, even if its entries have changed nothing."""

SURVEY_INTERVAL_SECONDS: Final = 60.0
"""The files are listed this often, to notice that one was deleted."""

_SURVEY_SECONDS_PER_SEGMENT: Final = 0.05
"""Spaces out long listings, so that they take well under 1% of the leader's time."""

_RETRY_BYTES_PER_SECOND: Final = 4 << 20
"""Full backups that fail are repeated at this average rate, which clients do not notice."""

_CHECKS_PER_INTERVAL: Final = 10
_TIMELINE_BITS: Final = 48


class Schedule(NamedTuple):
    interval_ns: int
    keep: int


class Shipper:
    """Runs three loops, so that neither a full backup nor its deletions delay the segments."""

    def __init__(
        self,
        replica: ServerReplica,
        backlog: Backlog,
        destination: Destination,
        schedule: Schedule,
        status: BackupStatus,
        origin: Origin,
    ) -> None:
        """The replica must be a leader that has applied the entries of all earlier terms."""
        self._replica = replica
        self._clock = replica.clock
        self._backlog = backlog
        self._destination = destination
        self._schedule = schedule
        self._status = status
        self._origin = origin
        self._replicated = replica.machine.backup
        self._progress = self._replicated.progress
        """Is ahead of the replicated progress until `_replicate` has run."""
        self._full: Piece | None = None
        self._full_version: Version | None = None
        self._shipped_version: Version | None = None
        self._next_survey = 0.0
        self._next_full_attempt = 0.0
        self._pruned_for: Piece | None = None

    async def run(self) -> None:
        """Runs until cancelled. A failure is recorded, and its step is repeated."""
        while not await self._attempt("continuous backup", self._resume):  # noqa: ASYNC110
            await asyncio.sleep(SHIP_INTERVAL_SECONDS)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._ship_forever())
            tasks.create_task(self._repeat("backup", self._back_up_if_due))
            tasks.create_task(self._repeat("deleting old backups", self._prune))

    async def _attempt(self, activity: str, step: Callable[[], Awaitable[None]]) -> bool:
        try:
            await step()
        except Exception as error:
            self._status.record_failure(activity, error)
            return False
        self._status.record_success(activity)
        return True

    async def _repeat(self, activity: str, step: Callable[[], Awaitable[None]]) -> None:
        while True:
            await self._attempt(activity, step)
            await asyncio.sleep(SHIP_INTERVAL_SECONDS)

    @property
    def _files(self) -> TimelineFiles:
        progress = self._progress
        return TimelineFiles(self._destination.place, progress.cluster_id, progress.timeline)

    @property
    def _has_base(self) -> bool:
        """Returns whether the current chain has a full backup, without which it is of no use."""
        return self._full is not None and self._full.chain == self._progress.chain

    def _observe(self) -> Moment:
        return observe(self._replica, self._backlog)

    # Where to continue.

    async def _resume(self) -> None:
        self._replica.machine.require_supported(backup_progress.KIND)
        if self._progress.cluster_id != self._replica.cluster_id or await self._has_diverged():
            # The member noted its origin before it had applied its stored log.
            revision = max(self._origin.revision, self._progress.revision)
            self._progress = BackupProgress(
                cluster_id=self._replica.cluster_id,
                timeline=secrets.randbits(_TIMELINE_BITS) + 1,
                parent=self._progress.timeline,
                origin=Origin(revision, self._origin.time_ns) if self._progress.timeline else None,
            )
            self._start_chain("this is a new timeline")
            # The origin must survive a restart, even if the place is down until then.
            await self._replicate()
        await self._survey()
        await self._replicate()
        await in_thread(self._files.discard_unfinished, SEGMENT)

    async def _has_diverged(self) -> bool:
        """Returns whether the files have entries that this cluster has lost.

        That happens after --force-new-cluster, and if all disks go back to an earlier image.
        """
        full, segments = await in_thread(self._files.newest)
        await self._replica.read_barrier()
        self._observe()
        pieces = filter(None, [full, *segments])
        return any(self._backlog.contradicts(piece.index, piece.checksum) for piece in pieces)

    async def _survey(self) -> None:
        """Starts a new chain unless the files lead to where this one has come."""
        before = self._progress
        full, segments = await in_thread(self._files.newest)
        pause = max(SURVEY_INTERVAL_SECONDS, len(segments) * _SURVEY_SECONDS_PER_SEGMENT)
        self._next_survey = self._clock.monotonic() + pause
        self._full = full
        if full is None:
            self._progress = replace(self._progress, time_ns=0, fingerprint=0)
            return
        *_, last = full, *segments_after(full.index, segments)
        if last.index < before.index:
            self._progress = replace(self._progress, time_ns=last.time_ns, fingerprint=0)
            self._start_chain(f"the files end at entry {last.index}")

    def _start_chain(self, reason: str) -> None:
        log.info("continuous backup starts with a full backup", reason=reason)
        now = self._observe()
        self._progress = replace(
            self._progress, chain=now.index, index=now.index, checksum=now.checksum
        )

    async def _replicate(self) -> None:
        if self._progress != self._replicated.progress:
            command = ApplierCommand(backup_progress.KIND, backup_progress.encode(self._progress))
            await await_callback(partial(self._replica.propose_as_leader, command))

    # Segments.

    async def _ship_forever(self) -> None:
        while True:
            due = self._clock.monotonic() + SHIP_INTERVAL_SECONDS
            has_succeeded = await self._attempt("continuous backup", self._ship)
            while self._clock.monotonic() < due:
                await asyncio.sleep(SHIP_INTERVAL_SECONDS / _CHECKS_PER_INTERVAL)
                if has_succeeded and self._backlog.size >= SEGMENT_BYTES:
                    break

    async def _ship(self) -> None:
        now = self._observe()
        before = self._progress
        # Segments must reach a later full backup, or an idle time before it would look like a gap.
        is_behind_full = self._full is not None and before.chain < before.index < self._full.index
        is_due = self._has_base and (is_behind_full or now.version != self._shipped_version)
        if before.index < self._backlog.after:
            self._start_chain(f"the entries after {before.index} are no longer in memory")
        elif now.index > before.index and (is_due or self._backlog.size >= SEGMENT_BYTES):
            piece = self._piece(SEGMENT, now, after=before.index)
            excluded = self._replica.key_history.excluded
            header = SegmentHeader(VERSION, piece.stem, before.checksum, excluded)
            # A traceback would keep the entries alive until the next garbage collection.
            with closing(write_segment(header, self._backlog.records_after(before.index))) as parts:
                await in_thread(self._destination.store, piece.name, parts)
            if self._progress.chain == piece.chain:
                self._progress = replace(self._progress, index=now.index, checksum=now.checksum)
                self._record_restorable(now)
        await self._replicate()

    def _record_restorable(self, moment: Moment) -> None:
        if self._has_base:
            self._shipped_version = moment.version
            self._progress = replace(
                self._progress,
                time_ns=moment.time_ns,
                fingerprint=moment.version.fingerprint,
                revision=moment.revision,
            )

    def _piece(self, kind: str, moment: Moment, after: int = 0) -> Piece:
        return Piece(
            cluster_id=self._progress.cluster_id,
            timeline=self._progress.timeline,
            kind=kind,
            index=moment.index,
            time_ns=moment.time_ns,
            revision=moment.revision,
            after=after,
            chain=self._progress.chain,
            checksum=moment.checksum,
            parent=self._progress.parent,
            origin=self._progress.origin,
            is_first=self._full is None and not self._progress.full_time_ns,
            is_encrypted=bool(self._destination.recipients.suffix),
        )

    # Full backups.

    async def _back_up_if_due(self) -> None:
        if self._clock.monotonic() >= self._next_survey:
            await self._survey()
        if not self._is_full_due():
            return
        await asyncio.sleep(max(0, self._next_full_attempt - self._clock.monotonic()))
        await self._replicate()
        await in_thread(self._files.discard_unfinished, FULL)
        await require_current_data(self._replica)
        started = self._next_full_attempt = self._clock.monotonic()
        with closing(await backup_parts(self._replica)) as parts:
            moment = self._observe()
            piece = self._piece(FULL, moment)
            store = partial(self._destination.store, piece.name)
            size = await stream_to_thread(self._replica, self._charge_retry(parts), store)
        # Backups that take longer than the interval must leave time for compactions.
        finished = self._clock.monotonic()
        self._next_full_attempt = finished + min(finished - started, SURVEY_INTERVAL_SECONDS)
        log.info("backup written", path=self._destination.place.path(piece.name), bytes=size)
        had_base = self._has_base
        self._full = replace(piece, size=size)
        self._full_version = moment.version
        self._progress = replace(self._progress, full_time_ns=piece.time_ns, full_bytes=size)
        if not had_base:
            self._record_restorable(moment)
        await self._replicate()

    def _is_full_due(self) -> bool:
        if self._full is None or not self._has_base:
            return True
        now = self._observe()
        # A clock that was set back must not suspend the backups.
        is_old = abs(now.time_ns - self._full.time_ns) >= self._schedule.interval_ns
        return is_old and now.version != self._full_version

    def _charge_retry(self, parts: Iterator[bytes]) -> Iterator[bytes]:
        for part in parts:
            self._next_full_attempt += len(part) / _RETRY_BYTES_PER_SECOND
            yield part

    async def _prune(self) -> None:
        full = self._full
        if full != self._pruned_for:
            await in_thread(self._files.prune, self._schedule.keep)
            self._pruned_for = full
