"""Uploads segments and full backups during one term of a leader.

Only committed entries are shipped, and no file is overwritten. So an upload that ends after its
leader was deposed does no harm: it overlaps with those of the next leader.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import closing
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from vard_http._backup.continuous.audit import ACTIVITY, Audit, AuditResult
from vard_http._backup.continuous.backlog import Backlog
from vard_http._backup.continuous.observer import Moment, Version, observe
from vard_http._backup.continuous.pieces import (
    FULL,
    SEGMENT,
    Piece,
    entry_checksum,
    timeline_prefix,
)
from vard_http._backup.continuous.segment import VERSION, SegmentHeader, write_segment
from vard_http._backup.continuous.timeline import TimelineFiles
from vard_http._backup.endpoint import backup_parts
from vard_http._backup.errors import TransferError
from vard_http._backup.incarnation_tag import new_timeline_id, tag_of_timeline
from vard_http._backup.locations.transfer import Destination
from vard_http._backup.scheduled.preconditions import incarnation_tag, require_current_data
from vard_http._backup.scheduled.room import Freed, Room
from vard_http._backup.scheduled.status import BackupStatus
from vard_http._backup.scheduled.threads import store_in_thread, stream_to_thread
from vard_http._backup.scheduled.unverified import ReplacementPause
from vard_http._replica import ServerReplica, await_callback
from vard_http._statemachine import ApplierCommand, backup_progress
from vard_http._statemachine.backup_progress import BackupProgress, Origin
from vard_http._util import threads
from vard_http._util.logger import Logger
from vard_http._util.units import NANOSECONDS_PER_SECOND

log = Logger("backup")

SHIP_INTERVAL_SECONDS: Final = 2.0

SEGMENT_BYTES: Final = 8 << 20
"""A backlog of this size is shipped at once, even if its entries have changed nothing."""

AUDIT_INTERVAL_SECONDS: Final = 30.0
"""Every member audits the location this often."""

_MAX_REST_SECONDS: Final = 60.0

_RETRY_BYTES_PER_SECOND: Final = 4 << 20
"""Full backups that fail are repeated at this average rate, which clients do not notice."""

_CHECKS_PER_INTERVAL: Final = 10

_VERIFYING: Final = "verifying the backup"


class Schedule(NamedTuple):
    interval_ns: int
    keep: int


def is_own(replica: ServerReplica, progress: BackupProgress) -> bool:
    """Returns whether `progress` belongs to the replica's cluster and incarnation.

    A restored or forced cluster has inherited the progress of its origin.
    """
    owner = (progress.cluster_id, tag_of_timeline(progress.timeline))
    return owner == (replica.cluster_id, incarnation_tag(replica))


class Shipper:
    """Uploads the leader's segments and full backups.

    It runs several loops, so that no full backup, deletion or audit delays the segments.
    """

    def __init__(
        self,
        replica: ServerReplica,
        backlog: Backlog,
        destination: Destination,
        schedule: Schedule,
        status: BackupStatus,
        origin: Origin,
        audit: Audit,
        room: Room | None,
        may_expire: asyncio.Event,
    ) -> None:
        """Starts from the replicated progress.

        The replica must be a leader that has applied the entries of all earlier terms. Without a
        `room`, no backup is deleted for lack of space. None expires before `may_expire` is set.
        """
        self._replica = replica
        self._clock = replica.clock
        self._backlog = backlog
        self._room = room or Room(
            replica,
            destination.location,
            status,
            schedule.keep,
            lambda _: Freed(0, schedule.keep, 0),
        )
        self._destination = destination._replace(location=self._room.location)
        self._schedule = schedule
        self._may_expire = may_expire
        self._status = status
        self._origin = origin
        self._replicated = replica.machine.backup
        self._progress = self._replicated.progress
        """Is ahead of the replicated progress until `_replicate` has run."""
        self._full: Piece | None = None
        self._full_version: Version | None = None
        self._shipped_version: Version | None = None
        self._audit = audit
        self._has_audited = False
        self._compared: set[Piece] = set()
        """These pieces are known not to contradict the log."""
        self._children: set[int] = set()
        self._forks: set[Piece] = set()
        self._is_full_wanted = False
        self._next_full_attempt = 0.0
        interval_seconds = schedule.interval_ns / NANOSECONDS_PER_SECOND
        self._repairs = ReplacementPause(
            self._clock.monotonic, SHIP_INTERVAL_SECONDS, interval_seconds
        )
        self._pruned_for: Piece | None = None

    async def run(self) -> None:
        """Ships segments, writes full backups, audits and prunes until cancelled.

        A failure is recorded, and its step is repeated.
        """
        while not await self._attempt("continuous backup", self._resume):
            self._audit.result = None
            await asyncio.sleep(SHIP_INTERVAL_SECONDS)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._ship_forever())
            tasks.create_task(self._repeat("backup", self._back_up_if_due))
            tasks.create_task(self._audit_forever())
            tasks.create_task(self._prune_forever())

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
        return TimelineFiles(self._destination.location, progress.cluster_id, progress.timeline)

    @property
    def _has_base(self) -> bool:
        """Returns whether the current chain has a full backup, without which it is of no use."""
        return self._full is not None and self._is_current(self._full)

    def _is_current(self, piece: Piece) -> bool:
        """Returns whether a piece belongs to the current timeline and chain.

        A new chain or timeline can begin while a piece is being uploaded.
        """
        return (piece.timeline, piece.chain) == (self._progress.timeline, self._progress.chain)

    def _observe(self) -> Moment:
        return observe(self._replica, self._backlog)

    # Where to continue.

    async def _resume(self) -> None:
        self._replica.machine.require_supported(backup_progress.KIND)
        if not is_own(self._replica, self._progress):
            self._start_timeline(self._origin.time_ns)
            # The origin must survive a restart, even if the location is down until then.
            await self._replicate()
        full, segments = await threads.in_thread(self._files.newest)
        if await self._has_diverged(filter(None, [full, *segments])):
            self._start_timeline(self._origin.time_ns)
        else:
            self._full = full  # The first audit will tell whether it is intact.
        await self._replicate()
        await threads.in_thread(self._files.discard_unfinished, SEGMENT)

    async def _has_diverged(self, pieces: Iterable[Piece]) -> bool:
        """Returns whether the files have entries that this cluster has not.

        That happens if all disks go back to an earlier image, or a clone of the machines has run.
        """
        await self._replica.requests.read_barrier()
        self._observe()
        listed = set(pieces)
        if any(map(self._contradicts, listed - self._compared)):
            log.warning(
                "the backup has changes that this cluster has not: another copy of the cluster has"
                " written them, or its disks have gone back to an earlier state",
                directory=self._destination.location.path(),
            )
            return True
        self._compared = listed
        return False

    def _contradicts(self, piece: Piece) -> bool:
        entries = self._replica.raft.state.log
        if piece.checksum and entries.offset < piece.index <= self._backlog.after:
            (entry,) = entries.slice(piece.index, piece.index + 1)
            return entry_checksum(entry) != piece.checksum
        return self._backlog.contradicts(piece.index, piece.checksum)

    async def _audit_forever(self) -> None:
        while True:
            has_succeeded = await self._attempt(ACTIVITY, self._audit_if_due)
            # The status waits for the audit of a new full backup.
            checks = _CHECKS_PER_INTERVAL if has_succeeded else 1
            await asyncio.sleep(SHIP_INTERVAL_SECONDS / checks)

    async def _audit_if_due(self) -> None:
        if self._has_audited and not self._audit.is_due(self._progress, AUDIT_INTERVAL_SECONDS):
            return
        self._has_audited = False
        full = self._full
        result = await self._audit.run(self._progress, thorough=True)
        if not is_own(self._replica, self._progress) or await self._has_diverged(result.listed):
            self._start_timeline(self._clock.time_ns())
        elif full == self._full:
            self._repair(result)
        progress = self._progress
        files = TimelineFiles(
            self._destination.location, progress.cluster_id, progress.timeline, result.listing
        )
        children = await threads.in_thread(files.children)
        self._report_forks(set(files.forks_among(children)))
        if result.route:
            self._outlast_children(children, result.route[-1])
        self._has_audited = True

    def _repair(self, result: AuditResult) -> None:
        """Asks for a full backup unless the files lead to where this chain has come."""
        if not self._has_base or self._is_full_wanted:
            return
        if not result.problem:
            self._status.record_success(_VERIFYING)
            return
        if not self._repairs.is_over:
            self._status.record_failure(_VERIFYING, TransferError(result.problem))
            return
        self._repairs.record_replacement()
        if result.is_complete:
            log.info("replacing the last full backup", reason=result.problem)
            self._is_full_wanted = True
            return
        time_ns = result.route[-1].time_ns if result.route else 0
        self._progress = replace(self._progress, time_ns=time_ns, fingerprint=0)
        self._full = None
        self._start_chain(result.problem)

    def _report_forks(self, forks: set[Piece]) -> None:
        for fork in forks - self._forks:
            pattern = timeline_prefix(fork.cluster_id, fork.timeline) + "*"
            log.error(
                "no backup expires, because another copy of this cluster has written some",
                path=self._destination.location.path(pattern),
            )
        if self._forks - forks:
            self._pruned_for = None
        self._forks = forks
        self._status.foreign_files = len(forks)

    def _outlast_children(self, children: Iterable[Piece], last: Piece) -> None:
        """Shows that an idle cluster goes on, or a restore would take a drill for its successor."""
        if self._clock.time_ns() - last.time_ns < SHIP_INTERVAL_SECONDS * NANOSECONDS_PER_SECOND:
            return
        for child in children:
            if child.timeline not in self._children and child.time_ns >= last.time_ns:
                self._children.add(child.timeline)
                self._shipped_version = None

    def _start_timeline(self, time_ns: int) -> None:
        # The member noted its origin before it had applied its stored log.
        revision = max(self._origin.revision, self._progress.revision)
        self._progress = BackupProgress(
            cluster_id=self._replica.cluster_id,
            timeline=new_timeline_id(incarnation_tag(self._replica)),
            parent=self._progress.timeline,
            origin=Origin(revision, time_ns) if self._progress.timeline else None,
        )
        self._full = None
        self._start_chain("this is a new timeline")

    def _start_chain(self, reason: str) -> None:
        log.info("continuous backup starts with a full backup", reason=reason)
        now = self._observe()
        self._progress = replace(
            self._progress, chain=now.index, index=now.index, checksum=now.checksum
        )

    async def _replicate(self) -> None:
        if self._progress != self._replicated.progress:
            command = ApplierCommand(backup_progress.KIND, backup_progress.encode(self._progress))
            await await_callback(partial(self._replica.proposals.propose_as_leader, command))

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
            excluded = self._replica.key_history.buffer.excluded
            header = SegmentHeader(
                VERSION, piece.stem, before.checksum, excluded, self._backlog.complete_ns
            )
            await store_in_thread(
                write_segment(header, self._backlog.records_after(before.index)),
                partial(self._store, piece),
            )
            if self._is_current(piece):
                self._progress = replace(self._progress, index=now.index, checksum=now.checksum)
                self._record_restorable(now)
        await self._replicate()

    def _store(self, piece: Piece, parts: Iterable[bytes]) -> int:
        size = self._destination.store(piece.name, parts)
        if piece.kind == SEGMENT and self._audit.is_bucket:
            self._audit.verifier.record_uploaded(piece.name, size)
        else:
            self._audit.verifier.record_stored(piece.name, size)
        return size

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
        if not self._is_full_due():
            return
        await asyncio.sleep(max(0, self._next_full_attempt - self._clock.monotonic()))
        await self._replicate()
        await threads.in_thread(self._files.discard_unfinished, FULL)
        await require_current_data(self._replica)
        started = self._next_full_attempt = self._clock.monotonic()
        if await self._room.may_not_fit():
            with closing(await backup_parts(self._replica)) as parts:
                await self._room.require_fit(self._charge_retry(parts))
        with closing(await backup_parts(self._replica)) as parts:
            moment = self._observe()
            piece = self._piece(FULL, moment)
            store = partial(self._store, piece)
            size = await stream_to_thread(self._replica, self._charge_retry(parts), store)
        # Backups that take longer than the interval must leave time for compactions.
        finished = self._clock.monotonic()
        self._next_full_attempt = finished + min(finished - started, _MAX_REST_SECONDS)
        log.info("backup written", path=self._destination.location.path(piece.name), bytes=size)
        if piece.timeline != self._progress.timeline:
            return
        had_base = self._has_base
        self._is_full_wanted = False
        self._full = replace(piece, size=size)
        self._full_version = moment.version
        self._progress = replace(self._progress, full_time_ns=piece.time_ns, full_bytes=size)
        if not had_base:
            self._record_restorable(moment)
        await self._replicate()

    def _is_full_due(self) -> bool:
        if self._full is None or not self._has_base or self._is_full_wanted:
            return True
        now = self._observe()
        # A clock that was set back must not suspend the backups.
        is_old = abs(now.time_ns - self._full.time_ns) >= self._schedule.interval_ns
        return is_old and now.version != self._full_version

    def _charge_retry(self, parts: Iterator[bytes]) -> Iterator[bytes]:
        for part in parts:
            self._next_full_attempt += len(part) / _RETRY_BYTES_PER_SECOND
            yield part

    async def _prune_forever(self) -> None:
        await self._may_expire.wait()
        await self._repeat("deleting old backups", self._prune)

    async def _prune(self) -> None:
        full = self._full
        if full is not None and full != self._pruned_for:
            interval_ns, keep = self._schedule
            await threads.in_thread(
                self._files.prune, keep, interval_ns, self._audit.is_intact, self._audit.is_damaged
            )
            self._pruned_for = full
            await self._room.make()
