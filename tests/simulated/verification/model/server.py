"""Executes one event on one modelled server: a core, its disk and its state machine.

A step depends only on the server and the event, so the search executes each such step once and
caches its `Outcome`.
"""

from collections.abc import Sequence
from typing import Literal

import msgspec

from tests.simulated.verification.model.copying import copied
from tests.simulated.verification.model.disk import Disk
from tests.simulated.verification.model.properties import (
    Applied,
    Committed,
    Elected,
    Installed,
    Observation,
    Readable,
    Violation,
    check_durable,
    check_sent,
)
from vard_http._replica.cycle.ready import finish_ready, process_ready
from vard_http.raft import (
    NOBODY,
    AnyMessage,
    Change,
    ChangeRejected,
    Configuration,
    Entry,
    HardState,
    InstallSnapshot,
    Proposal,
    Raft,
    ReadState,
    Ready,
    Recovered,
    Settings,
    SnapshotMeta,
)
from vard_http.raft.messages import NORMAL, RequestVote, RequestVoteReply

Kind = Literal[
    "deliver",
    "timeout",
    "heartbeat",
    "silence",
    "transfer overdue",
    "ready",
    "written",
    "crash",
    "propose",
    "read",
    "change",
    "transfer",
    "snapshot",
]


class Event(msgspec.Struct, frozen=True):
    """Describes what happens to one server. The kinds are:

    - deliver: `message` arrives from `source`; with `late`, after the leader's lease expired.
    - timeout, heartbeat: The election timer or the heartbeat timer fires.
    - silence: A leader's clock advances by more than an election timeout.
    - transfer overdue: A leadership transfer times out.
    - ready: The Ready cycle that `hold` delayed runs.
    - written: The write that `slow` left in progress ends.
    - crash: The server loses its volatile state and restarts.
    - propose, read: A client writes `data`, or starts the read `number`.
    - change, transfer: An operator requests `change`, or a transfer to `source`.
    - snapshot: The server takes a snapshot.

    With `hold`, nothing is written or sent until more events have arrived. If `crash_at` is n > 0,
    the server crashes before it writes the n-th Ready. With `slow`, the first write stays in
    progress while further events happen; a crash then loses it.
    """

    kind: Kind
    source: int = NOBODY
    message: AnyMessage | None = None
    late: bool = False
    data: bytes = b""
    number: int = 0
    change: Change | None = None
    hold: bool = False
    crash_at: int = 0
    slow: bool = False


class Server(msgspec.Struct, frozen=True, eq=False):
    """Holds one server's state.

    `machine` lists its applied entries, and `held` is true while its Ready cycle is delayed.
    `sent_vote` is the latest (term, candidate) vote that it sent, and `writing` the Ready whose
    write is in progress.
    """

    node: int
    raft: Raft
    disk: Disk
    machine: tuple[Entry, ...] = ()
    held: bool = False
    sent_vote: tuple[int, int] = (0, NOBODY)
    writing: Ready | None = None


class Outcome(msgspec.Struct, frozen=True):
    """Holds a step's results.

    These are the new server, its messages, the observations for cluster-wide checks, the number of
    Ready objects that it executed, and any local violation.
    """

    server: Server
    sent: tuple[tuple[int, AnyMessage], ...]
    observations: tuple[Observation, ...]
    readies: int
    violation: Violation | None


class NoRandomness:
    """Removes randomness from the core, because the search decides when timers fire."""

    def randrange(self, start: int, stop: int) -> int:
        return start


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[Entry, ...]).decode


