"""The order in which a member carries out what its core wants (`raft.Ready`).

| step | what | why there |
| --- | --- | --- |
| 1 | send AppendEntries | others write while this disk does; it promises nothing of ours |
| 2 | make entries, term and vote durable | before anybody hears of them |
| 3 | tell the core (`persisted`) | only now does this member count for a quorum |
| 4 | send votes and acknowledgements | they promise what step 2 has done |
| 5 | install, apply, answer; confirm reads | in the order of the log, each entry once |

A leader applies what earlier turns made durable right after step 1: its clients need not wait for a
write that is not theirs, and their next requests are read while the disk works.

What must never happen: that something is acknowledged, to a client or a member, which is not
durable here or on a quorum; that a member goes on after an error in between, for then core, disk
and machine are out of step.

The order is here once. The server (`replica`), the simulator and the model checker lend it their
hands, each with a disk, a network and a machine of its own.
"""

import asyncio
import functools
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Protocol

import structlog

from vard_http.raft import CONFIGURATION, NORMAL, Raft, Ready, decode_data
from vard_http.raft.messages import (
    AnyMessage,
    Chunk,
    Entry,
    InstallSnapshot,
    ReadState,
    SnapshotMeta,
)
from vard_http.replica.metrics import Metrics
from vard_http.replica.proposals import run_callback
from vard_http.statemachine import REQUEST_NUMBER_BYTES, UNFINISHED
from vard_http.storage import Storage, StorageFull

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.replica.snapshotter import Snapshotter
    from vard_http.statemachine import Machine

log = structlog.get_logger("node")

WrittenCallback = Callable[[Ready, BaseException | None], None]


class ReadyHandler(Protocol):
    """The steps of one member. What one of them raises ends the turn there."""

    def replicate(self, appends: Sequence[tuple[int, AnyMessage]]) -> None:
        """Step 1: send each message to the member before it."""

    def write(self, ready: Ready) -> bool:
        """Step 2. False if it goes on elsewhere: `finish` is then called when it has ended."""

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> None:
        """Step 4; an InstallSnapshot is still without its data."""

    def install(self, meta: SnapshotMeta) -> None:
        """Step 5: the snapshot that was received takes the place of the machine's state."""

    def apply(self, entries: Sequence[Entry]) -> None:
        """Step 5: these are committed."""

    def confirm(self, state: ReadState) -> None:
        """Step 5: a read may be served once its index is applied."""


def process_ready(raft: Raft, handler: ReadyHandler) -> Iterator[None]:
    """Do what the core wants done, until it wants nothing more or a write takes its time.

    After each Ready the caller may stop, and begin anew later.
    """
    while (ready := raft.ready()) is not None:
        if ready.appends:
            handler.replicate(ready.appends)
            committed, entries = ready.committed, ready.entries
            if committed and entries and committed[-1].index < entries[0].index:
                ready.committed = []
                handler.apply(committed)
        if not handler.write(ready):
            return
        finish_ready(raft, ready, handler)
        if not ready.more:
            return
        yield


def finish_ready(raft: Raft, ready: Ready, handler: ReadyHandler) -> None:
    """Steps 3 to 5 of `ready`, which is durable."""
    raft.persisted(ready)
    if ready.messages:
        handler.send(ready.messages)
    if ready.chunk is not None and ready.chunk.last:
        handler.install(ready.chunk.meta)
    if ready.committed:
        handler.apply(ready.committed)
    for state in ready.reads:
        handler.confirm(state)


