"""Simulates one process: a Raft core with its disk, its clock and its Ready cycle."""

from collections.abc import Sequence
from random import Random
from typing import Literal, Protocol

from tests.simulated.simulator.disk import Disk, StoredSnapshot
from tests.simulated.simulator.machine import Machine
from vard_http._replica.cycle.ready import finish_ready, process_ready
from vard_http.raft import (
    AnyMessage,
    Change,
    ChangeRejected,
    Entry,
    InstallSnapshot,
    Proposal,
    Raft,
    ReadState,
    Ready,
    Settings,
    SnapshotMeta,
)
from vard_http.raft.messages import Propose

CrashPoint = Literal["before write", "after write", "while sending", "after sending"]
CRASH_POINTS: tuple[CrashPoint, ...] = (
    "before write",
    "after write",
    "while sending",
    "after sending",
)


class Environment(Protocol):
    """Provides a server with time and a network, and reports its steps to the checker."""

    @property
    def now(self) -> int: ...
    def after_for(self, server: Server, delay: int, action: Action) -> None: ...
    def write_time(self, server: Server) -> int: ...
    def before_persist(self, server: Server, ready: Ready) -> None: ...
    def send(self, server: Server, target: int, message: AnyMessage) -> None: ...
    def written(self, server: Server, ready: Ready) -> None: ...
    def applied(self, server: Server, entries: Sequence[Entry]) -> None: ...
    def installed(self, server: Server) -> None: ...
    def readable(self, server: Server, state: ReadState) -> None: ...
    def observe(self, server: Server) -> None: ...
    def started(self, server: Server) -> None: ...
    def crashed(self, server: Server, where: str) -> None: ...


class Action(Protocol):
    def __call__(self) -> None: ...


class Crashed(Exception):
    """The simulated process crashed in the middle of a Ready."""


class Clock:
    """Keeps a server's local time in milliseconds. It runs at `rate` and may jump forward."""

    def __init__(self, rate: float, offset: int) -> None:
        self.rate = rate
        self.offset = offset

    def local(self, now: int) -> int:
        return self.offset + int(now * self.rate)

    def until(self, now: int, deadline: int) -> int:
        """Returns the scheduler time that remains until a local deadline."""
        return max(1, int((deadline - self.local(now)) / self.rate) + 1)


