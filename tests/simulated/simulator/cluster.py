"""Assembles a simulated cluster: servers, network, clients, nemesis and checker."""

from collections import deque
from collections.abc import Callable, Sequence
from random import Random

from msgspec import structs

from tests.simulated.simulator.checker import Checker
from tests.simulated.simulator.clients import Clients
from tests.simulated.simulator.describe import (
    MESSAGE_FAULT_EFFECTS,
    describe_entries,
    describe_message,
    describe_write,
)
from tests.simulated.simulator.disk import Disk
from tests.simulated.simulator.machine import Machine
from tests.simulated.simulator.nemesis import FAULT_EFFECTS as WHY_FAULTS
from tests.simulated.simulator.nemesis import Nemesis
from tests.simulated.simulator.network import RELIABLE, Network
from tests.simulated.simulator.outdated_leaders import OutdatedLeaders
from tests.simulated.simulator.profiles import Profile
from tests.simulated.simulator.schedule import Schedule, bits
from tests.simulated.simulator.scheduler import Scheduler
from tests.simulated.simulator.server import Action, Clock, Server
from vard_http.raft import (
    CONFIGURATION,
    AnyMessage,
    Configuration,
    Entry,
    ReadState,
    Ready,
    Settings,
    decode_data,
)
from vard_http.raft.messages import RequestVoteReply

SETTINGS = Settings(heartbeat_interval=100, election_timeout=400)
TRACE_LENGTH = 60
MAX_DOWNTIME_MS = 1500

MAX_HEALTHY_WRITE_MS = 30
"""Slower writes are a fault: with the smallest buffers, a follower catches up one entry a write."""


