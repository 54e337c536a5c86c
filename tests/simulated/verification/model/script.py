"""Drives a modelled cluster step by step, to set up a search or replay its result."""

from collections.abc import Callable, Collection

from tests.simulated.verification.model.choices import HEARTBEAT, TIMEOUT, Choice
from tests.simulated.verification.model.scope import Scope
from tests.simulated.verification.model.server import Event, Outcome, ServerModel
from tests.simulated.verification.model.world import StateSpace, World
from vard_http.raft import Change
from vard_http.raft.messages import RequestVote


class Script:
    """Applies scripted events to a cluster. `steps` records them, and `watch` receives each one.

    A replay needs the search's `space`, because that assigns the packet numbers.
    """

    def __init__(self, scope: Scope, space: StateSpace | None = None) -> None:
        configurations = scope.configurations
        model = ServerModel(scope.settings, scope.chunks, scope.holds_back)
        self.space = space or StateSpace(model, scope.groups, len(configurations))
        self.world: World = self.space.first(configurations, scope.terms, scope.bounds)
        self.steps: list[tuple[int, Event]] = []
        self.watch: Callable[[int, Event, Outcome], None] = lambda node, event, outcome: None

    def _apply_event(self, node: int, event: Event, taken: int | None = None) -> None:
        self.steps.append((node, event))
        world = self.world
        outcome = self.space.outcome(world.servers[node - 1], event)
        after = self.space.step(world, node, event, taken, world.budget)
        if after is world and taken is not None:
            network = list(world.network)
            network.remove(taken)
            after = world._replace(network=tuple(network))
        self.world = after
        self.watch(node, event, outcome)

    def timeout(self, node: int) -> None:
        self._apply_event(node, TIMEOUT)

    def heartbeat(self, node: int) -> None:
        self._apply_event(node, HEARTBEAT)

    def propose(self, node: int, data: bytes) -> None:
        self._apply_event(node, Event("propose", data=data))

    def change(self, node: int, change: Change) -> None:
        self._apply_event(node, Event("change", change=change))

    def snapshot(self, node: int) -> None:
        self._apply_event(node, Event("snapshot"))

    def settle(self, *among: int) -> None:
        """Delivers all messages among these servers (default: all) until none is left.

        Vote requests arrive after the leader's lease has expired. Messages to or from other servers
        stay in flight.
        """
        while self._deliver(among):
            pass

    def _deliver(self, among: Collection[int]) -> bool:
        if (number := self._next(among)) is None:
            return False
        source, target, message = self.space.packets[number]
        state = self.space.server(self.world, target).raft.state
        late = isinstance(message, RequestVote) and not state.is_leader and state.lease_holds()
        self._apply_event(target, Event("deliver", source, message, late=late), number)
        return True

    def _next(self, among: Collection[int]) -> int | None:
        for number in self.world.network:
            packet = self.space.packets[number]
            if not among or (packet.source in among and packet.target in among):
                return number
        return None

    def lose(self) -> None:
        """Drops all messages in flight."""
        self.world = self.world._replace(network=())

    def elect(self, node: int, *among: int) -> None:
        """Elects `node` with these servers' votes (default: all). Later messages stay in flight."""
        self.timeout(node)
        while not self.space.server(self.world, node).raft.is_leader:
            assert self._deliver(among)

    def replay(self, choice: Choice) -> None:
        """Applies a choice that the search made."""
        node, event, taken, budget = choice
        self.steps.append((node, event))
        outcome = self.space.outcome(self.world.servers[node - 1], event)
        self.world = self.space.step(self.world, node, event, taken, budget)
        self.watch(node, event, outcome)
