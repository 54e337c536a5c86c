"""When a member works: in turns, whenever something has come in or the time for something is there.

A turn collects every input that is waiting, steps the core (`raft.Raft`) with it, and carries out
what the core wants, in the order that `turn` tells. Batches come from this shape: while one turn
runs, the inputs of the next one gather.

| state | how it comes about | what may happen in it |
| --- | --- | --- |
| idle | all is done | an input or the alarm schedules a turn |
| scheduled | `schedule` | inputs gather until the event loop comes to the turn |
| at work | `_turn`, `_written` | the steps of `turn`; clients are called back, and may propose |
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
from vard_http.replica.full_disk import FullDisk
from vard_http.replica.proposals import answer
from vard_http.replica.ready import Execution, Writer, carry_out, finish
from vard_http.replica.settings import Alarm
from vard_http.statemachine import MORE_DUE
from vard_http.storage import StorageFull

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.replica.snapshotting import Snapshotting
    from vard_http.statemachine import Machine

READ_RETRY_SECONDS: Final = 0.5
ROUND_TRIP_EVERY: Final = 1.0
LOOK_SECONDS: Final = 0.1
"""How often time-outs are looked for."""

BEAT_SECONDS: Final = 0.5
"""How often a leader asks the machine what is due."""

LONG_TURN_SECONDS: Final = 0.1
"""What a turn takes beyond that does not count on the core's clock."""

TURN_SECONDS: Final = 0.02
"""A turn that takes longer lets others have the event loop in between."""


