"""The main loop of a member. It runs a Ready cycle when input or a timer is due.

A cycle steps the Raft core with all queued input, then processes the core's output in the order
that ready.py defines. Batching follows from this: the input of the next cycle accumulates while the
current one runs.

| state | entered when | what happens in it |
| --- | --- | --- |
| idle | no work is left | input or the timer schedules a cycle |
| scheduled | a cycle is requested | input accumulates until the event loop starts the cycle |
| running | `_run_cycle`, `_on_written` | the steps of `ready`; client callbacks may propose |
| writing | the storage thread has a job | input accumulates, reads are served, requests time out |
| disk full | a write raises StorageFull | `full_disk` responds to clients and retries the write |
| stopped | `stop`, or an error in a cycle | nothing: no response, no message and no write |

The core is not stepped during a write. So a leader whose disk hangs sends no heartbeats, and the
others replace it.

Two rules must hold. No cycle runs during a write or after an error. And untrusted input never
raises inside a cycle, because `admission` rejects it first.
"""

from typing import Final

from vard_http.raft import (
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Propose,
    Ready,
)
from vard_http.replica.cluster.components import Membership
from vard_http.replica.context import ReplicaContext
from vard_http.replica.cycle.full_disk import FullDiskHandler
from vard_http.replica.cycle.periodic import PeriodicWork
from vard_http.replica.cycle.ready import finish_ready, process_ready
from vard_http.replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http.replica.cycle.timer import DeadlineTimer
from vard_http.replica.disk.disk import Disk
from vard_http.replica.requests.waiting import TIMEOUT_CHECK_INTERVAL_SECONDS, WaitingRequests
from vard_http.storage import StorageFull

READ_RETRY_SECONDS: Final = 0.5
"""A ReadIndex request is repeated if it has had no reply for this long."""

STALL_THRESHOLD_SECONDS: Final = 0.1
"""The time that a cycle takes beyond this does not count on the Raft core's clock."""