class Server:
    """Simulates one process. While it is down, `raft` is None and only `disk` survives."""

    def __init__(
        self, node: int, environment: Environment, disk: Disk, clock: Clock, rng: Random
    ) -> None:
        self.node = node
        self.disk = disk
        self.clock = clock
        self.raft: Raft | None = None
        self.machine = Machine(disk.snapshot.meta.configuration)
        self.incarnation = 0
        self.crash_point: CrashPoint | None = None
        self._environment = environment
        self._rng = rng
        self._inbox: list[tuple[int, AnyMessage]] = []
        self._proposals: list[Proposal] = []
        self._reads: list[int] = []
        self._is_stalled = False
        self._is_storage_busy = False
        self._when_resumed: list[Action] = []
        self._cycle_scheduled = False
        self._timer_at: int | None = None
        self._padding = bytes([node]) * (40 + 7 * node)

    def start(self, settings: Settings) -> None:
        """Starts the process from its durable state."""
        disk = self.disk
        now = self.clock.local(self._environment.now)
        self.raft = Raft(self.node, disk.recovered(), settings, self._rng, now)
        self.machine = Machine(disk.snapshot.meta.configuration)
        if disk.snapshot.meta.index:
            self.machine = Machine.restored(disk.snapshot.chunks)
        self._environment.started(self)
        self._run_cycle()

    def crash(self, where: str = "between Ready cycles") -> None:
        if self.raft is None:
            return
        self.raft = None
        self.incarnation += 1
        self.crash_point = None
        self._inbox = []
        self._proposals = []
        self._reads = []
        self._is_stalled = self._is_storage_busy = self._cycle_scheduled = False
        self._when_resumed = []
        self._timer_at = None
        self._environment.crashed(self, where)

    def receive(self, source: int, message: AnyMessage) -> None:
        if self.raft is not None:
            self._inbox.append((source, message))
            self._wake()

    def propose(self, proposal: Proposal) -> None:
        if self.raft is not None:
            self._proposals.append(proposal)
            self._wake()

    def read(self, context: int) -> None:
        if self.raft is not None:
            self._reads.append(context)
            self._wake()

    def change(self, change: Change) -> None:
        if self.raft is not None and not self._is_stalled:
            self._environment.observe(self)
            try:
                self.raft.propose_change(change)
            except ChangeRejected:
                return
            self._wake()

    def transfer(self, target: int | None) -> None:
        if self.raft is not None and not self._is_stalled:
            self.raft.transfer_leadership(target)

    def stall(self, time: int) -> None:
        """Pauses the process for `time`, like SIGSTOP. Its pending inputs then arrive together."""
        if self.raft is not None and not self._is_stalled:
            self._is_stalled = True
            self._environment.after_for(self, time, self._resume)

    def _resume(self) -> None:
        self._is_stalled = False
        if self._when_resumed:
            self._when_resumed.pop()()
        else:
            self._run_cycle()

    def _run_storage_job(self, time: int, finish: Action) -> None:
        """Occupies the storage for `time`. Cycles go on meanwhile."""
        assert not self._is_storage_busy, "storage jobs overlap"
        self._is_storage_busy = True
        self._environment.after_for(self, time, lambda: self._end_storage_job(finish))

    def _end_storage_job(self, finish: Action) -> None:
        if self._is_stalled:
            self._when_resumed.append(lambda: self._end_storage_job(finish))
            return
        assert self.raft is not None
        self._is_storage_busy = False
        self.raft.tick(self.clock.local(self._environment.now))
        try:
            finish()
        except Crashed:
            return
        self._run_cycle()

    def take_snapshot(self, write_time: int) -> None:
        """Stores the state in `write_time`, if the storage is idle and has the applied entries."""
        if self.raft is None or self._is_storage_busy:
            return
        state = self.raft.state
        if not state.snapshot.index < self.machine.index <= state.log.durable_index:
            return
        chunks = self.machine.snapshot(self._padding, self._rng.randrange(12, 40))
        keep = self._rng.randrange(0, 6)
        snapshot = StoredSnapshot(self.machine.meta(), chunks)
        self._run_storage_job(write_time, lambda: self._snapshot_written(snapshot, keep))

    def _snapshot_written(self, snapshot: StoredSnapshot, keep: int) -> None:
        assert self.raft is not None
        meta = snapshot.meta
        assert self._snapshot_position_known(meta)
        self.disk.store(snapshot)
        self.raft.snapshot_taken(meta, keep)
        self.disk.compact(meta.index - keep)
        self.disk.forget_snapshots(self.raft.snapshots_in_use())

    def _snapshot_position_known(self, meta: SnapshotMeta) -> bool:
        """Returns whether the core agrees with `meta`, if that describes the latest state."""
        assert self.raft is not None
        return meta.index < self.machine.index or meta == self.raft.applied_position()

    def _wake(self) -> None:
        """Usually runs a Ready cycle immediately, but sometimes waits to batch more inputs."""
        if self._cycle_scheduled or self._is_stalled:
            return
        if self._rng.random() < 0.8:
            self._run_cycle()
        else:
            self._cycle_scheduled = True
            self._environment.after_for(self, self._rng.randrange(1, 6), self._run_delayed_cycle)

    def _run_delayed_cycle(self) -> None:
        self._cycle_scheduled = False
        if not self._is_stalled:
            self._run_cycle()

    def _run_cycle(self) -> None:
        raft = self.raft
        assert raft is not None
        raft.tick(self.clock.local(self._environment.now))
        inbox = self._inbox
        self._inbox = []
        for source, message in inbox:
            if isinstance(message, Propose):
                # A proposal may change the configuration, so first check the commits made under the
                # old one.
                self._environment.observe(self)
            raft.step(source, message)
        self._environment.observe(self)
        if self._proposals and raft.propose(self._proposals):
            self._proposals = []
        reads = self._reads
        self._reads = []
        for context in reads:
            raft.read_index(context)
        self._process_ready()

    def _process_ready(self) -> None:
        """Executes the core's Ready objects until the process crashes or waits for its disk."""
        assert self.raft is not None
        try:
            for _ in process_ready(self.raft, self, self._is_storage_busy):
                pass
        except Crashed:
            return
        self._environment.observe(self)
        self._set_timer()

    # The methods below implement the Ready handler of vard_http/_replica/cycle/ready.py.

    def replicate(self, appends: Sequence[tuple[int, AnyMessage]]) -> None:
        self._environment.observe(self)
        for target, message in appends:
            self._environment.send(self, target, message)

    def write(self, ready: Ready) -> bool:
        self._environment.before_persist(self, ready)
        time = self._environment.write_time(self)
        if time:
            self._run_storage_job(time, lambda: self._slowly_written(ready))
            return False
        self._write(ready)
        return True

    def _slowly_written(self, ready: Ready) -> None:
        assert self.raft is not None
        self._write(ready)
        finish_ready(self.raft, ready, self)

    def _write(self, ready: Ready) -> None:
        self._maybe_crash("before write")
        self.disk.write(ready)
        self._environment.written(self, ready)
        self._maybe_crash("after write")

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> None:
        for target, message in messages:
            if isinstance(message, InstallSnapshot):
                message = self._fill_chunk(target, message)
            self._environment.send(self, target, message)
            self._maybe_crash("while sending")
        self._maybe_crash("after sending")

    def install(self, meta: SnapshotMeta) -> None:
        assert self.raft is not None
        self.machine = Machine.restored(self.disk.snapshot.chunks)
        self.disk.forget_snapshots(self.raft.snapshots_in_use())
        self._environment.installed(self)

    def apply(self, entries: Sequence[Entry]) -> None:
        self._environment.observe(self)
        for entry in entries:
            self.machine.apply(entry)
        self._environment.applied(self, entries)

    def confirm(self, state: ReadState) -> None:
        self._environment.readable(self, state)

    def _maybe_crash(self, point: CrashPoint) -> None:
        """Crashes the process if `point` is its planned crash point."""
        if self.crash_point == point:
            self.crash(point)
            raise Crashed

    def _fill_chunk(self, target: int, m: InstallSnapshot) -> InstallSnapshot:
        assert self.raft is not None
        chunks = self.disk.snapshots[m.meta.index].chunks
        return self.raft.fill_chunk(target, m, chunks[m.chunk], m.chunk == len(chunks) - 1)

    def _set_timer(self) -> None:
        raft = self.raft
        assert raft is not None
        now = self._environment.now
        due = now + self.clock.until(now, raft.deadline())
        if self._timer_at is None or due < self._timer_at:
            self._timer_at = due
            self._environment.after_for(self, due - now, lambda: self._timer(due))

    def _timer(self, due: int) -> None:
        if self._timer_at != due:
            return
        self._timer_at = None
        raft = self.raft
        assert raft is not None
        if self._is_stalled:
            return
        if self.clock.local(self._environment.now) >= raft.deadline():
            self._run_cycle()
        else:
            self._set_timer()
