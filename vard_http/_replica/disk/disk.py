"""Runs work on a replica's storage from the event loop, without blocking it."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from functools import partial

from vard_http._replica.callbacks import await_callback
from vard_http._replica.context import ReplicaContext
from vard_http._replica.disk.quota import Quota, free_bytes
from vard_http._replica.disk.snapshot_sender import TransferProgress
from vard_http._replica.disk.snapshotter import Snapshotter
from vard_http._replica.disk.writer import StorageWriter
from vard_http._replica.key_memory import KeyMemory
from vard_http._storage import Storage


class Disk:
    """The storage, with the components that decide when it is written and how much."""

    def __init__(
        self,
        context: ReplicaContext,
        storage: Storage,
        writer: StorageWriter,
        bytes_in_flight: Callable[[], int],
    ) -> None:
        """Creates the components that work on `storage`.

        `bytes_in_flight` measures the proposals that the quota must leave room for.
        """
        settings = context.settings
        free_disk_bytes = partial(free_bytes, settings.data_dir)
        self.storage = storage
        self.writer = writer
        self.receiver = writer.receiver
        self.quota = Quota(
            context.machine, settings.quota_bytes, free_disk_bytes, storage.space, bytes_in_flight
        )
        self.key_memory = KeyMemory(context.machine, settings)
        self.snapshotter = Snapshotter(context, storage, self.quota, self.key_memory)
        self._raft = context.raft
        self._schedule = context.scheduler.schedule
        self._loop = asyncio.get_running_loop()

    def read_rows(self, numbers: Sequence[int], done: Callable[[list[bytes] | None], None]) -> None:
        """Reads the KeyValues of v3 rows in the reader thread. `done` gets None after an error."""
        kvs: list[bytes] = []
        rows = self.storage.revisions  # A snapshot may replace them before the thread runs.
        self.storage.reader.run(
            lambda: kvs.extend(rows.kvs(numbers)),
            lambda error: self._call_in_loop(done, kvs if error is None else None),
        )

    def offload(self, read: Callable[[], None], then: Callable[[], object]) -> None:
        """Runs `read` in the reader thread, and `then` in the event loop, even after an error."""
        self.storage.reader.run(read, partial(self._call_in_loop, lambda _: then()))

    def submit_job(self, job: Callable[[], object], done: Callable[[object], None]) -> None:
        """Runs `job` in the storage thread, between two writes of the log.

        `done` receives its result or its StorageError, in the event loop.
        """
        self.snapshotter.submit(job, partial(self._call_in_loop, done))
        self._schedule()

    async def run_job[T](self, job: Callable[[], T]) -> T:
        """Works like `submit_job`, and returns the result. Raises StorageError."""
        result: T = await await_callback(partial(self.submit_job, job))
        return result

    def request_snapshot(self, index: int) -> None:
        """Requests a snapshot once entry `index` is applied, unless the latest one covers it."""
        self.snapshotter.requested_index = index
        self._schedule()

    def snapshot_transfers(self) -> dict[int, TransferProgress]:
        """Maps each member that is getting a snapshot to how far that has come."""
        return self.snapshotter.sender.progress(self._raft)

    def _call_in_loop[T](self, done: Callable[[T], object], result: T) -> None:
        with contextlib.suppress(RuntimeError):  # The event loop may have been closed.
            self._loop.call_soon_threadsafe(done, result)
