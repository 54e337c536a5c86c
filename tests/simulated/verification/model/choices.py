"""Enumerates the events that can happen next in a world, within a scope's bounds."""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from tests.simulated.verification.model.scope import Scope
from tests.simulated.verification.model.server import Event, Server
from tests.simulated.verification.model.world import Budget, StateSpace, World
from vard_http.raft import NOBODY
from vard_http.raft.messages import RequestVote

TIMEOUT = Event("timeout")
HEARTBEAT = Event("heartbeat")
SILENCE = Event("silence")
OVERDUE = Event("transfer overdue")
FINISH_CYCLE = Event("ready")
WRITTEN = Event("written")
CRASH = Event("crash")
SNAPSHOT = Event("snapshot")


class Choice(NamedTuple):
    """Describes one event at one server. It consumes the packet `taken` and leaves `budget`."""

    node: int
    event: Event
    taken: int | None
    budget: Budget


def choices(space: StateSpace, scope: Scope, world: World) -> Iterator[Choice]:
    """Yields every possible next event, including crashes within a Ready cycle.

    A crashed server restarts immediately. Being down is equivalent to receiving no messages and no
    timers, which can also happen to a running server. Crashes are tried before each write, when the
    messages that may precede it have been sent, and after the cycle. A crash between a write and
    the messages after it is equivalent to a crash after the cycle that loses those messages.

    The first write of a cycle may also stay in progress, for any number of further events.
    """
    for choice in _events_and_holds(space, scope, world):
        yield choice
        node, event, taken, budget = choice
        if event.hold or event.kind == "crash" or not (budget.crashes or budget.slow_writes):
            continue
        readies = space.outcome(world.servers[node - 1], event).readies
        if readies and budget.slow_writes:
            spent = budget._replace(slow_writes=budget.slow_writes - 1)
            yield Choice(node, replace(event, slow=True), taken, spent)
        if budget.crashes:
            spent = budget._replace(crashes=budget.crashes - 1)
            for ready in range(1, readies + 1):
                yield Choice(node, replace(event, crash_at=ready), taken, spent)


def _events_and_holds(space: StateSpace, scope: Scope, world: World) -> Iterator[Choice]:
    """Yields each event twice: with its Ready cycle, and with the cycle delayed for more events."""
    for choice in _events(space, scope, world):
        yield choice
        if choice.budget.holds and choice.event.kind not in ("crash", "ready"):
            spent = choice.budget._replace(holds=choice.budget.holds - 1)
            yield choice._replace(event=replace(choice.event, hold=True), budget=spent)


def _events(space: StateSpace, scope: Scope, world: World) -> Iterator[Choice]:
    budget = world.budget
    for node in range(1, len(world.servers) + 1):
        server = space.server(world, node)
        for event, field in _local(scope, world, server):
            if field is None:
                yield Choice(node, event, None, budget)
            elif count := getattr(budget, field):
                yield Choice(node, event, None, budget._replace(**{field: count - 1}))
    yield from _deliveries(space, scope, world)


def _local(scope: Scope, world: World, server: Server) -> Iterator[tuple[Event, str | None]]:
    """Yields the events that need no message, each with the Budget field that it consumes."""
    raft = server.raft
    budget = world.budget
    if server.held:
        yield FINISH_CYCLE, None
    if server.writing is not None:
        yield WRITTEN, None
    yield CRASH, "crashes"
    is_stored = server.writing is None and raft.last_delivered <= raft.state.log.durable_index
    if is_stored and raft.last_delivered > raft.state.snapshot.index:
        yield SNAPSHOT, "snapshots"
    if raft.leader_id != NOBODY:
        yield Event("read", number=len(world.floors) + 1), "reads"
    if raft.leader_id != NOBODY and (raft.is_leader or scope.forward):
        data = b"%d" % (scope.bounds.entries - budget.entries + 1)
        yield Event("propose", data=data), "entries"
    if not raft.is_leader:
        if raft.term < scope.terms:
            yield TIMEOUT, "timeouts"
        return
    yield HEARTBEAT, "heartbeats"
    yield SILENCE, "silences"
    for change in scope.changes:
        yield Event("change", change=change), "changes"
    for peer in raft.configuration.voters:
        if peer != server.node:
            yield Event("transfer", source=peer), "transfers"
    if raft.state.transferee != NOBODY:
        yield OVERDUE, None


def _deliveries(space: StateSpace, scope: Scope, world: World) -> Iterator[Choice]:
    """Yields a delivery of every message in flight, with and without leaving a duplicate."""
    budget = world.budget
    for number in dict.fromkeys(world.network):
        source, target, message = space.packets[number]
        if (source, target) in scope.cut:
            continue
        events = [Event("deliver", source, message)]
        state = space.server(world, target).raft.state
        if isinstance(message, RequestVote) and not state.is_leader and state.lease_holds():
            events.append(Event("deliver", source, message, late=True))
        for event in events:
            yield Choice(target, event, number, budget)
            if budget.duplicates:
                spent = budget._replace(duplicates=budget.duplicates - 1)
                yield Choice(target, event, None, spent)
