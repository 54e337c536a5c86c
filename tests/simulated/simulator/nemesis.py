"""Injects random faults: crashes, partitions and badly timed operator actions."""

from collections.abc import Callable
from random import Random
from typing import Final

from tests.simulated.simulator.network import Conditions, Network
from tests.simulated.simulator.outdated_leaders import LAG_RANGE_MS, OutdatedLeaders
from tests.simulated.simulator.profiles import Profile
from tests.simulated.simulator.server import CRASH_POINTS, Server
from vard_http.raft import CONFIGURATION, AnyMessage, Change, Proposal, encode_change

MAX_SERVERS = 9


FAULT_EFFECTS: Final = {
    "crash": "volatile state is lost, durable state must hold",
    "crash_leader": "the new leader must have every acknowledged write",
    "crash_all": "only durable state remains",
    "crash_within": "a Ready is left half done",
    "stall": "the other servers' timers expire meanwhile",
    "stall_leader": "it resumes and believes that it still leads",
    "split": "only one side may make progress",
    "isolate": "it must not depose the leader when it returns",
    "isolate_leader": "it must stop serving reads",
    "one_way": "it receives messages but cannot send them",
    "lag": "some servers learn everything late",
    "outdate_leader": "it still gets replies of its term while its successor commits",
    "heal": "lagging servers catch up",
    "weather": "loss and delay change, and messages are reordered",
    "clock_jump": "its leases and timers expire early",
    "transfer": "a healthy cluster holds an election",
    "snapshot": "the log before it is compacted",
    "change": "quorums change during the other faults",
}
"""The trace prints these explanations next to each fault."""


class Nemesis:
    """Injects one of the profile's faults at a time. Each fault is the method of that name."""

    def __init__(
        self,
        profile: Profile,
        network: Network[AnyMessage],
        servers: dict[int, Server],
        outdated_leaders: OutdatedLeaders,
        trace: Callable[[str], None],
    ) -> None:
        self._profile = profile
        self._rng = Random()
        self._network = network
        self._servers = servers
        self._outdated_leaders = outdated_leaders
        self._trace = trace
        self._names = list(profile.faults)
        self._weights = list(profile.faults.values())
        self._next_node = max(servers) + 1

    def act(self, number: int, rng: Random) -> None:
        self._outdated_leaders.begin_if_possible()
        if self._outdated_leaders.is_under_way:
            return
        self._rng = rng
        name = rng.choices(self._names, self._weights)[0]
        self._trace(name)
        getattr(self, name)()

    def up(self) -> list[Server]:
        return [server for server in self._servers.values() if server.raft is not None]

    def leaders(self) -> list[Server]:
        return [s for s in self.up() if s.raft is not None and s.raft.is_leader]

    def random_server(self) -> Server | None:
        up = self.up()
        return self._rng.choice(up) if up else None

    # Faults

    def crash(self) -> None:
        if (server := self.random_server()) is not None:
            server.crash()

    def crash_leader(self) -> None:
        for server in self.leaders():
            server.crash()

    def crash_all(self) -> None:
        for server in self.up():
            server.crash()

    def crash_within(self) -> None:
        """Makes a server crash in the middle of its next Ready."""
        if (server := self.random_server()) is not None:
            server.crash_point = self._rng.choice(CRASH_POINTS)

    def stall(self) -> None:
        if (server := self.random_server()) is not None:
            server.stall(self._rng.randrange(1, 1200))

    def stall_leader(self) -> None:
        for server in self.leaders():
            server.stall(self._rng.randrange(300, 1200))

    def split(self) -> None:
        self._mostly_heal()
        nodes = list(self._servers)
        self._rng.shuffle(nodes)
        cut = self._rng.randrange(len(nodes) + 1)
        self._network.block(nodes[:cut], nodes[cut:])
        self._network.block(nodes[cut:], nodes[:cut])

    def isolate(self) -> None:
        if (server := self.random_server()) is not None:
            self._isolate(server.node)

    def isolate_leader(self) -> None:
        self._mostly_heal()
        for server in self.leaders():
            self._isolate(server.node)

    def _isolate(self, node: int) -> None:
        others = [other for other in self._servers if other != node]
        self._network.block([node], others)
        self._network.block(others, [node])

    def one_way(self) -> None:
        nodes = list(self._servers)
        a = self._rng.choice(nodes)
        b = self._rng.choice(nodes)
        self._network.block([a], nodes if self._rng.random() < 0.5 else [b])

    def lag(self) -> None:
        nodes = list(self._servers)
        targets = self._rng.sample(nodes, self._rng.randint(1, len(nodes)))
        self._network.set_lag(nodes, targets, self._rng.randint(*LAG_RANGE_MS))

    def outdate_leader(self) -> None:
        self._outdated_leaders.request(self._rng)

    def heal(self) -> None:
        self._network.heal()

    def _mostly_heal(self) -> None:
        """Usually heals the network, so that partitions accumulate only occasionally."""
        if self._rng.random() < 0.7:
            self._network.heal()

    def weather(self) -> None:
        """Changes the network's loss, duplication and delay at random."""
        base = self._profile.conditions
        roll = self._rng.random()
        self._network.conditions = Conditions(
            base.loss * 2 * roll, base.duplication * 2 * roll, base.straggling, 1 + int(60 * roll)
        )

    def clock_jump(self) -> None:
        if (server := self.random_server()) is not None:
            server.clock.offset += self._rng.randrange(1, 2000)

    # Operator actions

    def transfer(self) -> None:
        for server in self.leaders():
            server.transfer(self._rng.choice([None, *self._servers]))

    def snapshot(self) -> None:
        for server in self.up():
            if self._rng.random() < 0.8:
                server.take_snapshot(self._rng.randrange(1, 80))

    def change(self) -> None:
        """Proposes one membership change, at a leader or through a follower."""
        change = self._random_change()
        leaders = self.leaders()
        if leaders and self._rng.random() < 0.7:
            self._rng.choice(leaders).change(change)
        elif (server := self.random_server()) is not None:
            server.propose(Proposal(CONFIGURATION, encode_change(change)))

    def _random_change(self) -> Change:
        nodes = list(self._servers)
        roll = self._rng.random()
        if roll < 0.45 and len(nodes) < MAX_SERVERS:
            node = self._next_node
            self._next_node = self._next_node + 1
            return Change("add" if roll < 0.15 else "learn", node)
        return Change("add" if roll < 0.7 else "remove", self._rng.choice(nodes))
