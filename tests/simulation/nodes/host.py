"""Simulates one member's machine, and the process on it that runs a real replica.

The process can be stopped, killed, or lose power at any of the CRASH_POINTS.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Final

from tests.simulation.describe import describe_write
from tests.simulation.durability import require
from tests.simulation.nodes.disk import Disk
from tests.simulation.nodes.loop import SECOND, LocalClock, VirtualLoop
from tests.simulation.nodes.storage import SimulatedStorage
from tests.simulation.nodes.transport import Frame, SimulatedTransport
from tests.simulation.schedule import bits
from tests.unit.storage.in_memory import MemoryDatabase
from vard_http.net.memory import MemoryBudget
from vard_http.peer import HandshakeRejected
from vard_http.peer.outbound import GONE
from vard_http.raft import AnyMessage, Configuration, Entry, HardState
from vard_http.raft.messages import Chunk
from vard_http.rejoin.supervisor import Supervisor
from vard_http.replica import ServerReplica
from vard_http.replica.settings import ReplicaSettings
from vard_http.replica.start import bootstrap_entries, resume
from vard_http.statemachine import UNFINISHED
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.storage import Identity, StorageFailed
from vard_http.storage.revisions import SqliteRevisions
from vard_http.v3.backend.backend import V3Backend
from vard_http.v3.leases.lease_forwarding import LeaseForwarder
from vard_http.v3.leases.lessor import LeaseQuery, Lessor
from vard_http.vard.requests import RequestProposer

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

CLUSTER: Final = 0xC1
CRASH_POINTS: Final = (
    "before a write",
    "during a write",
    "after a write",
    "while sending",
    "before a response",
)
BOOT_DATE: Final = 1_700_000_000 * 10**9
SLOW_WRITE_MICROSECONDS: Final = 3_000
FORWARD_DELAY_MICROSECONDS: Final = 1_000
"""A forwarded lease request, or its response, takes this long between two members."""
HISTORY_BYTES: Final = (0, 1500)
"""A host keeps no key history, so that it drops rows before they are written, or a few rows."""


class Crashed(BaseException):
    """Raising this ends the simulated process immediately."""


class Host:
    """A Host has the disk and the clock that outlive a process. `member` is its member id."""

    def __init__(self, world: World, number: int, member: int, clock: LocalClock) -> None:
        self.world = world
        self.number = number
        self.name = f"n{number}"
        self.urls = (f"http://{self.name}:2380",)
        self.identity = Identity(CLUSTER, member, self.name)
        self.clock = clock
        self.disk = Disk()
        self.founders: dict[int, tuple[str, ...]] = {}
        self.process: Process | None = None
        self.starts = 0
        self.removed = False
        self.write_times: tuple[int, ...] = (150, 250, 400)
        self.byte_time = 0
        """Sending one byte to another host takes this many microseconds."""
        self.disk_fails = False
        self.has_rtc = True
        self.history_bytes = HISTORY_BYTES[bits(world.seed, member) % len(HISTORY_BYTES)]
        self._writes = 0

    @property
    def member(self) -> int:
        return self.identity.node_id

    @property
    def replica(self) -> ServerReplica | None:
        """Returns the running replica, or None."""
        return None if self.process is None else self.process.replica

    def start(self) -> None:
        if self.process is None and not self.removed:
            self.starts += 1
            if not self.has_rtc:
                self._reset_date()
            self.process = Process(self, self.world)
            image = self.disk.image
            self.world.trace(
                self.name, f"starts with {describe_write(image.hard_state, image.entries)}"
            )
            self.process.loop.run_now(self.process.begin)

    def _reset_date(self) -> None:
        """Resets the wall clock, as on a host without a real-time clock at every boot."""
        now = self.world.scheduler.now
        self.clock.date += BOOT_DATE - self.clock.time_ns(now)
        if self.starts > 1:
            self.world.schedule.count("boot without a date")

    def crash(self, where: str, *, power: bool = False) -> None:
        self.end("power cut" if power else "kill", where)

    def end(self, how: str, where: str) -> None:
        """Ends the process. After a power cut or a disk failure, unsynced writes may be lost."""
        process = self.process
        world = self.world
        if process is None:
            return
        process.loop.die()
        self.process = None
        if how == "power cut" or process.failed:
            survivors, lost = self.disk.cut_power(self.rng("power"))
            world.schedule.counts["survived without sync"] += survivors
            world.schedule.counts["lost without sync"] += lost
        else:
            self.disk.sync()
        world.schedule.count(how)
        world.trace(self.name, f"is down: {how}", where)
        world.on_process_ended(self, process)

    def next_write_time(self) -> int:
        self._writes += 1
        roll = bits(self.world.seed, self.member, self._writes)
        return self.write_times[roll % len(self.write_times)]

    def rng(self, name: str) -> Random:
        """Returns a random generator that is specific to `name` and to this start of the host."""
        return Random(f"{self.world.seed} {self.name} {self.starts} {name}")


class Process:
    """One run of a member. It also acts as the hardware, so it observes all I/O."""

    def __init__(self, host: Host, world: World) -> None:
        self.host = host
        self.world = world
        self.started_at = world.scheduler.now
        self.loop = VirtualLoop(world.scheduler, host.clock, self)  # type: ignore[abstract]
        self.transport = SimulatedTransport(self, CLUSTER, host.member)
        self.storage = SimulatedStorage(
            host.disk, host.identity, self, self, world.row, host.history_bytes
        )
        self.replica: ServerReplica | None = None
        self.crash_point = ""
        self.power_cut = False
        self.failed = False
        self.write_seconds = 0.0
        self._job_time = 0
        self._checked_database = host.disk.image.v3_database
        self._applied = 0
        self.configuration = Configuration(())
        self._stopping: asyncio.Task[None] | None = None

    # Starting and stopping

    def begin(self) -> None:
        host = self.host
        world = self.world
        if self.storage.recover().hard_state.term == 0:
            entries = bootstrap_entries(host.founders) if host.founders else []
            self.storage.append(entries, HardState(term=1, vote=0, commit=len(entries)))
        replica = resume(
            ReplicaSettings(
                name=host.name,
                client_urls=(f"http://{host.name}:2379",),
                snapshot_count=world.settings.snapshot_count,
                election_timeout=world.settings.raft.election_timeout / 1000,
                strict_reconfig_check=world.settings.strict,
                catch_up_entries=world.settings.catch_up,
            ),
            world.settings.raft,
            self.storage,
            self.storage.recover(),
            self.transport,
            host.rng("raft"),
            self.loop,
        )
        self._count_received_chunks(replica)
        self._time_slices(replica)
        self.configuration = replica.raft.configuration
        self._applied = replica.applied
        self.replica = replica
        self.requests = RequestProposer(replica)
        if world.profile.v3:
            self.v3 = V3Backend(replica, 1 << 20, 1 << 30, MemoryBudget())
            self.lessor = Lessor(replica, None)
            self.relay = LeaseForwarder(replica, self.lessor, self._forward_lease_requests)
        if world.profile.auto_rejoin:
            self.supervisor = Supervisor(replica, replica.raft, replaces_members=True)
            self._supervising = self.loop.create_task(self.supervisor.run())
        world.started(self, replica)
        replica.finished.add_done_callback(self._finished)
        replica.start()
        self._establishing = self.loop.create_task(replica.history_guard.establish())

    def _count_received_chunks(self, replica: ServerReplica) -> None:
        """The storage cannot count them, because it gets rows in place of most chunks."""
        receiver = replica._writer.receiver
        persist = receiver.persist

        def counting(chunk: Chunk, hard_state: HardState | None) -> None:
            persist(chunk, hard_state)
            self.host.disk.image.received_chunks = 0 if chunk.last else chunk.number + 1

        receiver.persist = counting  # type: ignore[method-assign]

    def _time_slices(self, replica: ServerReplica) -> None:
        """Unless a slice takes time, nothing can happen between two."""
        apply = replica.machine.apply

        def timed(index, command):
            outcome = apply(index, command)
            if outcome is UNFINISHED:
                self.loop.block(self.world.profile.slice_time)
                self.count_event("entry applied in slices")
                if index < replica.raft.state.log.configuration_index <= replica.commit_index:
                    self.count_event("change behind a sliced entry")
            return outcome

        replica.machine.apply = timed

    def stop(self) -> None:
        """Stops the replica gracefully, as on SIGTERM."""
        if self.replica is not None and self._stopping is None and not self.loop.dead:
            self._stopping = self.loop.create_task(self.replica.stop())

    def _finished(self, finished: asyncio.Future[None]) -> None:
        """Handles a replica that has stopped by itself, as the real server does."""
        error = finished.exception()
        if error is None:
            self.host.removed = True
        elif not (self.failed and isinstance(error, StorageFailed)):
            self.world.violated(error)
        self.stop()

    def stall(self, microseconds: int) -> None:
        self.loop.block(microseconds)

    # Methods of the protocol loop.Owner

    def thread_time(self) -> int:
        self.world.schedule.count("write in a thread")
        self._job_time = self.host.next_write_time()
        return self._job_time

    def on_error(self, error: BaseException) -> None:
        if isinstance(error, Crashed):
            self.host.crash(str(error), power=self.power_cut)
        else:
            self.world.violated(error)

    def after_callback(self) -> None:
        """Checks the replica's state after each callback, and completes a graceful stop."""
        replica = self.replica
        if self._stopping is not None and self._stopping.done():
            self._stopping.result()
            self.host.end("stop", "gracefully")
            return
        if replica is None or self.failed:
            return
        self.observe()
        if replica.applied != self._applied:
            self._applied = replica.applied
            self.world.reached(self.host.member, replica)

    def observe(self) -> None:
        if self.replica is not None:
            self.world.observe(self, self.replica)
            self.configuration = self.replica.raft.configuration

    def crash_if_at(self, point: str) -> None:
        """Crashes the process if the nemesis has chosen this crash point."""
        if self.crash_point == point:
            self.world.schedule.count(f"crash {point}")
            raise Crashed(point)

    # Methods of the protocol storage.Hardware

    def writing(self) -> bool:
        self.crash_if_at("before a write")
        loop = self.loop
        time = self._job_time if loop.in_thread else self.host.next_write_time()
        if not loop.in_thread:
            loop.block(time)
        self.write_seconds = time / SECOND
        if time > SLOW_WRITE_MICROSECONDS:
            self.world.schedule.count("slow write")
        if self.host.disk_fails:
            self.failed = True
            self.world.schedule.count("write error")
            self.world.trace(self.host.name, "cannot write")
        return not self.failed

    def count_event(self, what: str) -> None:
        self.world.schedule.count(what)

    def written(self) -> None:
        self.crash_if_at("during a write")

    def synced(self) -> None:
        self.world.schedule.count("write")
        self._check_stored_rows()
        self.crash_if_at("after a write")

    def _check_stored_rows(self) -> None:
        """Checks the v3 rows on disk, because a restart could follow any transaction."""
        stored = self.host.disk.image.v3_database
        if (
            self.world.profile.v3
            and stored is not self._checked_database
            and self.replica is not None
        ):
            self._checked_database = stored
            self.observe()
            applier = V3Applier(SqliteRevisions(MemoryDatabase(stored), 0))
            expected = self.world.reference.v3.digests[applier.store.applied]
            require("".join(applier.digest()) == expected, "v3_crash_consistency", self.host.name)

    # Methods of the protocol storage.AppendObserver

    def appending(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        if self.replica is not None:
            self.observe()
            if entries:
                member = self.host.member
                end = self.host.disk.image.last_index
                self.world.checker.appending(member, self.replica.raft, entries, end)

    def appended(self, entries: Sequence[Entry], hard_state: HardState | None) -> None:
        if self.world.is_tracing:
            self.world.trace(self.host.name, f"has persisted {describe_write(hard_state, entries)}")
        self.world.written(self, hard_state)

    # The network

    def connected_since(self, target: int) -> float | None:
        """Returns since when, in local seconds, `target` seems connected, or else None."""
        since = self.world.connected_since(self.host.member, target)
        return None if since is None else self.host.clock.monotonic(max(since, self.started_at))

    def send(self, target: int, messages: tuple[AnyMessage, ...], data: bytes) -> None:
        require(not self.failed, "write_errors_are_final", f"{self.host.name} sends {messages}")
        world = self.world
        member = self.host.member
        for message in messages:
            world.sending(self, target, message)
        frame = Frame(self.transport.handshake_for(target), data, messages)
        world.network.send(member, target, frame, self.loop.now - world.scheduler.now)
        self.crash_if_at("while sending")

    async def _forward_lease_requests(
        self, target: int, queries: Sequence[LeaseQuery]
    ) -> list[int] | None:
        """Forwards lease queries to `target`. A partition drops the request or the response."""
        world = self.world
        me = self.host.member
        future = self.loop.create_future()
        host = world.hosts.get(target)
        if host is None or (other := host.process) is None or other.replica is None:
            return None

        def deliver(results: list[int] | None) -> None:
            if not future.done():
                future.set_result(results)

        def respond(results: list[int] | None) -> None:
            if world.network.blocked_since(target, me) is None:
                world.scheduler.after(
                    FORWARD_DELAY_MICROSECONDS, self.loop.run_now, deliver, results
                )

        if world.network.blocked_since(me, target) is None:
            resolve = other.lessor.resolve
            world.scheduler.after(
                FORWARD_DELAY_MICROSECONDS, other.loop.run_now, resolve, queries, respond
            )
        return await future

    def arrive(self, source: int, frame: Frame) -> None:
        replica = self.replica
        if replica is None:
            return
        try:
            replica.accept_peer(frame.handshake, self.transport.connection_from(source))
        except HandshakeRejected as error:
            if error.status == GONE:
                self.world.notify_removed(source)
            else:
                sender = self.world.hosts[source].replica
                run = frame.handshake.claim.first_run
                is_late = run and (sender is None or sender.machine.first_run != run)
                require(is_late, "one_history_is_accepted", error)
            return
        replica.transport.count_received(source, len(frame.data))
        for message in frame.messages:
            replica.receive(source, message)
