"""The main loop of a member. It runs a Ready cycle when input or a timer is due.

A cycle steps the Raft core with all queued input, then processes the core's output in the order
that ready.py defines. Batching follows from this: the input of the next cycle accumulates while the
current one runs.

A lone write takes several cycles on each member, so a cycle does little besides that. Timeouts,
the leader's placement and new maintenance are checked only every CHECK_INTERVAL_SECONDS.

| state | entered when | what happens in it |
| --- | --- | --- |
| idle | no work is left | input or the timer schedules a cycle |
| scheduled | a cycle is requested | input accumulates until the event loop starts the cycle |
| running | `_run_cycle`, or a storage job ends | the steps of `ready`; callbacks may propose |
| disk full | a write raises StorageFull | `full_disk` responds to clients and retries the write |
| stopped | `stop`, or an error in a cycle | nothing: no response, no message and no write |

The storage thread runs one job at a time, beside these states: the write of a Ready, or a slice of
maintenance. If both are due, they take turns.

Two rules must hold. No cycle runs after an error. And untrusted input never raises inside a cycle,
because `admission` rejects it first.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from vard_http._peer.stream import SLOWED_LINK_BYTES_PER_SECOND
from vard_http._replica.clock import Clock
from vard_http._replica.cluster.components import Membership
from vard_http._replica.context import ReplicaContext
from vard_http._replica.cycle.full_disk import FullDiskHandler
from vard_http._replica.cycle.leader_placement import LeaderPlacement
from vard_http._replica.cycle.pauses import Pauses
from vard_http._replica.cycle.ready import finish_ready, process_ready
from vard_http._replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http._replica.disk.disk import Disk
from vard_http._replica.requests.small_writes import SMALL_WRITES_BYTES, choose_small_writes
from vard_http._replica.requests.waiting import (
    TIMEOUT_CHECK_INTERVAL_SECONDS,
    WaitingRequests,
)
from vard_http._statemachine import MORE_DUE
from vard_http._storage import StorageFull
from vard_http.raft import (
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Propose,
    Ready,
)
from vard_http.raft.log import data_bytes
from vard_http.raft.messages import RequestVote

READ_RETRY_SECONDS: Final = 0.5
"""A ReadIndex request is repeated if it has had no reply for this long."""

CYCLE_BUDGET_SECONDS: Final = 0.02
"""A cycle that has run for this long yields to the event loop before its next Ready."""

CHECK_INTERVAL_SECONDS: Final = 0.02
"""Checks that depend on no request run in the first cycle after this long."""

HOUSEKEEPING_INTERVAL_SECONDS: Final = 1.0
LEADER_TICK_INTERVAL_SECONDS: Final = 0.5

_CONGESTED_BYTES_PER_SECOND: Final = SLOWED_LINK_BYTES_PER_SECOND // 2
"""A slowed link that is full delivers twice this rate. Responses alone stay far below it."""

_MIN_TIMER_SECONDS: Final = 0.001
_MAX_TIMER_LAG_SECONDS: Final = 0.05


class RaftLoop:
    """Runs a member's Ready cycles, and storage maintenance between them.

    The first error in a cycle stops the loop and becomes the exception of the `finished` future.
    """

    def __init__(
        self,
        context: ReplicaContext,
        disk: Disk,
        requests: WaitingRequests,
        membership: Membership,
        handler: ReplicaReadyHandler,
    ) -> None:
        self._clock = context.clock
        self._raft = context.raft
        self._machine = context.machine
        self._scheduler = context.scheduler
        self._writer = disk.writer
        self._handler = handler
        self._full_disk = FullDiskHandler(context, disk, requests, membership.admission, handler)
        self._snapshotter = disk.snapshotter
        self._disk = disk
        self._peer_clocks = context.peer_clocks
        self._placement = LeaderPlacement(context, disk.writer, lambda: handler.applied)
        self._requests = requests
        self._transport = context.transport
        self._traffic = context.traffic
        self._metrics = context.metrics
        self._leadership = context.leadership
        self._admission = membership.admission
        self._proposals = requests.proposals
        self._reads = requests.reads
        self._reconfiguration = membership.reconfiguration
        self._finished = context.finished

        self.stopped = False
        self._next_check = 0.0
        self._next_housekeeping = 0.0
        self._may_have_maintenance = True
        self._inbox: list[tuple[int, AnyMessage]] = []
        self._forwarded: list[tuple[int, Propose]] = []
        self._timer = _DeadlineTimer(context.clock, context.scheduler.schedule)
        self._cycle_started = context.clock.monotonic()
        self._late_heartbeat_seconds = 2 * context.raft.state.settings.heartbeat_interval / 1000
        self._pauses = Pauses(context, requests)
        self._congestion_checked_at = self._cycle_started
        self._received_bytes = 0
        """All peers had sent this many bytes at that check."""
        self._lacked_log_room = False
        """True if the last proposals that were stepped had to wait for the snapshot."""
        self._small_writes_room = SMALL_WRITES_BYTES
        """Small writes may add this much to a full log before its next sync ends."""
        self._has_yielded = False
        """True while a leader's first cycle after a long gap waits for the sockets to be read."""

        context.raft.set_snapshot_room(disk.quota.snapshot_room_bytes)
        context.scheduler.register_cycle(self._run_cycle)
        handler.register_written_callback(self._on_written)

    def receive(self, source: int, message: AnyMessage) -> None:
        """Queues a message from the peer `source` for the next cycle."""
        if type(message) is Propose:
            self._forwarded.append((source, message))
            self._scheduler.schedule_proposal()
        else:
            self._inbox.append((source, message))
            self._scheduler.schedule()

    def stop(self) -> None:
        """Stops the loop permanently."""
        self.stopped = True
        self._full_disk.stop()
        self._timer.cancel()

    def raft_time_ms(self) -> int:
        """Returns the time of the Raft core's clock, which does not count pauses."""
        now = min(self._clock.monotonic(), self._cycle_started + self._pauses.max_gap_seconds)
        return int((now - self._pauses.total_seconds) * 1000)

    # The stages of a cycle, in order.

    def _run_cycle(self) -> None:
        # The state may have changed since this call was queued on the event loop.
        if self._scheduler.scheduled:
            self._cycle(None)

    def _cycle(self, written: Ready | None) -> None:
        """Runs a cycle. It begins with the last steps of `written`, which has become durable."""
        if self.stopped:
            return
        now = self._clock.monotonic()
        gap = now - self._cycle_started
        pauses = self._pauses
        is_long_gap = gap > pauses.max_gap_seconds
        if is_long_gap and written is None and self._raft.is_leader and not self._has_yielded:
            # uvloop runs overdue timers before it reads the messages that arrived during the gap.
            self._has_yielded = True
            self._scheduler.wake()
            return
        self._has_yielded = False
        self._scheduler.scheduled = False
        self._scheduler.is_committing = False
        self._cycle_started = now
        # A leader runs a cycle for each heartbeat, so a long gap means that one is late.
        if gap > self._late_heartbeat_seconds and self._raft.is_leader:
            self._metrics.late_heartbeats += len(self._machine.cluster.members) - 1
        try:
            if self._full_disk.active:
                self._run_full_disk_cycle(now)
                return
            if is_long_gap and not self._is_being_replaced():
                pauses.record(gap - pauses.counted_gap_seconds)
            self._raft.tick(int((now - pauses.total_seconds) * 1000))
            if pauses.needs_check:
                pauses.check_leader()
            if written is not None:
                finish_ready(self._raft, written, self._handler)
                self._small_writes_room = SMALL_WRITES_BYTES
            self._step_inputs(now)
            if written is not None:
                log = self._raft.state.log
                # Under load another write is always due, and would keep maintenance from running.
                if log.unstable_from <= log.last_index or self._raft.state.queued_chunks:
                    self._start_maintenance()
            self._process_ready()
            self._end_cycle()
        except Exception as error:
            self._fail(error)

    def _is_being_replaced(self) -> bool:
        """Returns whether this member leads, and a request for its vote or pre-vote is waiting."""
        messages = (message for _, message in self._inbox)
        return self._raft.is_leader and any(type(message) is RequestVote for message in messages)

    def _step_inputs(self, now: float) -> None:
        """Steps the Raft core with all queued messages, proposals and reads."""
        raft = self._raft
        state = raft.state
        is_check_due = now >= self._next_check
        if is_check_due and now >= self._requests.next_timeout_check:
            self._requests.expire(now)
        if self._inbox:
            self._step_messages(now)
        is_tick_due = state.is_leader and now >= self._scheduler.next_leader_tick
        if is_tick_due and self._handler.is_ready_leader:
            self._run_leader_tick(now)
        if not (self._scheduler.holds_proposals and self._is_committing()):
            self._step_proposals(now)
        # Under load, the storage is idle only in the cycle that follows a job.
        if now >= self._next_housekeeping and not self._writer.busy:
            self._run_housekeeping(now)
        if is_check_due:
            self._next_check = now + CHECK_INTERVAL_SECONDS
            self._may_have_maintenance = True
            if self._transport.peers:
                self._check_congestion(now)
            if now >= self._placement.next_check:
                self._placement.check(now)
        if self._reads.are_waiting():
            for context in self._reads.contexts_to_request(now, now - READ_RETRY_SECONDS):
                raft.read_index(context)

    def _step_messages(self, now: float) -> None:
        inbox = self._inbox
        self._inbox = []
        # A follower that catches up receives entries much faster than it applies them.
        is_full = self._snapshotter.is_log_overfull or (
            bool(self._handler.unapplied) and self._handler.is_backlog_full
        )
        for source, message in inbox:
            if type(message) is AppendEntries:
                if is_full and message.entries:
                    continue  # The leader sends them again, as after a loss in the network.
                received_bytes = self._transport.received_bytes.get(source, 0)
                self._traffic.record_received(source, message, received_bytes, now)
            elif type(message) is AppendEntriesReply:
                self._traffic.record_reply(source, message, now)
            elif type(message) is InstallSnapshot and self._snapshotter.log_room_bytes <= 0:
                continue
            self._raft.step(source, message)

    def _step_proposals(self, now: float) -> None:
        self._scheduler.holds_proposals = False
        leadership = self._leadership
        state = self._raft.state
        is_held = leadership.cannot_commit or leadership.is_suspended or state.is_backlogged
        room = self._snapshotter.log_room_bytes
        leadership.is_log_full = is_held or room <= 0
        admission = self._admission
        if self._forwarded:
            for source, message in self._forwarded:
                admission.receive(source, message, now)
                self._transport.first_recipient = source
            self._forwarded = []
        if (room <= 0 or self._lacked_log_room) and state.is_leader and not is_held:
            self._append_small_writes(now)
        self._lacked_log_room = room <= 0
        self._proposals.flush(room)
        if admission.forwarded or admission.changes:
            admission.flush(now, room)

    def _append_small_writes(self, now: float) -> None:
        """Appends the smallest of the proposals that wait for room in the log."""
        if self._snapshotter.is_log_overfull:
            return
        waiting = [*self._proposals.waiting(), *self._admission.waiting(now)]
        chosen = choose_small_writes(waiting, self._small_writes_room)
        if chosen and self._raft.propose(chosen):
            self._small_writes_room -= data_bytes(chosen)
            self._proposals.remove(chosen)
            self._admission.remove(chosen)

    def _is_committing(self) -> bool:
        state = self._raft.state
        return state.is_leader and state.is_writing and state.commit_index < state.log.last_index

    def _process_ready(self) -> None:
        """Processes the core's output until none is left, a write starts or the budget is spent."""
        started = self._clock.monotonic()
        if self._handler.unapplied:
            self._handler.apply_pending()
            if not self._handler.is_inside_command:
                # In a queue of long commands, the storage may never be idle between two.
                self._snapshotter.freeze_if_due()
        for _ in process_ready(self._raft, self._handler, self._writer.busy):
            if self._clock.monotonic() - started > CYCLE_BUDGET_SECONDS:
                self._scheduler.schedule()
                break

    def _end_cycle(self) -> None:
        """Serves reads, records a leader change, starts background work and sets the timer."""
        scheduler = self._scheduler
        reads = self._reads
        state = self._raft.state
        if (
            state.is_leader
            and state.log.configuration is not self._reconfiguration.reconciled
            and not self._leadership.is_suspended
            and self._reconfiguration.auto_promote()
        ):
            scheduler.schedule()
        if reads.are_waiting():
            self._requests.serve_reads(self._handler.applied)
            if reads.due(self._cycle_started):
                scheduler.schedule()
        if state.leader_id != self._leadership.leader:
            self._leadership.record_change()
        # Proposals that were held back for lack of a leader can be sent now.
        has_proposals = self._proposals.queued or self._admission.forwarded
        if has_proposals and not scheduler.holds_proposals and self._leadership.leader_reachable:
            scheduler.schedule()
        if self._machine.sweep():
            scheduler.schedule()
        if self._handler.unapplied and not self._handler.is_blocked:
            scheduler.schedule()
        if not self._writer.busy:
            self._start_maintenance()
        elif state.is_leader:
            scheduler.is_committing = self._is_committing()
        deadline = self._raft.deadline() / 1000 + self._pauses.total_seconds
        latest = self._cycle_started + self._pauses.counted_gap_seconds
        self._timer.set(deadline if deadline < latest else latest)

    def _start_maintenance(self) -> None:
        """Gives the idle storage thread a slice of the snapshotter's work, if there is any."""
        snapshotter = self._snapshotter
        if not (self._may_have_maintenance or snapshotter.has_known_work()):
            return
        self._may_have_maintenance = snapshotter.begin_slice(self._handler.is_inside_command)
        if self._may_have_maintenance:
            self._writer.run(snapshotter.run_slice, self._on_maintenance_done)

    # Work that is due by the clock. It needs no timer, because heartbeats ensure a next cycle.

    def _run_housekeeping(self, now: float) -> None:
        """Measures round trips and free disk space, and lets storage maintenance become due.

        The storage thread must be idle.
        """
        self._next_housekeeping = now + HOUSEKEEPING_INTERVAL_SECONDS
        self._metrics.record_round_trips(self._transport.peers)
        disk = self._disk
        disk.storage.inspect_files()
        disk.quota.refresh()
        disk.key_memory.record_peak()
        self._raft.set_snapshot_room(disk.quota.snapshot_room_bytes)
        disk.receiver.tick(self._raft, now)
        disk.snapshotter.tick(now)

    def _run_leader_tick(self, now: float) -> None:
        """Proposes the state machine's due commands. Earlier terms' entries must be applied.

        The tick keeps its interval even when nothing can expire. So, as in etcd, a new key lives at
        least until the next tick.
        """
        self._scheduler.next_leader_tick = now + LEADER_TICK_INTERVAL_SECONDS
        leader_seconds = now - self._leadership.elected_at
        time_ns = self._peer_clocks.stamp_expiry(self._clock.time_ns())
        for command in self._machine.due_commands(time_ns, leader_seconds):
            self._proposals.propose_as_leader(command, self._on_due_command_applied)

    def _on_due_command_applied(self, outcome: object) -> None:
        if outcome is MORE_DUE:
            self._scheduler.schedule_leader_tick()

    def _check_congestion(self, now: float) -> None:
        """Tells the Raft core if forwarded proposals may be congesting the link to the leader.

        Two followers may each send a whole burst at the same moment (_peer/stream.py). If the link
        has become slow, their responses to heartbeats wait behind both. So do their TCP
        acknowledgements, and the leader's kernel then holds back its heartbeats too.
        """
        state = self._raft.state
        received = sum(self._transport.received_bytes.values())
        if state.is_leader:
            limit = (now - self._congestion_checked_at) * _CONGESTED_BYTES_PER_SECOND
            is_congested = received - self._received_bytes > limit
        else:
            is_congested = self._transport.bursts.is_half_used
        if is_congested:
            state.record_congestion()
        self._congestion_checked_at = now
        self._received_bytes = received

    # When the storage thread has ended a job.

    def _on_written(self, ready: Ready, error: BaseException | None) -> None:
        if error is None:
            self._cycle(ready)
        else:
            self._on_storage_error(ready, error)

    def _on_maintenance_done(self, error: BaseException | None) -> None:
        try:
            self._snapshotter.finish_slice()
        except Exception as failure:
            error = failure
        if error is None:
            self._cycle(None)
        else:
            self._on_storage_error(None, error)

    # Failures.

    def _on_storage_error(self, ready: Ready | None, error: BaseException) -> None:
        if not isinstance(error, StorageFull):
            self._fail(error)
        elif not self.stopped:
            self._full_disk.recover(ready, self._on_disk_recovered)

    def _run_full_disk_cycle(self, now: float) -> None:
        self._placement.watch_links(now)
        if self._writer.busy:
            # The retry in progress may succeed, or hang. Its end schedules a cycle.
            self._requests.expire(now)
            self._timer.set_if_idle(TIMEOUT_CHECK_INTERVAL_SECONDS)
            return
        if any(type(message) in (AppendEntries, InstallSnapshot) for _, message in self._inbox):
            self._full_disk.on_leader_contact(now)
        self._inbox.clear()
        self._forwarded.clear()
        self._snapshotter.fail_jobs(StorageFull("the disk of this member is full"))
        self._full_disk.run_cycle(now)
        self._timer.set(self._full_disk.next_attempt)

    def _on_disk_recovered(
        self, ready: Ready | None, seconds: float, error: BaseException | None
    ) -> None:
        """Resumes the loop after a full disk, or stops it if the storage has failed."""
        # Messages were dropped while the disk was full. Their absence must not start an election.
        self._pauses.record(seconds)
        self._cycle_started = self._clock.monotonic()
        if error is None:
            self._cycle(ready)
        else:
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        """Stops the loop, so that nothing more is acknowledged.

        After half a cycle, the Raft core, the disk and the state machine may disagree.
        """
        self.stopped = True
        if not self._finished.done():
            self._finished.set_exception(error)


class _DeadlineTimer:
    """Calls `wake` at a deadline that changes with almost every Ready cycle.

    Replacing an asyncio timer that often would be expensive, and a cycle without work even more so.
    So when the deadline moves further away, the timer is replaced only once it lags far behind.
    """

    def __init__(self, clock: Clock, wake: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._clock = clock
        self._wake = wake
        self._timer: asyncio.TimerHandle | None = None
        self._deadline = 0.0

    def set(self, deadline: float) -> None:
        """Makes the timer fire no later than `deadline`, in monotonic() seconds."""
        if self._timer is None or not 0 <= deadline - self._deadline < _MAX_TIMER_LAG_SECONDS:
            self.cancel()
            self.set_if_idle(max(_MIN_TIMER_SECONDS, deadline - self._clock.monotonic()))
            self._deadline = deadline

    def set_if_idle(self, seconds: float) -> None:
        """Makes the timer fire after `seconds`, unless it is already set."""
        if self._timer is None:
            self._deadline = self._clock.monotonic() + seconds
            self._timer = self._loop.call_later(seconds, self._fire)

    def cancel(self) -> None:
        """Stops the timer if it is set."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        self._timer = None
        self._wake()
