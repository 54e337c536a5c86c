"""Assembles a simulated cluster: hosts, network, clients, nemesis and checkers."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from random import Random
from typing import Final

import msgspec

from tests.simulation.checker import Checker
from tests.simulation.describe import MESSAGE_FAULT_EFFECTS, describe_messages
from tests.simulation.durability import DurableState, require
from tests.simulation.network import RELIABLE, Network
from tests.simulation.nodes.clients import LARGE_VALUE_BYTES, Clients
from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.lease_holders import LeasedLock, LeaseHolder
from tests.simulation.nodes.locks import Contender, Lock
from tests.simulation.nodes.loop import SECOND, LocalClock
from tests.simulation.nodes.nemesis import FAST_WRITE_TIMES, MILLISECOND, Nemesis
from tests.simulation.nodes.oracle import Reference, digest_of_v2
from tests.simulation.nodes.profiles import Profile
from tests.simulation.nodes.rejoin import EmptyMachine
from tests.simulation.nodes.transport import Frame
from tests.simulation.nodes.v3 import RevisionWatcher, V3Clients
from tests.simulation.nodes.vard_clients import VardClient
from tests.simulation.nodes.watchers import WatchingClient
from tests.simulation.schedule import Schedule, bits
from tests.simulation.scheduler import Scheduler
from vard_http.raft import AnyMessage, HardState, Settings
from vard_http.raft.messages import RequestVoteReply
from vard_http.replica import ServerReplica
from vard_http.replica.cluster.succession import predecessors, rejoining
from vard_http.statemachine.mvcc.log.apply import V3Applier

EPOCH: Final = 1_750_000_000 * 10**9  # Unix time in nanoseconds
MAX_DOWNTIME: Final = 1_200 * MILLISECOND
PARTITION_DETECTION_TIMES: Final = (0, 300 * MILLISECOND, 5 * SECOND)
"""TCP takes one of these times to notice a partition."""

FRAME_SLACK_BYTES: Final = 2 * LARGE_VALUE_BYTES + 4_000
"""A frame may exceed `max_append_bytes` by this much, since an event also has the previous value.
"""

TraceLine = tuple[int, str, str, str]
Act = Callable[[int, Random], None]


class WorldSettings(msgspec.Struct, frozen=True):
    """Holds the configuration of all members of one run."""

    raft: Settings
    snapshot_count: int
    catch_up: int
    strict: bool


class _Disks(Mapping[int, DurableState]):
    """Maps member ids to their durable state."""

    def __init__(self, hosts: dict[int, Host]) -> None:
        self._hosts = hosts

    def __getitem__(self, member: int) -> DurableState:
        return self._hosts[member].disk.image

    def __iter__(self) -> Iterator[int]:
        return iter(self._hosts)

    def __len__(self) -> int:
        return len(self._hosts)


class World:
    """One simulated cluster.

    All randomness derives from `seed`, and `schedule` decides which of the actions take place.
    """

    def __init__(self, seed: int, profile: Profile, schedule: Schedule, lines: int | None) -> None:
        """The trace retains its last `lines` lines, or all of them if that is None."""
        self.seed = seed
        self.profile = profile
        self.schedule = schedule
        self.scheduler = Scheduler()
        self.violation: BaseException | None = None
        self.hosts: dict[int, Host] = {}
        self.empty_machines: set[tuple[str, ...]] = set()
        """The peer URLs of the machines that have lost their disk and have no new ID yet."""
        self.reference = Reference()
        self.checker = Checker(_Disks(self.hosts), self.reference)
        rng = self.stream("world")
        self.settings = _random_settings(rng)
        self.row = profile.row
        self.max_frame = self.settings.raft.max_append_bytes + FRAME_SLACK_BYTES
        self._detection_time = rng.choice(PARTITION_DETECTION_TIMES)
        self.network: Network[Frame] = Network(
            self.scheduler, schedule, seed, profile.conditions, self._deliver, MILLISECOND
        )
        self.network.on_fault = self._trace_frame
        self.network.size = lambda frame: len(frame.data)
        self.network.duplicate = Frame.repeated
        self.checker.elected = lambda member, term: self.trace(
            self._name(member), f"leads term {term}"
        )
        self.clients = Clients(self)
        self.nemesis = Nemesis(self)
        self.lock = Lock()
        self.contenders = [Contender(f"c{n}", self.lock, self.clients, self) for n in (1, 2)]
        self.vard_clients = [VardClient(f"vard{n}", self.clients, self) for n in (1, 2)]
        self.watchers = [
            WatchingClient(f"w{n}", self, self.stream(f"watcher {n}"), stream=n == 2)
            for n in (1, 2)
        ]
        self.v3 = V3Clients(self)
        lease = LeasedLock()
        self.lease_holders = [LeaseHolder(f"{n}", lease, self.v3, self) for n in (1, 2)]
        if profile.v3:
            self.watchers.append(RevisionWatcher("w3", self, self.stream("watcher 3")))
        self._faults_active = False
        self._machines = profile.size
        self._lines: deque[TraceLine] | None = deque(maxlen=lines) if lines != 0 else None
        self._create_founders(profile.size)

    def stream(self, name: str) -> Random:
        """Returns an independent random generator for `name`, so that its draws affect no other."""
        return Random(f"{self.seed} {name}")

    # Hosts

    def _create_founders(self, size: int) -> None:
        """Creates the hosts of the initial cluster."""
        for number in range(1, size + 1):
            self.add_host(number, number)
        founders: dict[int, tuple[str, ...]] = {
            member: host.urls for member, host in self.hosts.items()
        }
        for host in self.hosts.values():
            host.founders = founders

    def add_host(self, number: int, member: int) -> Host:
        rng = self.stream(f"machine {number}")
        rate = 1 + (rng.random() * 2 - 1) * self.profile.skew
        date = EPOCH + rng.randrange(-SECOND, SECOND) * 1000
        clock = LocalClock(rate, rng.randrange(1000 * SECOND), date)
        host = self.hosts[member] = Host(self, number, member, clock)
        host.has_rtc = rng.random() >= self.profile.no_rtc_fraction
        return host

    def new_urls(self) -> tuple[str, ...]:
        """Returns the peer URLs of the next host that will be added."""
        self._machines += 1
        return (f"http://n{self._machines}:2380",)

    def _set_up_new_members(self, replica: ServerReplica) -> None:
        for member in replica.cluster.members.values():
            if member.id in self.hosts or any(predecessors(replica.cluster, member)):
                continue
            number = member.peer_urls[0].removeprefix("http://n").removesuffix(":2380")
            host = self.add_host(int(number), member.id)
            if self.profile.auto_rejoin:
                EmptyMachine(self, host)
            else:
                self.scheduler.after(20 * MILLISECOND, host.start)

    def up(self) -> list[Host]:
        """Returns the hosts whose replica is running."""
        return [host for host in self.hosts.values() if host.replica is not None]

    def random_host(self, rng: Random) -> Host | None:
        """Returns a random host with a running replica, or None."""
        up = self.up()
        return rng.choice(up) if up else None

    def on_process_ended(self, host: Host, process: Process) -> None:
        """Breaks the connections of a dead process, and schedules its restart."""
        self.clients.on_process_ended(process)
        for watcher in self.watchers:
            watcher.on_process_ended(process)
        host.disk_fails = False
        downtime = 1 + bits(self.seed, host.member, host.starts) % (MAX_DOWNTIME - 1)
        self.scheduler.after(downtime, host.start)

    # Reports from processes

    def started(self, process: Process, replica: ServerReplica) -> None:
        self.checker.started(process.host.member, replica.raft)

    def observe(self, process: Process, replica: ServerReplica) -> None:
        """Checks Raft's invariants after the core has been stepped."""
        self.checker.observe(process.host.member, replica.raft, process.configuration)

    def written(self, process: Process, hard_state: HardState | None) -> None:
        self.checker.written(process.host.member, hard_state)

    def sending(self, process: Process, target: int, message: AnyMessage) -> None:
        self.checker.sending(process.host.member, message)
        if isinstance(message, RequestVoteReply):
            self.checker.sending_vote(process.host.member, target, message)

    def reached(self, member: int, replica: ServerReplica) -> None:
        """Checks a member's applied state against the reference, and starts hosts for new
        members."""
        self._compare(member, replica)
        self._check_roles(replica)
        self._set_up_new_members(replica)

    def _check_roles(self, replica: ServerReplica) -> None:
        """A new voter is a learner to Raft for a moment; `has_converged` checks that this ends."""
        log = replica.raft.state.log
        if replica.applied < max(log.offset, self.profile.size):
            return  # A snapshot is about to be installed, or not all founders are listed yet.
        configuration = log.configuration_at(replica.applied)
        listed = replica.cluster.members
        require(
            listed.keys() == {*configuration.voters, *configuration.learners}
            and not any(listed[voter].learner for voter in configuration.voters),
            "roles_agree",
            f"Raft has {configuration}, the member list {[*listed.values()]}",
        )

    def _compare(self, member: int, replica: ServerReplica) -> None:
        self.checker.reached(member, replica.applied, digest_of_v2(replica.machine))
        (applier,) = (
            applier for applier in replica.machine.appliers if isinstance(applier, V3Applier)
        )
        expected = self.reference.v3.digests[applier.store.applied]
        require("".join(applier.digest()) == expected, "v3_state_safety", self._name(member))

    def violated(self, error: BaseException) -> None:
        """Records the first violation. The run ends after the current step."""
        self.violation = self.violation or error

    @property
    def is_tracing(self) -> bool:
        """Returns whether a trace is being recorded."""
        return self._lines is not None

    def trace(self, actor: str, event: str, reason: str = "") -> None:
        """Adds a line to the trace."""
        if self._lines is not None:
            self._lines.append((self.scheduler.now, actor, event, reason))

    def _trace_frame(self, source: int, target: int, frame: Frame, fault: str) -> None:
        if self._lines is not None:
            names = f"{self._name(source)} -> {self._name(target)}"
            self.trace(
                names,
                f"is {fault}: {describe_messages(frame.messages)}",
                MESSAGE_FAULT_EFFECTS[fault],
            )

    def _name(self, member: int) -> str:
        return self.hosts[member].name if member in self.hosts else f"{member:x}"

    # The network

    def _deliver(self, source: int, target: int, frame: Frame) -> None:
        host = self.hosts.get(target)
        if host is not None and host.process is not None:
            host.process.loop.run_now(host.process.arrive, source, frame)

    def connected_since(self, source: int, target: int) -> int | None:
        """Returns since when `source` believes that it is connected to `target`, or None."""
        host = self.hosts.get(target)
        if host is None or host.process is None:
            return None
        for direction in ((source, target), (target, source)):
            since = self.network.blocked_since(*direction)
            if since is not None and self.scheduler.now - since >= self._detection_time:
                return None
        return host.process.started_at

    def notify_removed(self, source: int) -> None:
        """Notifies the member `source` that it was removed."""
        host = self.hosts.get(source)
        if host is not None and host.process is not None:
            process = host.process
            self.schedule.count("removed member rejected")
            self.scheduler.after(
                MILLISECOND, process.loop.run_now, process.transport.report_removal
            )

    # Time

    def start(self) -> None:
        for host in self.hosts.values():
            host.start()
        for watcher in self.watchers:
            watcher.connect()

    def run_with_faults(self, milliseconds: int) -> None:
        """Runs the clients and the nemesis for this long."""
        self._faults_active = True
        self._every("client", self.clients.act, 40)
        for number, contender in enumerate(self.contenders):
            self._every(f"lock {number}", contender.act, 150)
        for number, client in enumerate(self.vard_clients):
            self._every(f"vard {number}", client.act, 50)
        if self.profile.v3:
            self._every("v3", self.v3.act, self.profile.v3_pause)
            for holder in self.lease_holders:
                self._every(f"lease {holder.name}", holder.act, 100)
        self._every("nemesis", self.nemesis.act, self.profile.pause)
        self.run_until(self.scheduler.now + milliseconds * MILLISECOND)
        self._faults_active = False

    def _every(self, name: str, action: Act, pause: int) -> None:
        """Calls `action` every `pause` milliseconds on average, while faults are active."""
        times = self.stream(f"times of {name}")

        def act(number: int) -> None:
            if self._faults_active:
                self.scheduler.after(times.randrange(2 * pause * MILLISECOND), act, number + 1)
                if self.schedule.permits((name, number)):
                    action(number, self.stream(f"{name} {number}"))

        self.scheduler.after(times.randrange(2 * pause * MILLISECOND), act, 1)

    def run_until(self, time: int) -> None:
        """Runs everything that is due by `time`, and raises the first violation."""
        while self.scheduler.due(time):
            self.scheduler.step()
            if self.violation is not None:
                raise self.violation
        self.scheduler.run_until(time)

    def end_faults(self) -> None:
        """Repairs everything and restarts all hosts. Messages in flight are still delivered."""
        self.trace("all", "faults end")
        self.network.heal()
        self.network.conditions = RELIABLE
        for host in list(self.hosts.values()):
            host.disk_fails = False
            host.write_times = FAST_WRITE_TIMES
            host.byte_time = 0
            if host.process is not None:
                host.process.crash_point = ""
            host.start()

    # Checks after the faults have ended

    def leader(self) -> ServerReplica | None:
        """Returns the leader with the highest term, or None."""
        leaders = [
            replica
            for host in self.up()
            if (replica := host.replica) is not None and replica.is_leader
        ]
        return max(leaders, key=lambda replica: replica.term, default=None)

    def has_converged(self) -> bool:
        """Returns whether all members have applied the leader's whole log."""
        leader = self.leader()
        if leader is None or rejoining(leader.cluster):
            return False
        if tuple(member.id for member in leader.cluster.voters) != leader.voters:
            return False
        configuration = leader.raft.configuration
        last = leader.raft.state.log.last_index
        return leader.me in configuration.voters and all(
            member in self.hosts
            and (replica := self.hosts[member].replica) is not None
            and replica.applied == last
            and replica.leader == leader.me
            and replica.history_guard.settled.is_set()
            for member in configuration.voters + configuration.learners
        )

    def finish(self) -> None:
        """Runs the final checks of the members' states, the client history and the watchers."""
        for host in self.up():
            replica = host.replica
            assert replica is not None
            if not host.removed:
                self._compare(host.member, replica)
        self.clients.check()
        for watcher in self.watchers:
            require(
                watcher.is_complete, "watch_complete", f"{watcher.name} saw {watcher.seen} events"
            )

    def close(self) -> None:
        """Kills all processes."""
        for host in self.hosts.values():
            if host.process is not None:
                host.process.loop.die()

    def format_trace(self) -> str:
        """Returns the trace and the final state of each member as text."""
        lines = [
            f"{time / 1000:>10.3f} ms  {actor:>9}  {event}{f' ({reason})' if reason else ''}"
            for time, actor, event, reason in self._lines or ()
        ]
        for host in self.hosts.values():
            replica = host.replica
            if replica is None:
                lines.append(f"{host.name} is down")
                continue
            state = replica.raft.state
            lines.append(
                f"{host.name} {state.role.value} term {state.current_term}"
                f" vote {state.voted_for:x} leader {state.leader_id:x}"
                f" log {state.log.offset}..{state.log.last_index} commit {state.commit_index}"
                f" applied {replica.applied} {state.configuration}"
            )
        return "\n".join(lines)


def _random_settings(rng: Random) -> WorldSettings:
    pre_vote = rng.random() < 0.75
    append_bytes = rng.choice((100, 1000, 80_000))
    raft_settings = Settings(
        heartbeat_interval=100,
        election_timeout=400,
        pre_vote=pre_vote,
        max_append_bytes=append_bytes,
        max_inflight_bytes=4 * append_bytes,
    )
    return WorldSettings(
        raft_settings,
        snapshot_count=rng.choice((8, 15, 40)),
        catch_up=rng.choice((1, 4, 10)),
        strict=rng.random() < 0.3,
    )
