"""Replaces a leader of Raft cores while replies of its term are still on their way to it.

After a partition, a leader steps down before its successor is elected. Only late replies keep it in
office, and the first message of the new term ends that. So whole links have to lag, and the
election has to fit into the lag. Independent faults hardly ever combine in that way.
"""

from collections.abc import Callable
from random import Random

from tests.simulated.simulator.network import RELIABLE, Conditions, Network
from tests.simulated.simulator.server import Action, Server
from vard_http.raft import AnyMessage

LAG_RANGE_MS = (120, 300)
"""An election fits into such a lag, and a leader rarely misses its quorum because of it."""

_ELECTION_DELAY_RANGE_MS = (5, 30)
"""The election begins this long after the lag. What the majority sends meanwhile is of its term."""

_CLOCK_JUMP_MS = 1000
"""This exceeds every election timeout."""


class OutdatedLeaders:
    """Injects the fault as soon as a leader has a running majority that can do without it."""

    def __init__(
        self,
        network: Network[AnyMessage],
        servers: dict[int, Server],
        after: Callable[[int, Action], None],
        on_lag: Callable[[int], None],
    ) -> None:
        """`after` schedules an action. `on_lag` receives the leader's term when its lag begins."""
        self._network = network
        self._servers = servers
        self._after = after
        self._on_lag = on_lag
        self._requested: Random | None = None
        self.is_under_way = False
        """If so, another fault would most often prevent the election."""

    def request(self, rng: Random) -> None:
        self._requested = rng
        self.begin_if_possible()

    def begin_if_possible(self) -> None:
        """Begins a requested fault, or leaves it for a later call."""
        rng = self._requested
        if rng is None or self.is_under_way:
            return
        cores = {node: each.raft for node, each in self._servers.items() if each.raft is not None}
        leaders = [raft for raft in cores.values() if raft.is_leader]
        if not leaders:
            return
        leader = max(leaders, key=lambda raft: raft.term)
        voters = leader.configuration.voters
        followers = [node for node in voters if node in cores and node != leader.state.me]
        quorum = len(voters) // 2 + 1
        if len(followers) < quorum:
            return
        majority = rng.sample(followers, quorum)
        successor = max(majority, key=lambda node: cores[node].state.log.last_index)
        self._requested = None
        self._begin(leader.state.me, successor, majority, rng)
        self._on_lag(leader.term)

    def _begin(self, leader: int, successor: int, majority: list[int], rng: Random) -> None:
        """Makes all other servers hear the majority late, and soon lets it elect `successor`."""
        minority = [node for node in self._servers if node not in majority]
        lag = rng.randint(*LAG_RANGE_MS)
        delay = rng.randint(*_ELECTION_DELAY_RANGE_MS)
        conditions = self._network.conditions
        self._network.conditions = RELIABLE  # With a lost message, the election would end too late.
        self._network.heal()
        self._network.set_lag(majority, minority, lag)
        if rng.random() < 0.5:
            self._after(delay, lambda: self._servers[leader].transfer(successor))
        else:
            self._after(delay, lambda: self._time_out(successor, majority, minority))
        self.is_under_way = True
        self._after(delay + lag, lambda: self._end(conditions))

    def _time_out(self, successor: int, majority: list[int], minority: list[int]) -> None:
        """Makes the majority miss its leader at once, and `successor` notice that first."""
        self._network.block(minority, majority)
        for node in majority:
            self._servers[node].clock.offset += _CLOCK_JUMP_MS
        self._servers[successor].stall(1)  # It reads its clock when it resumes.

    def _end(self, conditions: Conditions) -> None:
        """Lets other faults happen again. Lags and blocks stay until one of them heals these."""
        self._network.conditions = conditions
        self.is_under_way = False