class ReplicaReadyHandler:
    """The server's hands: its disk, its peers, its machine and who waits for answers.

    `applied` is the index of the last entry that the machine holds."""

    def __init__(
        self,
        replica: "Replica[Machine]",
        applied: int,
        snapshotting: "Snapshotter",
        writer: "StorageWriter",
        written: WrittenCallback,
    ) -> None:
        """`written` is called with each Ready that a thread has made durable."""
        self.applied = applied
        self.unapplied: deque[Entry] = deque()
        """Entries that the machine does not have yet: it has a long command in hand."""
        self.pending_snapshot: SnapshotMeta | None = None
        """A received snapshot that the machine has found no room for; no entry is applied."""
        self._replica = replica
        self._machine = replica.machine
        self._snapshotting = snapshotting
        self._writer = writer
        self._on_written = written

    def replicate(self, appends: Sequence[tuple[int, AnyMessage]]) -> None:
        replica = self._replica
        replica.traffic.send(replica.transport, appends, replica.clock.monotonic())

    def write(self, ready: Ready) -> bool:
        return self._writer.write(ready, self._on_written)

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> None:
        filled = [
            (to, whole) for to, message in messages if (whole := self._attach_chunk(to, message))
        ]
        self._replica.transport.send(filled)

    def _attach_chunk(self, to: int, message: AnyMessage) -> AnyMessage | None:
        """Put the data into a chunk that leaves; None if there is none."""
        if type(message) is not InstallSnapshot:
            return message
        now = self._replica.clock.monotonic()
        sending = self._snapshotting.sender
        chunk = sending.chunk(to, message.meta, message.chunk, now)
        if chunk is None:
            self._replica.raft.send_anew(to)
            return None
        return self._replica.raft.filled(to, message, *chunk, sending.transfer_number(to))

    def install(self, meta: SnapshotMeta) -> None:
        self.unapplied.clear()
        self._snapshotting.abandon()
        self.pending_snapshot = meta
        self.resume_install()

    def resume_install(self) -> StorageFull | None:
        """Give the machine the `uninstalled` snapshot, if any; return the error of a full disk."""
        if (meta := self.pending_snapshot) is None:
            return None
        try:
            self._machine.restore(self._replica.storage.read_snapshot(meta))
        except StorageFull as error:
            return error
        self.applied, self.pending_snapshot = meta.index, None
        self._replica.members_changed()
        self._replica.reconfiguration.on_snapshot_installed()
        log.info("snapshot installed", index=meta.index)
        return None

    def apply(self, entries: Sequence[Entry]) -> None:
        self.unapplied.extend(entries)
        self.apply_pending()

    def apply_pending(self) -> None:
        """Give the machine each entry, and its outcome to who waits for it here.

        One that takes long is carried out a slice at a time: the next turn goes on with it.
        """
        if self.pending_snapshot is not None:
            return
        replica, machine, committed = self._replica, self._machine, self.unapplied
        pending, decode = replica.proposals.pending, machine.decode
        while committed:
            entry = committed[0]
            if entry.kind == NORMAL:
                data = entry.data
                number = data[:REQUEST_NUMBER_BYTES]
                waiting = pending.get(number)
                command = waiting.command if waiting else decode(data[REQUEST_NUMBER_BYTES:])
                outcome = machine.apply(entry.index, command)
                if outcome is UNFINISHED:
                    break
                self.applied = entry.index
                if waiting is not None:
                    run_callback(pending.pop(number).done, outcome)
            else:
                if entry.kind == CONFIGURATION:
                    change = decode_data(entry.data).change
                    machine.reconfigure(entry.index, change)
                    replica.reconfiguration.on_applied(change)
                self.applied = entry.index
            committed.popleft()
        if machine.cluster is not replica.presence.known_cluster:
            replica.members_changed()

    def confirm(self, state: ReadState) -> None:
        self._replica.reads.confirm(state)


class StorageWriter:
    """Whatever uses the storage goes through here, one job at a time, in a thread.

    While the writer is `busy` nothing but the job may use the storage, and no turn may run, but
    inputs gather, reads are served and time-outs told. A read that needs the storage waits by
    `when_free`: it has its turn before the next write, however many follow.
    """

    def __init__(self, storage: Storage, metrics: Metrics) -> None:
        self._loop = asyncio.get_running_loop()
        self._storage = storage
        self._metrics = metrics
        self._waiting_readers: list[Callable[[None], None]] = []
        self._stored_chunk: Chunk | None = None
        self._installed_chunk: Chunk | None = None
        """How far `persist` came with a Ready before the disk was full."""
        self.busy = False

    def write(self, ready: Ready, written: WrittenCallback) -> bool:
        """Carry out step 2 of `ready`. True: there is nothing to be written; False: see `run`."""
        if not (ready.entries or ready.hard_state is not None or ready.chunk is not None):
            return True
        self.run(functools.partial(self.persist, ready), functools.partial(written, ready))
        return False

    def run(self, job: Callable[[], None], on_done: Callable[[BaseException | None], None]) -> None:
        """Have `job` done. The event loop will then call `on_done` with what it raised, or None."""
        self.busy = True
        self._storage.worker.run(job, functools.partial(self._notify_loop, on_done))

    def _notify_loop(
        self, ended: Callable[[BaseException | None], None], error: BaseException | None
    ) -> None:
        try:
            self._loop.call_soon_threadsafe(self._on_job_done, ended, error)
        except RuntimeError:
            return  # the loop is closed: the process has ended without waiting for this

    def _on_job_done(
        self, ended: Callable[[BaseException | None], None], error: BaseException | None
    ) -> None:
        self.busy = False
        waiting, self._waiting_readers = self._waiting_readers, []
        for again in waiting if error is None or isinstance(error, StorageFull) else ():
            run_callback(again, None)
        ended(error)

    def when_free(self, callback: Callable[[None], None]) -> None:
        """Call `callback` once the storage may be read; never, if it fails."""
        if self.busy:
            self._waiting_readers.append(callback)
        else:
            self._loop.call_soon(callback, None)

    def persist(self, ready: Ready) -> None:
        """Make `ready` durable, in the thread. After StorageFull it may be called with it again."""
        storage, chunk = self._storage, ready.chunk
        if chunk is not None:
            if chunk is not self._stored_chunk:
                storage.receive_chunk(chunk.meta, chunk.number, chunk.data)
                self._stored_chunk = chunk
            if chunk.last and chunk is not self._installed_chunk:
                storage.install_snapshot(chunk.meta, ready.hard_state)
                self._installed_chunk = chunk
        if ready.entries or ready.hard_state is not None:
            storage.append(ready.entries, ready.hard_state)
            self._metrics.wal_fsync.observe(storage.commit_seconds)
