"""The steps of the Ready cycle (see ready.py) for a real server.

It sends messages through the peer transport, persists through the storage writer, applies committed
entries to the state machine, and passes each outcome to the client that is waiting for it.
"""

import contextlib
import math
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from vard_http._replica.callbacks import run_callback
from vard_http._replica.cluster.components import Membership
from vard_http._replica.context import ReplicaContext
from vard_http._replica.disk.disk import Disk
from vard_http._replica.disk.writer import WrittenCallback
from vard_http._replica.requests.waiting import WaitingRequests
from vard_http._statemachine import REQUEST_NUMBER_BYTES, UNFINISHED
from vard_http._statemachine.machine import ServerMachine
from vard_http.raft import CONFIGURATION, NORMAL, Ready, decode_data
from vard_http.raft.log import data_bytes
from vard_http.raft.messages import AnyMessage, Entry, InstallSnapshot, ReadState, SnapshotMeta

SNAPSHOT_BYTES_PER_LOG_BYTE: Final = 2
"""A snapshot is sent this much faster than the log grows, if its receiver keeps up.

The leader retains all that is written during a transfer, and the receiver has to apply it.
"""

_LIMIT_BYTES_PER_UNWRITTEN_ROW: Final = 16 << 10
"""With this, the rows that are ahead of the disk take 2% of a limit that keys fill."""

# The two parts of an entry's data.
_REQUEST_NUMBER: Final = slice(REQUEST_NUMBER_BYTES)
_COMMAND: Final = slice(REQUEST_NUMBER_BYTES, None)