class TurnLoop:
    """Runs the turns of `replica`, and whatever else uses its storage in between.

    `finished` ends with the first error in a turn.
    """

    def __init__(
        self, replica: "Replica[Machine]", applied: int, snapshotting: "Snapshotting"
    ) -> None:
        """The replica's machine holds the state after entry `applied`."""
        self._loop = asyncio.get_running_loop()
        self._replica = replica
        self._raft = replica.raft
        self._clock = replica.clock
        self._snapshotting = snapshotting
        self.writer = Writer(replica.storage, replica.metrics)
        self.execution = Execution(replica, applied, snapshotting, self.writer, self._written)
        self._full = FullDisk(replica, self.execution, self.writer, self._wake, self._recovered)
        self.finished: asyncio.Future[None] = self._loop.create_future()
        self.stopped = False
        self.next_beat = 0.0
        """When to ask the machine again what is due, as leader."""
        self._inbox: list[tuple[int, AnyMessage]] = []
        self._alarm = Alarm(self._clock, self._ring)
        self._scheduled = False
        self._next_look = 0.0
        self._next_round_trips = 0.0
        self._turn_began = 0.0
        self._deaf = 0.0
        """Seconds of long turns, in which nothing was received; see `core_time`."""

    def schedule(self) -> None:
        """Have a turn run once all inputs that are here already have been noted."""
        if not self._scheduled:
            self._scheduled = True
            self._begin()

    def _begin(self) -> None:
        """Have the scheduled turn run, unless a thread writes: then it begins after that."""
        if self._scheduled and not self.writer.busy:
            self._loop.call_soon(self._turn)

    def _wake(self) -> None:
        """Have a turn run, now that the thread has ended its job."""
        self._scheduled = True
        self._begin()

    def _ring(self) -> None:
        """Something is due: while a thread writes only to tell those who have waited too long."""
        if not self.writer.busy:
            self.schedule()
        elif not self.stopped:
            self._time_out(self._clock.monotonic())
            self._alarm.set_if_silent(LOOK_SECONDS)

    def receive(self, source: int, message: AnyMessage) -> None:
        """A message from another server."""
        self._inbox.append((source, message))
        self.schedule()

    def stop(self) -> None:
        """No turn runs from here on."""
        self.stopped = True
        self._full.stop()
        self._alarm.cancel()

    def core_time(self) -> int:
        """The core's clock, in milliseconds. It stands still during long turns.

        Messages arrive only between turns: without this, a member would hold an election after a
        long one, as if the leader had sent nothing meanwhile.
        """
        return int((self._clock.monotonic() - self._deaf) * 1000)

    @property
    def has_settled(self) -> bool:
        """Whether this member leads, and its machine has all that earlier leaders decided."""
        raft = self._raft
        return (
            raft.is_leader
            and raft.applied_position().term == raft.term
            and not self.execution.behind
        )

    def _fail(self, error: BaseException) -> None:
        """Stop: half a turn leaves core, disk and machine out of step.

        Nothing may be acknowledged from here on.
        """
        self.stopped = True
        if not self.finished.done():
            self.finished.set_exception(error)

    def _turn(self) -> None:
        if self.stopped or self.writer.busy or not self._scheduled:
            return
        self._scheduled = False
        self._turn_began = self._clock.monotonic()
        try:
            if self._full.active:
                self._turn_without_room(self._turn_began)
            else:
                self._take_in(self._turn_began)
                self._proceed()
        except Exception as error:
            self._fail(error)

    def _turn_without_room(self, now: float) -> None:
        self._inbox.clear()
        self._snapshotting.refuse_jobs(StorageFull("the disk of this member is full"))
        self._full.turn(now)
        self._alarm.set(self._full.next_attempt)

    def _recovered(self, ready: Ready | None, seconds: float, error: BaseException | None) -> None:
        """The disk has taken what it had no room for, or has failed for good."""
        # Messages were dropped meanwhile: their absence must not start an election.
        self._deaf += seconds
        self._turn_began = self._clock.monotonic()
        if ready is not None:
            self._written(ready, error)
        elif error is not None:
            self._fail(error)
        self._wake()

    def _take_in(self, now: float) -> None:
        """Step the core with all inputs that are waiting."""
        if now >= self._next_look:
            self._time_out(now)
        replica, raft = self._replica, self._raft
        raft.tick(self.core_time())
        inbox, self._inbox = self._inbox, []
        for source, message in inbox:
            if type(message) is AppendEntries:
                received = replica.transport.received_bytes.get(source, 0)
                replica.traffic.arrived(source, message, received, now)
            elif type(message) is AppendEntriesReply:
                replica.traffic.answered(source, message, now)
            if type(message) is Propose:
                replica.admission.receive(source, message, now)
            else:
                raft.step(source, message)
        if now >= self.next_beat and raft.is_leader:
            self._beat(now)
        replica.proposals.offer()
        if replica.admission.passed_on or replica.admission.changes:
            replica.admission.offer(now)
        if now >= self._next_round_trips:
            self._next_round_trips = now + ROUND_TRIP_EVERY
            replica.metrics.note_round_trips(replica.transport.peers)
            replica.quota.look()
            self._snapshotting.look(now)
        if replica.reads:
            for context in replica.reads.ask(now, now - READ_RETRY_SECONDS):
                raft.read_index(context)

    def _beat(self, now: float) -> None:
        """As leader, propose what is due, once the machine has all that earlier leaders decided.

        The beat goes on without anything to expire: what comes in lives at least until its next
        stroke, as with etcd.
        """
        if self.has_settled:
            self.next_beat = now + BEAT_SECONDS
            replica = self._replica
            led = now - replica.leadership.elected
            for command in replica.machine.due(self._clock.time_ns(), led):
                replica.propose_as_leader(command, self._seen_to)

    def _seen_to(self, outcome: object) -> None:
        if outcome is MORE_DUE:
            self.next_beat = 0.0
            self.schedule()

    def _proceed(self) -> None:
        """Do what the core wants done, until it wants nothing more."""
        started = self._clock.monotonic()
        if self.execution.behind:
            self.execution.go_on()
        for _ in carry_out(self._raft, self.execution):
            if self._clock.monotonic() - started > TURN_SECONDS:
                self.schedule()
                break
        if self.writer.busy:
            self._alarm.set_if_silent(LOOK_SECONDS)
        else:
            self._after_turn()

    def _written(self, ready: Ready, error: BaseException | None) -> None:
        """A thread has made `ready` durable, or not; go on with the turn."""
        if self.stopped:
            return
        if isinstance(error, StorageFull):
            self._full.recover(ready)
            return
        if error is not None:
            self._fail(error)
            return
        try:
            finish(self._raft, ready, self.execution)
            # With messages a turn follows at once, and finds what more there is.
            if ready.more and not self._inbox:
                self._proceed()
            else:
                self._after_turn()
        except Exception as failure:
            self._fail(failure)
        self._begin()

    def _worked(self, error: BaseException | None) -> None:
        """A thread has done a slice of a snapshot, or not."""
        if isinstance(error, StorageFull):
            if not self.stopped:
                self._full.recover(None)
        elif error is not None:
            self._fail(error)
        self._wake()

    def _after_turn(self) -> None:
        """Serve reads, notice a change of leader, and see to what is due off the hot path."""
        replica = self._replica
        state = self._raft.state
        if state.log.configuration.learners and replica.reconfiguration.admit():
            self.schedule()
        if replica.reads:
            for read in list(replica.reads.ready(self.execution.applied)):
                answer(read.done, None)
            if replica.reads.due(self._turn_began):
                self.schedule()
        if state.leader_id != replica.leadership.leader:
            replica.leadership.changed()
        waits = replica.proposals.own or replica.admission.passed_on
        if waits and replica.leadership.in_reach:
            self.schedule()
        if replica.machine.tidy():
            self.schedule()
        if self.execution.uninstalled is not None:
            self._full.recover(None)
        elif self.execution.behind:
            self.schedule()
        elif self._snapshotting.due:
            self.writer.run(self._snapshotting.work, self._worked)
        took = self._clock.monotonic() - self._turn_began
        if took > LONG_TURN_SECONDS:
            self._deaf += took - LONG_TURN_SECONDS
        self._alarm.set(self._raft.deadline() / 1000 + self._deaf)

    def _time_out(self, now: float) -> None:
        """Give up on what has waited for too long."""
        self._next_look = now + LOOK_SECONDS
        replica = self._replica
        before = now - replica.settings.request_timeout
        late = replica.proposals.overdue(before)
        replica.metrics.proposals_failed += len(late)
        for waiting in late:
            answer(waiting.done, replica.leadership.timed_out(waiting.started))
        for read in list(replica.reads.overdue(before)):
            replica.metrics.reads_failed += 1
            answer(read.done, replica.leadership.timed_out(read.started))
