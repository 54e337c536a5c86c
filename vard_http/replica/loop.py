"""When a member works: in turns, whenever something has come in or the time for something is there.

A turn collects every input that is waiting, steps the core (`raft.Raft`) with it, and carries out
what the core wants, in the order that `turn` tells. Batches come from this shape: while one turn
runs, the inputs of the next one gather.

| state | how it comes about | what may happen in it |
| --- | --- | --- |
| idle | all is done | an input or the alarm schedules a turn |
| scheduled | `schedule` | inputs gather until the event loop comes to the turn |
| at work | `_run_cycle`, `_written` | the steps of `turn`; clients are called back, and may
propose |
| writing | a thread writes what the core wants | inputs gather, reads are served, time-outs |
| | | told; the core is not stepped: a leader whose disk is stuck is silent, and is replaced |
| disk full | a write finds no room | `full_disk` answers clients and repeats the write |
| stopped | `stop`, or an error in a turn | nothing: no answer, no message, no write |

What must never happen: that a turn runs while a thread writes or after an error; that a stranger's
bytes raise within a turn: they are refused before (`admission`).
"""

import asyncio
from typing import TYPE_CHECKING, Final

from vard_http.raft import AnyMessage, AppendEntries, AppendEntriesReply, Propose, Ready
from vard_http.replica.full_disk import FullDiskHandler
from vard_http.replica.proposals import run_callback
from vard_http.replica.ready import ReplicaReadyHandler, StorageWriter, finish_ready, process_ready
from vard_http.replica.settings import DeadlineTimer
from vard_http.statemachine import MORE_DUE
from vard_http.storage import StorageFull

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.replica.snapshotter import Snapshotter
    from vard_http.statemachine import Machine

READ_RETRY_SECONDS: Final = 0.5
HOUSEKEEPING_INTERVAL_SECONDS: Final = 1.0
TIMEOUT_CHECK_INTERVAL_SECONDS: Final = 0.1
"""How often time-outs are looked for."""

LEADER_TICK_INTERVAL_SECONDS: Final = 0.5
"""How often a leader asks the machine what is due."""

STALL_THRESHOLD_SECONDS: Final = 0.1
"""What a turn takes beyond that does not count on the core's clock."""

CYCLE_BUDGET_SECONDS: Final = 0.02
"""A turn that takes longer lets others have the event loop in between."""