class Cluster:
    """Simulates a cluster of Raft cores.

    All randomness comes from `seed`. Each component has its own random stream, so that a change in
    one does not affect the others. With `full_trace`, the trace keeps every event except message
    deliveries. Otherwise it keeps only the latest events, including deliveries.
    """

    def __init__(self, seed: int, profile: Profile, schedule: Schedule, full_trace: bool) -> None:
        self.profile = profile
        self.scheduler = Scheduler()
        self.schedule = schedule
        self._faults_enabled = False
        self._seed = seed
        self._full_trace = full_trace
        self._events: deque[tuple[int, int, str, object]] = deque(
            maxlen=None if full_trace else TRACE_LENGTH
        )
        self._writes = 0
        self._leader_change_steps: set[tuple[str, int]] = set()
        self._max_write_time = max(self.profile.write_times)
        self._rng = self._stream("cluster")
        self.settings = self._random_settings()
        self.disks: dict[int, Disk] = {}
        self.servers: dict[int, Server] = {}
        self.checker = Checker(self.disks, Machine(Configuration(())))
        self.network = Network(self.scheduler, schedule, seed, profile.conditions, self._deliver)
        if full_trace:
            self.network.on_fault = self._note_message_fault
        self.checker.elected = self._elected
        configuration = self._first_configuration()
        for node in configuration.voters + configuration.learners:
            self._add(node, configuration)
        self.clients = Clients(self.checker, self.servers, self._note)
        self._outdated_leaders = OutdatedLeaders(
            self.network, self.servers, self._after_during_faults, self._lag_begun
        )
        self.nemesis = Nemesis(
            profile,
            self.network,
            self.servers,
            self._outdated_leaders,
            self._note_fault,
        )

    def start(self) -> None:
        for node in list(self.servers):
            self.restart(node)

    def _stream(self, name: str) -> Random:
        return Random(f"{self._seed} {name}")

    def _random_settings(self) -> Settings:
        """Returns random settings. Pre-vote is optional, so some runs must work without it."""
        return structs.replace(
            SETTINGS,
            pre_vote=self._rng.random() < self.profile.pre_vote,
            max_append_bytes=self._rng.choice((1, 100, 400)),
            max_inflight_bytes=self._stream("sizes").choice((1, 30, 1000)),
            max_unstable_bytes=self._stream("backlog").choice((1, 1000, 100_000)),
        )

    def _first_configuration(self) -> Configuration:
        size = self._rng.choice(self.profile.sizes)
        learners = (size + 1,) if self.profile.learners and self._rng.random() < 0.4 else ()
        return Configuration(tuple(range(1, size + 1)), learners)

    def _add(self, node: int, configuration: Configuration) -> None:
        rng = self._stream(f"server {node}")
        rate = 1 + (rng.random() * 2 - 1) * self.profile.skew
        clock = Clock(rate, rng.randrange(1_000_000))
        self.disks[node] = Disk(configuration)
        self.servers[node] = Server(node, self, self.disks[node], clock, rng)

    def restart(self, node: int) -> None:
        server = self.servers[node]
        if server.raft is None:
            server.start(self.settings)

    def _deliver(self, source: int, target: int, message: AnyMessage) -> None:
        server = self.servers.get(target)
        if server is not None and server.raft is not None:
            if not self._full_trace:
                self._note(target, f"<- {source}", message)
            server.receive(source, message)

    # Faults on and off

    def run_with_faults(self, steps: int) -> None:
        """Runs `steps` events with clients and faults active."""
        self._faults_enabled = True
        self._every("client", self.clients.act, 40)
        if self.profile.faults:
            self._every("nemesis", self.nemesis.act, self.profile.pause)
        while self.scheduler.steps < steps and self.scheduler.step():
            pass
        self._faults_enabled = False

    def _every(self, name: str, action: Callable[[int, Random], None], pause: int) -> None:
        """Repeats `action` every `pause` milliseconds on average, while faults are enabled."""
        times = self._stream(f"times of {name}")

        def act(number: int) -> None:
            if self._faults_enabled:
                self.scheduler.after(times.randrange(1, 2 * pause), act, number + 1)
                if self.schedule.permits((name, number)):
                    action(number, self._stream(f"{name} {number}"))

        self.scheduler.after(times.randrange(1, 2 * pause), act, 1)

    def _after_during_faults(self, delay: int, action: Action) -> None:
        """Schedules `action`, which is skipped if the faults end first."""

        def act() -> None:
            if self._faults_enabled:
                action()

        self.scheduler.after(delay, act)

    def _elected(self, node: int, term: int) -> None:
        if self._full_trace:
            self._note(node, "leads term", term)
        if self._faults_enabled:
            self._outdated_leaders.begin_if_possible()
        if self._stream(f"reads of term {term}").random() < 0.5:
            # These reads add a round, so that the next one does not directly follow the late one.
            self._read_after("election", term)

    def _lag_begun(self, term: int) -> None:
        self._note(0, "nemesis:", f"replies to the leader of term {term} begin to lag")
        self._read_after("lag", term)

    def _read_after(self, step: str, term: int) -> None:
        """Lets clients read on every server just after a step of a leader change.

        Random reads rarely meet the milliseconds in which two servers lead, or in which a new
        leader lacks the commit index, and two of them almost never do.
        """
        is_active = self._faults_enabled and self.profile.has_aimed_reads
        if not is_active or (step, term) in self._leader_change_steps:
            return
        self._leader_change_steps.add((step, term))
        if self.schedule.permits((f"reads after {step}", term)):
            self._after_during_faults(0, self.clients.read_everywhere)

    def stop_faults(self) -> None:
        """Repairs all faults, then runs until the messages in flight have arrived."""
        self._max_write_time = MAX_HEALTHY_WRITE_MS
        self._note(0, "faults end", "")
        self.network.heal()
        self.network.conditions = RELIABLE
        for server in list(self.servers.values()):
            server.crash_point = None
            self.restart(server.node)
        self.scheduler.run_until(self.network.last_arrival)

    def leader(self) -> Server | None:
        """Returns the running leader with the highest term, if there is one."""
        leaders = [s for s in self.servers.values() if s.raft is not None and s.raft.is_leader]
        return max(leaders, key=lambda s: s.raft.term if s.raft else 0, default=None)

    def settled(self) -> bool:
        """Returns whether all members have applied the leader's entire log."""
        leader = self.leader()
        if leader is None or leader.raft is None:
            return False
        configuration = leader.raft.configuration
        last = leader.raft.state.log.last_index
        return leader.node in configuration.voters and all(
            node in self.servers
            and (raft := self.servers[node].raft) is not None
            and self.servers[node].machine.index == last
            and raft.leader_id == leader.node
            for node in configuration.voters + configuration.learners
        )

    # The methods below implement server.Environment.

    @property
    def now(self) -> int:
        return self.scheduler.now

    def after_for(self, server: Server, delay: int, action: Action) -> None:
        """Schedules `action`, which is skipped if the server crashes first."""
        self.scheduler.after(delay, self._act_for, server, server.incarnation, action)

    def _act_for(self, server: Server, incarnation: int, action: Action) -> None:
        if server.incarnation == incarnation:
            action()

    def write_time(self, server: Server) -> int:
        self._writes += 1
        times = self.profile.write_times
        time = times[bits(self._seed, server.node, self._writes) % len(times)]
        return min(time, self._max_write_time)

    def before_persist(self, server: Server, ready: Ready) -> None:
        assert server.raft is not None
        self.checker.before_persist(server.node, server.raft, ready)

    def send(self, server: Server, target: int, message: AnyMessage) -> None:
        self.checker.sending(server.node, message)
        if isinstance(message, RequestVoteReply):
            self.checker.sending_vote(server.node, target, message)
        self.network.send(server.node, target, message)

    def written(self, server: Server, ready: Ready) -> None:
        if written := describe_write(ready.hard_state, ready.entries):
            self._note(server.node, "persists", written)
        self.checker.written(server.node, ready.hard_state)
        for entry in ready.entries:
            if entry.kind == CONFIGURATION:
                self._start_new_members(decode_data(entry.data).configuration)

    def _start_new_members(self, configuration: Configuration) -> None:
        """Starts joining servers. They start empty and learn the configuration from the leader."""
        for node in configuration.voters + configuration.learners:
            if node not in self.servers:
                self._add(node, Configuration(()))
                self.restart(node)

    def applied(self, server: Server, entries: Sequence[Entry]) -> None:
        if entries:
            self._note(server.node, "applies", describe_entries(entries))
            self._read_after("first commit", entries[-1].term)
        self.checker.applied(server.node, server.incarnation, entries, server.machine)

    def installed(self, server: Server) -> None:
        self.checker.installed(server.node, server.machine)

    def readable(self, server: Server, state: ReadState) -> None:
        self.checker.readable(state)

    def observe(self, server: Server) -> None:
        assert server.raft is not None
        self.checker.observe(server.node, server.raft)

    def started(self, server: Server) -> None:
        assert server.raft is not None
        durable = describe_write(server.disk.hard_state, server.disk.entries)
        self._note(server.node, "starts with", durable)
        self.checker.started(server.node, server.raft)

    def crashed(self, server: Server, where: str) -> None:
        self._note(server.node, "crashes", where)
        self.checker.crashed(server.node)
        down = 1 + bits(self._seed, server.node, server.incarnation) % (MAX_DOWNTIME_MS - 1)
        self.scheduler.after(down, self.restart, server.node)

    # Tracing

    def _note(self, node: int, event: str, subject: object) -> None:
        self._events.append((self.scheduler.now, node, event, subject))

    def _note_fault(self, name: str) -> None:
        self.schedule.count(name)
        self._note(0, "nemesis:", f"{name.replace('_', ' ')} ({WHY_FAULTS[name]})")

    def _note_message_fault(self, source: int, target: int, message: AnyMessage, fate: str) -> None:
        self._note(
            source,
            f"-> {target} is {fate}:",
            f"{describe_message(message)} ({MESSAGE_FAULT_EFFECTS[fate]})",
        )

    def format_trace(self) -> str:
        """Returns the recorded events and each server's state as readable text."""
        lines = [
            f"{t:>7} ms  {f'server {n}' if n else '':<9} {event} {subject}"
            for t, n, event, subject in self._events
        ]
        for node, server in self.servers.items():
            if server.raft is None:
                lines.append(f"server {node} is down; {server.disk.hard_state}")
                continue
            s = server.raft.state
            lines.append(
                f"server {node} {s.role.value} term {s.current_term} vote {s.voted_for} leader"
                f" {s.leader_id} log {s.log.offset}..{s.log.last_index} commit {s.commit_index}"
                f" applied {server.machine.index} {s.configuration}"
            )
        return "\n".join(lines)
