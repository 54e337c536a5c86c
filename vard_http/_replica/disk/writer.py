"""Runs storage writes in the storage thread, so that fsync never blocks the event loop.

It persists each Ready (step 3 in ready.py), and also runs snapshots and other maintenance.
"""

import asyncio
import functools
from collections.abc import Callable
from statistics import median
from typing import Final

from vard_http._replica.callbacks import run_callback
from vard_http._replica.disk.snapshot_receiver import SnapshotReceiver
from vard_http._replica.metrics import Append, Metrics
from vard_http._storage import Storage, StorageFull
from vard_http._util import clocks
from vard_http.raft import Ready
from vard_http.raft.log import data_bytes

_MIN_STALL_SECONDS: Final = 0.2
_STALL_FACTOR: Final = 4

type WrittenCallback = Callable[[Ready, BaseException | None], None]
"""A WrittenCallback receives a Ready, and None if it is durable or else the error of the write."""

type JobDoneCallback = Callable[[BaseException | None], None]
"""A JobDoneCallback receives the exception that a job raised, or None."""


class StorageWriter:
    """Runs jobs on the storage, one at a time, in the storage thread.

    While it is `busy`, only the job may use the storage, although Ready cycles go on. Work that
    needs the storage registers with `when_free`. It runs before the next job, so writes cannot
    starve it.
    """

    def __init__(self, storage: Storage, metrics: Metrics, receiver: SnapshotReceiver) -> None:
        self._loop = asyncio.get_running_loop()
        self._storage = storage
        self._metrics = metrics
        self._waiting_readers: list[Callable[[None], None]] = []
        self.receiver = receiver
        self.busy = False

    def write(self, ready: Ready, written: WrittenCallback) -> bool:
        """Starts to persist `ready`, and returns False; `written` is called when that has ended.

        Returns True, and never calls `written`, if `ready` has nothing to persist.
        """
        if not ready.needs_write:
            return True
        self.run(functools.partial(self.persist, ready), functools.partial(written, ready))
        return False

    def run(self, job: Callable[[], None], on_done: JobDoneCallback) -> None:
        """Runs `job` in the storage thread, then calls `on_done` in the event loop."""
        self.busy = True
        started_at = clocks.monotonic()
        self._metrics.writing.busy_since = started_at
        self._storage.worker.run(job, functools.partial(self._notify_loop, started_at, on_done))

    def _notify_loop(
        self, started_at: float, on_done: JobDoneCallback, error: BaseException | None
    ) -> None:
        """Reports the end of a job from the storage thread to the event loop."""
        self._metrics.writing.add(started_at, clocks.monotonic())
        try:
            self._loop.call_soon_threadsafe(self._on_job_done, on_done, error)
        except RuntimeError:
            return  # The event loop is closed: the process exits without waiting for this job.

    def _on_job_done(self, on_done: JobDoneCallback, error: BaseException | None) -> None:
        self.busy = False
        readers = self._waiting_readers
        self._waiting_readers = []
        # A full disk can still be read, but storage that has failed cannot.
        if error is None or isinstance(error, StorageFull):
            for reader in readers:
                run_callback(reader, None)
        on_done(error)

    def stalled_seconds(self) -> float:
        """Returns for how long the current job has not completed a write, or 0 without a job."""
        started_at = self._metrics.writing.busy_since
        if started_at is None:
            return 0.0
        return clocks.monotonic() - max(started_at, self._storage.synced_at)

    def seconds_since_sync(self) -> float:
        """Returns how long ago the disk last completed a write."""
        return clocks.monotonic() - self._storage.synced_at

    def is_stalled(self) -> bool:
        """Returns whether the current write takes far longer than this disk usually needs."""
        usual = median([append.seconds for append in self._metrics.last_appends.copy()] or [0.0])
        return self.stalled_seconds() > max(_MIN_STALL_SECONDS, _STALL_FACTOR * usual)

    def when_free(self, callback: Callable[[None], None]) -> None:
        """Calls `callback` as soon as the storage can be read, or never if the storage fails."""
        if self.busy:
            self._waiting_readers.append(callback)
        else:
            self._loop.call_soon(callback, None)

    def persist(self, ready: Ready) -> None:
        """Makes `ready` durable. This runs in the storage thread.

        After StorageFull, it may be called again with the same Ready.
        """
        storage = self._storage
        if ready.chunk is not None:
            self.receiver.persist(ready.chunk, ready.hard_state)
        if ready.entries or ready.hard_state is not None:
            cpu_before = clocks.process_time()
            storage.append(ready.entries, ready.hard_state)
            cpu_seconds = clocks.process_time() - cpu_before
            self._metrics.wal_fsync.observe(storage.commit_seconds)
            size = data_bytes(ready.entries)
            self._metrics.log_bytes_written += size
            self._metrics.last_appends.append(Append(storage.commit_seconds, size, cpu_seconds))