class ServerModel:
    """Executes steps. Snapshots are sent in `chunks` chunks. See Scope for `holds_back`."""

    def __init__(self, settings: Settings, chunks: int, holds_back: bool) -> None:
        self.holds_back = holds_back
        self._settings = settings
        self._chunks = chunks

    def first(self, node: int, configuration: Configuration) -> Server:
        """Returns a server that has never run."""
        disk = Disk(HardState(), SnapshotMeta(0, 0, configuration))
        return Server(node, self._started(node, disk), disk)

    def _started(self, node: int, disk: Disk, now: int = 0) -> Raft:
        recovered = Recovered(disk.hard_state, disk.meta, disk.entries)
        return Raft(node, recovered, self._settings, NoRandomness(), now)

    def step(self, server: Server, event: Event) -> Outcome:
        """Applies `event` to a copy of `server`."""
        step = _Step(server, event.crash_at, self)
        violation = None
        try:
            step.take(event)
        except Violation as found:
            violation = found
        except Exception as error:
            violation = Violation("the core fails", f"{type(error).__name__}: {error}")
        return Outcome(
            step.done(), tuple(step.sent), tuple(step.observations), step.readies, violation
        )

    def restarted(self, step: _Step) -> None:
        """Restarts the server from its durable state."""
        step.disk = disk = msgspec.structs.replace(step.disk, partial=())
        step.raft = self._started(step.node, disk, step.raft.state.now)
        step.machine = disk.content(disk.meta.index)
        if step.raft.term < step.sent_vote[0]:
            raise Violation(
                "terms_never_go_back",
                f"{step.node} sent term {step.sent_vote[0]} and restarted in {step.raft.term}",
            )

    def chunk(self, disk: Disk, raft: Raft, to: int, m: InstallSnapshot) -> InstallSnapshot:
        """Returns the snapshot message `m` with its data filled in."""
        content = _encode(disk.content(m.meta.index))
        size = -(-len(content) // self._chunks)
        pieces = [content[start : start + size] for start in range(0, len(content), size)]
        return raft.fill_chunk(to, m, pieces[m.chunk], m.chunk == len(pieces) - 1)


class _Crashed(Exception):
    """The process crashed before a write."""


class _Step:
    """Holds the mutable state of one step."""

    def __init__(self, server: Server, crash_at: int, model: ServerModel) -> None:
        self.node = server.node
        self.raft = copied(server.raft)
        self.disk = server.disk
        self.machine = server.machine
        self.sent_vote = server.sent_vote
        self.held = False
        self.writing = server.writing
        self._is_slow = False
        self.sent: list[tuple[int, AnyMessage]] = []
        self.observations: list[Observation] = []
        self.readies = 0
        self._crash_at = crash_at
        self._model = model
        self._commit = server.raft.commit_index
        self._led = server.raft.term if server.raft.is_leader else 0

    def done(self) -> Server:
        return Server(
            self.node, self.raft, self.disk, self.machine, self.held, self.sent_vote, self.writing
        )

    def take(self, event: Event) -> None:
        if event.kind == "crash":
            self._restart()
            return
        self._is_slow = event.slow
        self._apply_event(event)
        self._observe()
        if event.hold:
            self.held = True
            return
        try:
            self._process_ready()
        except _Crashed:
            self._restart()
        check_durable(self.node, self.raft, self.disk)

    def _restart(self) -> None:
        self.writing = None
        self._model.restarted(self)
        self._commit = self.raft.commit_index
        self._led = 0
        self._crash_at = 0
        self._process_ready()

    def _apply_event(self, event: Event) -> None:
        raft = self.raft
        state = self.raft.state
        if event.kind != "deliver" or not event.late:
            raft.tick(self._time(event.kind))
        match event.kind:
            case "deliver":
                assert event.message is not None
                if event.late:
                    raft.tick(state.leader_contact + state.settings.election_timeout)
                raft.step(event.source, event.message)
            case "propose":
                raft.propose((Proposal(NORMAL, event.data),))
            case "read":
                raft.read_index(event.number)
            case "change":
                assert event.change is not None
                self._change(event.change)
            case "transfer":
                raft.transfer_leadership(event.source)
                raft.tick(state.now)
            case "snapshot":
                self._snapshot()
            case "written":
                self._end_write()

    def _end_write(self) -> None:
        ready = self.writing
        assert ready is not None
        self.writing = None
        self._write(ready)
        finish_ready(self.raft, ready, self)

    def _time(self, kind: Kind) -> int:
        state = self.raft.state
        match kind:
            case "timeout":
                # Before that, a candidate only repeats requests, which the network can delay.
                return max(state.election_deadline, state.vote_deadline)
            case "heartbeat":
                return state.heartbeat_deadline
            case "silence":
                return state.now + state.settings.election_timeout + 1
            case "transfer overdue":
                return state.transfer_deadline
        return state.now

    def _change(self, change: Change) -> None:
        try:
            self.raft.propose_change(change)
        except ChangeRejected:
            return

    def _snapshot(self) -> None:
        """Stores a snapshot of the state machine and compacts the log."""
        meta = self.raft.applied_position()
        contents = (*self.disk.snapshots, self.machine)
        self.disk = msgspec.structs.replace(self.disk, meta=meta, snapshots=contents)
        self.raft.snapshot_taken(meta, 0)
        self._forget(meta.index)

    def _forget(self, index: int) -> None:
        disk = self.disk
        used = self.raft.snapshots_in_use()
        self.disk = msgspec.structs.replace(
            disk,
            base=max(disk.base, index),
            entries=disk.entries[max(0, index - disk.base) :],
            snapshots=tuple(content for content in disk.snapshots if len(content) in used),
        )

    def _process_ready(self) -> None:
        """Executes the core's Ready objects."""
        self._forget_quorum()
        for _ in process_ready(self.raft, self):
            self._forget_quorum()
        self._observe()

    def _forget_quorum(self) -> None:
        for progress in self.raft.state.progress.values():
            progress.in_last_quorum |= not self._model.holds_back

    # The methods below implement the Ready handler of vard_http/_replica/cycle/ready.py.

    def replicate(self, appends: Sequence[tuple[int, AnyMessage]]) -> None:
        self._observe()
        for target, message in appends:
            self._send(target, message)

    def write(self, ready: Ready) -> bool:
        self.readies += 1
        self._observe()
        if self.readies == self._crash_at:
            raise _Crashed
        if self.writing is not None:
            raise Violation("durability", f"{self.node} starts a write during another")
        if self._is_slow:
            self.writing = ready
            return False
        self._write(ready)
        return True

    def _write(self, ready: Ready) -> None:
        disk = self.disk
        chunk = ready.chunk
        hard_state = ready.hard_state or disk.hard_state
        if chunk is not None:
            partial = (*(disk.partial if chunk.number else ()), chunk.data)
            disk = msgspec.structs.replace(disk, partial=partial)
            if chunk.last:
                content = _decode(b"".join(partial))
                disk = Disk(
                    disk.hard_state,
                    chunk.meta,
                    chunk.meta.index,
                    (),
                    (*(c for c in disk.snapshots if len(c) != len(content)), content),
                )
        entries = disk.entries
        if ready.entries:
            prefix_length = ready.entries[0].index - disk.base - 1
            if not 0 <= prefix_length <= len(entries):
                raise Violation(
                    "durability", f"{self.node} writes {ready.entries} after {disk.last_index}"
                )
            entries = entries[:prefix_length] + tuple(ready.entries)
        self.disk = msgspec.structs.replace(disk, hard_state=hard_state, entries=entries)

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> None:
        self._observe()
        for target, message in messages:
            if isinstance(message, InstallSnapshot):
                message = self._model.chunk(self.disk, self.raft, target, message)
            self._send(target, message)

    def _send(self, target: int, message: AnyMessage) -> None:
        check_sent(self.node, self.disk, self.raft, target, message)
        if isinstance(message, RequestVote) and not message.pre_vote:
            self._vote(message.term, self.node)
        elif isinstance(message, RequestVoteReply) and (message.vote_granted > message.pre_vote):
            self._vote(message.term, target)
        self.sent.append((target, message))

    def _vote(self, term: int, candidate: int) -> None:
        if term == self.sent_vote[0] and self.sent_vote[1] not in (NOBODY, candidate):
            raise Violation(
                "votes_correct",
                f"{self.node} votes in term {term} for {self.sent_vote[1]} and for {candidate}",
            )
        if term >= self.sent_vote[0]:
            self.sent_vote = (term, candidate)

    def install(self, meta: SnapshotMeta) -> None:
        self._observe()
        self.machine = self.disk.content(meta.index)
        self.observations.append(Installed(self.node, self.machine))
        self._forget(0)

    def apply(self, entries: Sequence[Entry]) -> None:
        self._observe()
        for entry in entries:
            if entry.index != len(self.machine) + 1:
                raise Violation(
                    "applied_entries_monotonic",
                    f"{self.node} applies {entry} after {len(self.machine)}",
                )
            self.machine = (*self.machine, entry)
        self.observations.append(Applied(self.node, tuple(entries)))

    def confirm(self, state: ReadState) -> None:
        self.observations.append(Readable(self.node, state.context, state.index))

    def _observe(self) -> None:
        """Records the elections and commits that need a cluster-wide check."""
        raft = self.raft
        log = self.raft.state.log
        if raft.is_leader and self._led != raft.term:
            self._led = raft.term
            self.observations.append(Elected(self.node, raft.term))
        if raft.commit_index < self._commit:
            raise Violation(
                "commit_index_monotonic",
                f"{self.node} from {self._commit} to {raft.commit_index}",
            )
        if raft.commit_index > self._commit:
            start = max(self._commit, log.offset) + 1
            self._commit = raft.commit_index
            entries = tuple(log.slice(start, raft.commit_index + 1))
            leads = raft.configuration if raft.is_leader else None
            if entries:
                self.observations.append(Committed(self.node, raft.term, entries, leads, self.disk))
