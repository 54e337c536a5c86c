"""Writes a member's scheduled backups, and reports on them in the metrics.

A backup is due one interval after the newest intact file, so a restart neither skips nor repeats
one. The event loop reads the member's state in slices, and threads do all work on the files
(backup/directory.py). No failure here stops the member.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import contextvars
import math
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final, ParamSpec, TypeVar

from vard_http.backup import TransferError
from vard_http.backup.directory import BackupDirectory, BackupFile, Draft
from vard_http.backup.endpoint import backup_parts
from vard_http.config import Config
from vard_http.httpapi.metrics import family
from vard_http.pb.messages import AlarmType
from vard_http.replica import ReplicaError, ServerReplica
from vard_http.replica.disk.quota import RESERVE_BYTES
from vard_http.statemachine.mvcc.errors import StatusError
from vard_http.util.logger import Logger
from vard_http.util.units import NANOSECONDS_PER_SECOND
from vard_http.web.scans import download_timeout_seconds, scan

if TYPE_CHECKING:
    from prometheus_client import Metric

P = ParamSpec("P")
T = TypeVar("T")

log = Logger("backup")

CHECK_INTERVAL_SECONDS: Final = 60.0
"""The directory is read at least this often, to notice deleted files and a step of the clock."""

FIRST_RETRY_SECONDS: Final = 2.0
MAX_RETRY_SECONDS: Final = 600.0
"""The delay after a failure doubles up to this limit, or up to the interval if that is shorter."""

WRITE_BATCH_BYTES: Final = 1 << 20
"""About this much of a backup is in memory at a time."""

CLEANUP_TIMEOUT_SECONDS: Final = 5.0
"""A member that stops waits this long for an unfinished backup to be deleted."""

_EXPECTED_ERRORS: Final = (OSError, TransferError, ReplicaError, StatusError)


class ScheduledBackups:
    """Keeps the newest --backup-keep backups of a member in --backup-dir."""

    def __init__(self, replica: ServerReplica, config: Config) -> None:
        self._replica = replica
        self._directory = BackupDirectory(
            Path(config.backup_dir), config.name, replica.me, Path(replica.settings.data_dir)
        )
        self._interval_seconds = config.backup_interval / NANOSECONDS_PER_SECOND
        self._keep = config.backup_keep
        self._newest: BackupFile | None = None
        self._failures = 0
        self._failure_reason = ""
        """Says why the last attempt failed, and is empty if it succeeded."""

    async def run(self) -> None:
        """Writes backups until cancelled."""
        # The age is known, and in the metrics, even while the member waits for a quorum.
        with contextlib.suppress(OSError):
            self._newest = await _in_thread(self._directory.newest, self._now())
        await asyncio.shield(self._replica.presence.published)
        retry_seconds = FIRST_RETRY_SECONDS
        while True:
            started = self._replica.clock.monotonic()
            await self.back_up_if_due()
            if self._failure_reason:
                pause = min(retry_seconds, self._interval_seconds)
                retry_seconds = min(2 * retry_seconds, MAX_RETRY_SECONDS)
            else:
                retry_seconds = FIRST_RETRY_SECONDS
                pause = min(self._seconds_until_due(), CHECK_INTERVAL_SECONDS)
            # Backups that take longer than the interval must leave time for compactions.
            busy_seconds = self._replica.clock.monotonic() - started
            await asyncio.sleep(max(pause, min(busy_seconds, CHECK_INTERVAL_SECONDS)))

    async def back_up_if_due(self) -> None:
        """Writes a backup and deletes old ones, if that is due. A failure is logged and counted."""
        try:
            self._newest = await _in_thread(self._directory.newest, self._now())
            if not self._seconds_until_due():
                self._newest = newest = await self._write()
                log.info("backup written", path=str(newest.path), bytes=newest.size)
                await _in_thread(self._directory.rotate, newest, self._keep)
        except Exception as error:
            self._failures += 1
            self._failure_reason = _public_reason(error)
            log.error(
                "backup failed",
                directory=str(self._directory.path),
                error=str(error) or self._failure_reason,
                exc_info=not isinstance(error, _EXPECTED_ERRORS),
            )
        else:
            self._failure_reason = ""

    def metrics(self) -> Iterator[Metric]:
        """Yields the state of the backups for /metrics."""
        newest = self._newest
        yield family("vard_backup_age_seconds", self._age_seconds())
        yield family("vard_backup_last_success_timestamp_seconds", newest.time if newest else 0)
        yield family("vard_backup_size_bytes", newest.size if newest else 0)
        yield family("vard_backup_interval_seconds", self._interval_seconds)
        yield family("vard_backup_failures_total", self._failures)
        failing = {(self._failure_reason,): int(bool(self._failure_reason))}
        yield family("vard_backup_failing", failing, "reason")

    def _now(self) -> float:
        return self._replica.clock.time_ns() / NANOSECONDS_PER_SECOND

    def _age_seconds(self) -> float:
        return max(0.0, self._now() - self._newest.time) if self._newest else math.inf

    def _seconds_until_due(self) -> float:
        return max(0.0, self._interval_seconds - self._age_seconds())

    async def _write(self) -> BackupFile:
        """Writes, verifies and publishes a backup with every write acknowledged so far."""
        replica = self._replica
        await replica.read_barrier()
        if (AlarmType.CORRUPT, replica.me) in replica.v3.store.alarms.raised:
            # Backups of wrong data would replace the good ones.
            raise TransferError("this member has the CORRUPT alarm")
        started = self._now()
        draft = await _in_thread(self._directory.create_draft)
        try:
            # Compacted rows cannot be deleted meanwhile, so a disk that hangs must end the backup.
            async with asyncio.timeout(
                download_timeout_seconds(replica, replica.machine.snapshot_bytes)
            ):
                await self._fill(draft)
            return await _in_thread(self._directory.publish, draft, started)
        finally:
            await asyncio.wait([_in_thread(draft.discard)], timeout=CLEANUP_TIMEOUT_SECONDS)

    async def _fill(self, draft: Draft) -> None:
        """Writes the member's state to `draft` in batches."""
        batch: list[bytes] = []
        batch_bytes = 0
        async for part in scan(self._replica, await backup_parts(self._replica)):
            batch.append(part)
            batch_bytes += len(part)
            if batch_bytes >= WRITE_BATCH_BYTES:
                await self._append(draft, batch)
                batch = []
                batch_bytes = 0
        await self._append(draft, batch)

    async def _append(self, draft: Draft, batch: list[bytes]) -> None:
        # With less free space than this, the member would be close to rejecting writes (quota.py).
        reserve = 2 * RESERVE_BYTES + self._replica.machine.snapshot_bytes
        await _in_thread(self._directory.require_space, sum(map(len, batch)), reserve)
        await _in_thread(draft.write, batch)


def _public_reason(error: Exception) -> str:
    """Returns the cause of a failure without any path, because /metrics needs no credentials."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return str(error) if isinstance(error, _EXPECTED_ERRORS) else "internal error"


def _in_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> asyncio.Future[T]:
    """Calls `function` in a daemon thread.

    The process would wait for the threads of `asyncio.to_thread` at its exit, so a network file
    system that hangs would keep the member from stopping.
    """
    outcome: concurrent.futures.Future[T] = concurrent.futures.Future()

    def call() -> None:
        if outcome.set_running_or_notify_cancel():
            try:
                outcome.set_result(function(*args, **kwargs))
            except Exception as error:
                outcome.set_exception(error)

    context = contextvars.copy_context()  # It selects the log of an embedded member.
    threading.Thread(target=context.run, args=(call,), name="backup", daemon=True).start()
    return asyncio.wrap_future(outcome)