class RaftLoop:
    """Runs the turns of `replica`, and whatever else uses its storage in between.

    `finished` ends with the first error in a turn.
    """

    def __init__(
        self, replica: "Replica[Machine]", applied: int, snapshotting: "Snapshotter"
    ) -> None:
        """The replica's machine holds the state after entry `applied`."""
        self._loop = asyncio.get_running_loop()
        self._replica = replica
        self._raft = replica.raft
        self._clock = replica.clock
        self._snapshotting = snapshotting
        self.writer = StorageWriter(replica.storage, replica.metrics)
        self.handler = ReplicaReadyHandler(
            replica, applied, snapshotting, self.writer, self._on_written
        )
        self._full_disk = FullDiskHandler(
            replica, self.handler, self.writer, self._wake, self._on_disk_recovered
        )
        self.finished: asyncio.Future[None] = self._loop.create_future()
        self.stopped = False
        self.next_leader_tick = 0.0
        """When to ask the machine again what is due, as leader."""
        self._inbox: list[tuple[int, AnyMessage]] = []
        self._timer = DeadlineTimer(self._clock, self._on_timer)
        self._scheduled = False
        self._next_timeout_check = 0.0
        self._next_housekeeping = 0.0
        self._cycle_started = 0.0
        self._stalled_seconds = 0.0
        """Seconds of long turns, in which nothing was received; see `raft_time_ms`."""

    def schedule(self) -> None:
        """Have a turn run once all inputs that are here already have been noted."""
        if not self._scheduled:
            self._scheduled = True
            self._start_if_idle()

    def _start_if_idle(self) -> None:
        """Have the scheduled turn run, unless a thread writes: then it begins after that."""
        if self._scheduled and not self.writer.busy:
            self._loop.call_soon(self._run_cycle)

    def _wake(self) -> None:
        """Have a turn run, now that the thread has ended its job."""
        self._scheduled = True
        self._start_if_idle()

    def _on_timer(self) -> None:
        """Something is due: while a thread writes only to tell those who have waited too long."""
        if not self.writer.busy:
            self.schedule()
        elif not self.stopped:
            self._expire_requests(self._clock.monotonic())
            self._timer.set_if_idle(TIMEOUT_CHECK_INTERVAL_SECONDS)

    def receive(self, source: int, message: AnyMessage) -> None:
        """A message from another server."""
        self._inbox.append((source, message))
        self.schedule()

    def stop(self) -> None:
        """No turn runs from here on."""
        self.stopped = True
        self._full_disk.stop()
        self._timer.cancel()

    def raft_time_ms(self) -> int:
        """The core's clock, in milliseconds. It stands still during long turns.

        Messages arrive only between turns: without this, a member would hold an election after a
        long one, as if the leader had sent nothing meanwhile.
        """
        return int((self._clock.monotonic() - self._stalled_seconds) * 1000)

    @property
    def is_ready_leader(self) -> bool:
        """Whether this member leads, and its machine has all that earlier leaders decided."""
        raft = self._raft
        return (
            raft.is_leader
            and raft.applied_position().term == raft.term
            and not self.handler.unapplied
        )

    def _fail(self, error: BaseException) -> None:
        """Stop: half a turn leaves core, disk and machine out of step.

        Nothing may be acknowledged from here on.
        """
        self.stopped = True
        if not self.finished.done():
            self.finished.set_exception(error)

    def _run_cycle(self) -> None:
        if self.stopped or self.writer.busy or not self._scheduled:
            return
        self._scheduled = False
        self._cycle_started = self._clock.monotonic()
        try:
            if self._full_disk.active:
                self._run_full_disk_cycle(self._cycle_started)
            else:
                self._step_inputs(self._cycle_started)
                self._process_ready()
        except Exception as error:
            self._fail(error)

    def _run_full_disk_cycle(self, now: float) -> None:
        self._inbox.clear()
        self._snapshotting.fail_jobs(StorageFull("the disk of this member is full"))
        self._full_disk.run_cycle(now)
        self._timer.set(self._full_disk.next_attempt)

    def _on_disk_recovered(
        self, ready: Ready | None, seconds: float, error: BaseException | None
    ) -> None:
        """The disk has taken what it had no room for, or has failed for good."""
        # Messages were dropped meanwhile: their absence must not start an election.
        self._stalled_seconds += seconds
        self._cycle_started = self._clock.monotonic()
        if ready is not None:
            self._on_written(ready, error)
        elif error is not None:
            self._fail(error)
        self._wake()

    def _step_inputs(self, now: float) -> None:
        """Step the core with all inputs that are waiting."""
        if now >= self._next_timeout_check:
            self._expire_requests(now)
        replica, raft = self._replica, self._raft
        raft.tick(self.raft_time_ms())
        inbox, self._inbox = self._inbox, []
        for source, message in inbox:
            if type(message) is AppendEntries:
                received = replica.transport.received_bytes.get(source, 0)
                replica.traffic.record_received(source, message, received, now)
            elif type(message) is AppendEntriesReply:
                replica.traffic.record_reply(source, message, now)
            if type(message) is Propose:
                replica.admission.receive(source, message, now)
            else:
                raft.step(source, message)
        if now >= self.next_leader_tick and raft.is_leader:
            self._leader_tick(now)
        replica.proposals.flush()
        if replica.admission.forwarded or replica.admission.changes:
            replica.admission.flush(now)
        if now >= self._next_housekeeping:
            self._next_housekeeping = now + HOUSEKEEPING_INTERVAL_SECONDS
            replica.metrics.record_round_trips(replica.transport.peers)
            replica.quota.refresh()
            self._snapshotting.tick(now)
        if replica.reads:
            for context in replica.reads.contexts_to_request(now, now - READ_RETRY_SECONDS):
                raft.read_index(context)

    def _leader_tick(self, now: float) -> None:
        """As leader, propose what is due, once the machine has all that earlier leaders decided.

        The beat goes on without anything to expire: what comes in lives at least until its next
        stroke, as with etcd.
        """
        if self.is_ready_leader:
            self.next_leader_tick = now + LEADER_TICK_INTERVAL_SECONDS
            replica = self._replica
            led = now - replica.leadership.elected_at
            for command in replica.machine.due_commands(self._clock.time_ns(), led):
                replica.propose_as_leader(command, self._on_due_command_applied)

    def _on_due_command_applied(self, outcome: object) -> None:
        if outcome is MORE_DUE:
            self.next_leader_tick = 0.0
            self.schedule()

    def _process_ready(self) -> None:
        """Do what the core wants done, until it wants nothing more."""
        started = self._clock.monotonic()
        if self.handler.unapplied:
            self.handler.apply_pending()
        for _ in process_ready(self._raft, self.handler):
            if self._clock.monotonic() - started > CYCLE_BUDGET_SECONDS:
                self.schedule()
                break
        if self.writer.busy:
            self._timer.set_if_idle(TIMEOUT_CHECK_INTERVAL_SECONDS)
        else:
            self._end_cycle()

    def _on_written(self, ready: Ready, error: BaseException | None) -> None:
        """A thread has made `ready` durable, or not; go on with the turn."""
        if self.stopped:
            return
        if isinstance(error, StorageFull):
            self._full_disk.recover(ready)
            return
        if error is not None:
            self._fail(error)
            return
        try:
            finish_ready(self._raft, ready, self.handler)
            # With messages a turn follows at once, and finds what more there is.
            if ready.more and not self._inbox:
                self._process_ready()
            else:
                self._end_cycle()
        except Exception as failure:
            self._fail(failure)
        self._start_if_idle()

    def _on_maintenance_done(self, error: BaseException | None) -> None:
        """A thread has done a slice of a snapshot, or not."""
        if isinstance(error, StorageFull):
            if not self.stopped:
                self._full_disk.recover(None)
        elif error is not None:
            self._fail(error)
        self._wake()

    def _end_cycle(self) -> None:
        """Serve reads, notice a change of leader, and see to what is due off the hot path."""
        replica = self._replica
        state = self._raft.state
        if state.log.configuration.learners and replica.reconfiguration.auto_promote():
            self.schedule()
        if replica.reads:
            for read in list(replica.reads.pop_ready(self.handler.applied)):
                run_callback(read.done, None)
            if replica.reads.due(self._cycle_started):
                self.schedule()
        if state.leader_id != replica.leadership.leader:
            replica.leadership.record_change()
        waits = replica.proposals.queued or replica.admission.forwarded
        if waits and replica.leadership.leader_reachable:
            self.schedule()
        if replica.machine.sweep():
            self.schedule()
        if self.handler.pending_snapshot is not None:
            self._full_disk.recover(None)
        elif self.handler.unapplied:
            self.schedule()
        elif self._snapshotting.due:
            self.writer.run(self._snapshotting.run_slice, self._on_maintenance_done)
        took = self._clock.monotonic() - self._cycle_started
        if took > STALL_THRESHOLD_SECONDS:
            self._stalled_seconds += took - STALL_THRESHOLD_SECONDS
        self._timer.set(self._raft.deadline() / 1000 + self._stalled_seconds)

    def _expire_requests(self, now: float) -> None:
        """Give up on what has waited for too long."""
        self._next_timeout_check = now + TIMEOUT_CHECK_INTERVAL_SECONDS
        replica = self._replica
        before = now - replica.settings.request_timeout
        late = replica.proposals.pop_expired(before)
        replica.metrics.proposals_failed += len(late)
        for waiting in late:
            run_callback(waiting.done, replica.leadership.timeout_error(waiting.started))
        for read in list(replica.reads.pop_expired(before)):
            replica.metrics.reads_failed += 1
            run_callback(read.done, replica.leadership.timeout_error(read.started))