class ReplicaReadyHandler:
    """The server's `ready.ReadyHandler`, which documents the steps."""

    def __init__(
        self,
        context: ReplicaContext,
        disk: Disk,
        requests: WaitingRequests,
        membership: Membership,
        applied: int,
        needs_storage: Callable[[], bool] = lambda: False,
    ) -> None:
        """Starts with a state machine that has applied the log up to `applied`.

        While `needs_storage`, only durable entries are applied, and only between two jobs.
        """
        self.applied = applied
        """The index of the last entry that the state machine has applied."""
        self.unapplied: deque[Entry] = deque()
        """Committed entries wait here while a long command is applied, or while `is_blocked`."""
        self.is_inside_command = False
        """True while only some slices of the first unapplied entry are applied."""
        self.before_outcome: Callable[[], None] | None = None
        """It runs after each entry or snapshot is applied, and before any client gets a result."""
        disk.snapshotter.register_applied(lambda: self.applied)
        self._needs_storage = needs_storage
        self._pauses = 0
        self._schedule = context.scheduler.schedule
        self._clock = context.clock
        self._raft = context.raft
        self._machine = machine = context.machine
        self._replay = (
            machine.replay if isinstance(machine, ServerMachine) else self._decode_and_apply
        )
        self._receiver = disk.receiver
        self._writer = disk.writer
        self._snapshotter = disk.snapshotter
        self._storage = disk.storage
        limit = context.settings.memory_limit_bytes
        self._max_unwritten_rows = limit // _LIMIT_BYTES_PER_UNWRITTEN_ROW if limit else math.inf
        self._key_memory = disk.key_memory
        self._transport = context.transport
        self._traffic = context.traffic
        self._metrics = context.metrics
        self._slow_apply_seconds = context.settings.slow_apply
        self._apply_seconds = 0.0
        """The slices of the entry that is being applied have taken this long so far."""
        self._proposals = requests.proposals
        self._reads = requests.reads
        self._leadership = context.leadership
        self._presence = membership.presence
        self._reconfiguration = membership.reconfiguration
        self._on_written: WrittenCallback = lambda ready, error: None

    @property
    def is_ready_leader(self) -> bool:
        """Returns whether this member leads, has applied all earlier terms, and has no backlog.

        A suspended leader is not ready.
        """
        raft = self._raft
        return (
            raft.is_leader
            and raft.state.log.term_at(self.applied) == raft.term
            and not self.unapplied
            and not self._leadership.is_suspended
        )

    @property
    def is_blocked(self) -> bool:
        """Returns whether the first of the `unapplied` entries waits for the storage or a sweep."""
        is_ahead = self._writer.busy and self._is_ahead_of_disk
        # A long command that ran ahead of even a stalled disk would get the member killed.
        if is_ahead and self.is_inside_command:
            return True
        # The sweep cannot run inside a command.
        is_short = (
            self._key_memory.may_be_short
            and not self.is_inside_command
            and (is_ahead or self._key_memory.awaits_sweep or self._snapshotter.delays_replay)
        )
        if (self._pauses or is_short) and not self._writer.is_stalled():
            return True
        return self._needs_storage() and (
            self._writer.busy or self.applied >= self._raft.state.log.durable_index
        )

    @property
    def _is_ahead_of_disk(self) -> bool:
        """Returns whether the memory has no room for more rows that are not written yet."""
        return self._storage.unwritten_rows > self._max_unwritten_rows + self._storage.spare_rows

    @property
    def is_backlog_full(self) -> bool:
        """Returns whether the memory limit leaves no room for more entries that have to wait."""
        return data_bytes(list(self.unapplied)) > self._key_memory.log_budget_bytes // 2

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """Applies no entry within the block, so that the disk can catch up, unless it stalls."""
        self._pauses += 1
        try:
            yield
        finally:
            self._pauses -= 1
            if self.unapplied:
                self._schedule()

    def register_written_callback(self, on_written: WrittenCallback) -> None:
        """Sets the function that resumes a cycle after a write. The Raft loop registers it."""
        self._on_written = on_written

    def replicate(self, appends: Sequence[tuple[int, AnyMessage]]) -> None:
        self._traffic.send(self._transport, appends, self._clock.monotonic())

    def write(self, ready: Ready) -> bool:
        if ready.chunk is not None and ready.chunk.last:
            # The snapshot covers these entries, and the write replaces what they would change.
            self.unapplied.clear()
        if self.applied > self._snapshotter.released_index or self.is_inside_command:
            # A Ready has all entries that are not durable, and so all that have been applied.
            self._snapshotter.release_changes(self.applied)
        return self._writer.write(ready, self._on_written)

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> None:
        outgoing: list[tuple[int, AnyMessage]] = []
        for to, message in messages:
            if type(message) is InstallSnapshot:
                outgoing += [(to, chunk) for chunk in self._filled_chunks(to, message)]
            else:
                outgoing.append((to, message))
        self._transport.send(outgoing)

    def _filled_chunks(self, to: int, first: InstallSnapshot) -> Iterator[InstallSnapshot]:
        """Yields `first` with its data, and further chunks if the log has just grown by more.

        It restarts the transfer if a chunk is no longer available.
        """
        if not first.chunk and (
            self._transport.active_since(to) is None
            or self._snapshotter.renew_for_transfer(self._clock.monotonic())
        ):
            return  # The core repeats the chunk, as if it had been lost.
        sender = self._snapshotter.sender
        remaining = SNAPSHOT_BYTES_PER_LOG_BYTE * data_bytes(self._raft.state.log.unstable())
        progress = self._raft.state.progress.get(to)
        room = None if progress is None else progress.snapshot_room_bytes
        message: InstallSnapshot | None = first
        while message is not None:
            chunk = sender.chunk(to, message.meta, message.chunk, self._clock.monotonic(), room)
            if chunk is None:
                self._raft.restart_snapshot_transfer(to)
                return
            data, is_last = chunk
            yield self._raft.fill_chunk(to, message, data, is_last, sender.transfer_number(to))
            remaining -= len(data)
            message = self._raft.next_snapshot_chunk(to) if remaining > 0 else None

    def install(self, meta: SnapshotMeta) -> None:
        self.is_inside_command = False
        self._snapshotter.abandon()
        self._receiver.adopt()
        self.applied = meta.index
        self._snapshotter.release_changes(meta.index)  # From here on, the new store holds them too.
        if self.before_outcome is not None:
            self.before_outcome()
        self._presence.on_snapshot_installed()
        self._reconfiguration.on_snapshot_installed()

    def apply(self, entries: Sequence[Entry]) -> None:
        has_backlog = bool(self.unapplied)
        self.unapplied.extend(entries)
        if not has_backlog:
            self.apply_pending()

    def apply_pending(self) -> None:
        """Applies the `unapplied` entries, and passes each outcome to its waiting proposer.

        A long command is applied one slice per call, and the next cycle continues it. The call
        ends with its last slice, or a queue of long commands would leave no moment for maintenance.
        """
        machine = self._machine
        committed = self.unapplied
        pending = self._proposals.pending
        monotonic = self._clock.monotonic
        needs_storage = self._needs_storage
        may_be_short = self._key_memory.may_be_short
        while committed:
            may_wait = self._pauses or self.is_inside_command or may_be_short
            if (may_wait or needs_storage()) and self.is_blocked:
                break
            entry = committed[0]
            if entry.kind == NORMAL:
                data = entry.data
                number = data[_REQUEST_NUMBER]
                proposal = pending.get(number)
                started = monotonic()
                if proposal is None:
                    outcome = self._replay(entry.index, data)
                else:
                    # A command that was proposed here is still in memory and needs no decoding.
                    outcome = machine.apply(entry.index, proposal.command)
                seconds = self._apply_seconds + monotonic() - started
                if outcome is UNFINISHED:
                    self._apply_seconds = seconds
                    self.is_inside_command = True
                    break
                if seconds > self._slow_apply_seconds:
                    self._metrics.slow_applies += 1
                    now = monotonic()
                    self._metrics.applying.add(now - seconds, now)
                self._apply_seconds = 0.0
                self.applied = entry.index
                if self.before_outcome is not None:
                    self.before_outcome()
                if proposal is not None:
                    run_callback(pending.pop(number).done, outcome)
            else:
                if entry.kind == CONFIGURATION:
                    change = decode_data(entry.data).change
                    machine.reconfigure(entry.index, change)
                    if self.before_outcome is not None:
                        self.before_outcome()
                    self._reconfiguration.on_applied(change)
                self.applied = entry.index
            committed.popleft()
            if self.is_inside_command:
                self.is_inside_command = False
                break
            if may_be_short and not self._writer.busy and self._is_ahead_of_disk:
                break  # The storage gets its next job only between two calls.
        # The machine replaces its Cluster object whenever the members change.
        if machine.cluster is not self._presence.known_cluster:
            self._presence.update_peers()

    def _decode_and_apply(self, index: int, data: bytes) -> object:
        """Does what `ServerMachine.replay` does, for any other state machine."""
        return self._machine.apply(index, self._machine.decode(data[_COMMAND]))

    def confirm(self, state: ReadState) -> None:
        self._reads.confirm(state)