CYCLE_BUDGET_SECONDS: Final = 0.02
"""A cycle that has run for this long yields to the event loop before its next Ready."""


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
        self._periodic = PeriodicWork(context, disk, requests.proposals)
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
        self._inbox: list[tuple[int, AnyMessage]] = []
        self._timer = DeadlineTimer(context.clock, self._on_timer)
        self._cycle_started = context.clock.monotonic()
        self._late_heartbeat_seconds = 2 * context.raft.state.settings.heartbeat_interval / 1000
        self._stalled_seconds = 0.0
        """The total time in which no message could be received; see `raft_time_ms`."""

        context.scheduler.register_cycle(self._run_cycle)
        handler.register_written_callback(self._on_written)

    def receive(self, source: int, message: AnyMessage) -> None:
        """Queues a message from the peer `source` for the next cycle."""
        self._inbox.append((source, message))
        self._scheduler.schedule()

    def stop(self) -> None:
        """Stops the loop permanently."""
        self.stopped = True
        self._full_disk.stop()
        self._timer.cancel()

    def raft_time_ms(self) -> int:
        """Returns the time of the Raft core's clock, which pauses during long cycles.

        Messages arrive only between cycles. Without the pause, a member would start an election
        after a long cycle, as if the leader had been silent.
        """
        return int((self._clock.monotonic() - self._stalled_seconds) * 1000)

    # The stages of a cycle, in order.

    def _run_cycle(self) -> None:
        scheduler = self._scheduler
        # The state may have changed since this call was queued on the event loop.
        if self.stopped or self._writer.busy or not scheduler.scheduled:
            return
        scheduler.scheduled = False
        previous_start = self._cycle_started
        self._cycle_started = self._clock.monotonic()
        # A leader runs a cycle for each heartbeat, so a long gap means that one is late.
        if (
            self._cycle_started - previous_start > self._late_heartbeat_seconds
            and self._raft.is_leader
        ):
            self._metrics.late_heartbeats += len(self._machine.cluster.members) - 1
        try:
            if self._full_disk.active:
                self._run_full_disk_cycle(self._cycle_started)
            else:
                self._step_inputs(self._cycle_started)
                self._process_ready()
        except Exception as error:
            self._fail(error)

    def _step_inputs(self, now: float) -> None:
        """Steps the Raft core with the time, and with all queued messages, proposals and reads."""
        if now >= self._requests.next_timeout_check:
            self._requests.expire(now)
        raft = self._raft
        admission = self._admission
        raft.tick(self.raft_time_ms())
        inbox = self._inbox
        self._inbox = []
        for source, message in inbox:
            if type(message) is AppendEntries:
                received_bytes = self._transport.received_bytes.get(source, 0)
                self._traffic.record_received(source, message, received_bytes, now)
            elif type(message) is AppendEntriesReply:
                self._traffic.record_reply(source, message, now)
            if type(message) is Propose:
                admission.receive(source, message, now)
            else:
                raft.step(source, message)
        if now >= self._scheduler.next_leader_tick and self._handler.is_ready_leader:
            self._periodic.run_leader_tick(now)
        self._proposals.flush()
        if admission.forwarded or admission.changes:
            admission.flush(now)
        if now >= self._periodic.next_housekeeping:
            self._periodic.run_housekeeping(now)
        if self._reads.are_waiting():
            for context in self._reads.contexts_to_request(now, now - READ_RETRY_SECONDS):
                raft.read_index(context)

    def _process_ready(self) -> None:
        """Processes the core's output until none is left, a write starts or the budget is spent."""
        started = self._clock.monotonic()
        if self._handler.unapplied:
            self._handler.apply_pending()
        for _ in process_ready(self._raft, self._handler):
            if self._clock.monotonic() - started > CYCLE_BUDGET_SECONDS:
                self._scheduler.schedule()
                break
        if self._writer.busy:
            if self._reads.are_waiting():
                self._requests.serve_reads(self._handler.applied)
            # Requests must time out even if the write hangs.
            self._timer.set_if_idle(TIMEOUT_CHECK_INTERVAL_SECONDS)
        else:
            self._end_cycle()

    def _on_written(self, ready: Ready, error: BaseException | None) -> None:
        """Resumes the cycle after the storage thread has persisted `ready`, or has failed to."""
        if self.stopped:
            return
        if isinstance(error, StorageFull):
            self._full_disk.recover(ready, self._on_disk_recovered)
            return
        if error is not None:
            self._fail(error)
            return
        try:
            finish_ready(self._raft, ready, self._handler)
            # Queued messages have already scheduled a cycle, which will process the rest.
            if ready.more and not self._inbox:
                self._process_ready()
            else:
                self._end_cycle()
        except Exception as failure:
            self._fail(failure)
        self._scheduler.start_if_idle()

    def _end_cycle(self) -> None:
        """Serves reads, records a leader change, starts background work and sets the timer."""
        scheduler = self._scheduler
        reads = self._reads
        state = self._raft.state
        if (
            state.is_leader
            and state.log.configuration is not self._reconfiguration.reconciled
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
        if has_proposals and self._leadership.leader_reachable:
            scheduler.schedule()
        if self._machine.sweep():
            scheduler.schedule()
        if self._handler.unapplied:
            scheduler.schedule()
        if not self._handler.is_inside_command and self._snapshotter.due:
            self._writer.run(self._snapshotter.run_slice, self._on_maintenance_done)
        duration = self._clock.monotonic() - self._cycle_started
        if duration > STALL_THRESHOLD_SECONDS:
            self._stalled_seconds += duration - STALL_THRESHOLD_SECONDS
        self._timer.set(self._raft.deadline() / 1000 + self._stalled_seconds)

    # Between cycles.

    def _on_timer(self) -> None:
        """Schedules a cycle. During a write, when no cycle can run, it only times out requests."""
        if not self._writer.busy:
            self._scheduler.schedule()
        elif not self.stopped:
            self._requests.expire(self._clock.monotonic())
            self._timer.set_if_idle(TIMEOUT_CHECK_INTERVAL_SECONDS)

    def _on_maintenance_done(self, error: BaseException | None) -> None:
        """Resumes the loop after the storage thread has run a slice of the snapshotter's work."""
        try:
            self._snapshotter.finish_slice()
        except Exception as failure:
            error = failure
        if isinstance(error, StorageFull):
            if not self.stopped:
                self._full_disk.recover(None, self._on_disk_recovered)
        elif error is not None:
            self._fail(error)
        self._scheduler.wake()

    # Failures.

    def _run_full_disk_cycle(self, now: float) -> None:
        if any(type(message) in (AppendEntries, InstallSnapshot) for _, message in self._inbox):
            self._full_disk.on_leader_contact(now)
        self._inbox.clear()
        self._snapshotter.fail_jobs(StorageFull("the disk of this member is full"))
        self._full_disk.run_cycle(now)
        self._timer.set(self._full_disk.next_attempt)

    def _on_disk_recovered(
        self, ready: Ready | None, seconds: float, error: BaseException | None
    ) -> None:
        """Resumes the loop after a full disk, or stops it if the storage has failed."""
        # Messages were dropped while the disk was full. Their absence must not start an election.
        self._stalled_seconds += seconds
        self._cycle_started = self._clock.monotonic()
        if ready is not None:
            self._on_written(ready, error)
        elif error is not None:
            self._fail(error)
        self._scheduler.wake()

    def _fail(self, error: BaseException) -> None:
        """Stops the loop, so that nothing more is acknowledged.

        After half a cycle, the Raft core, the disk and the state machine may disagree.
        """
        self.stopped = True
        if not self._finished.done():
            self._finished.set_exception(error)
