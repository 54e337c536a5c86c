"""States Verdi's theorems about the history of client requests and responses."""

from collections.abc import Callable, Hashable, Iterable, Iterator

from msgspec import Struct

from tests.harness.linearizability import Operation, check
from tests.simulated.verification.theorems.theorem import Theorems, Violations
from tests.simulated.verification.theorems.view import Entry

HISTORY: Theorems[History] = Theorems()

Request = tuple[str, int]
"""A request is identified by its client and its number (CommonDefinitions.v `key`)."""


class Invoked(Struct, frozen=True):
    """A client sends a request. A retry has the same `id`."""

    client: str
    id: int
    payload: Hashable


class Responded(Struct, frozen=True):
    """A client receives a response."""

    client: str
    id: int
    output: Hashable


class Acknowledged(Struct, frozen=True):
    """A write or read reveals the state after `index` entries to some client."""

    index: int


class ReadInvoked(Struct, frozen=True):
    """A client starts the quorum read with the ID `read` (thesis 6.4)."""

    read: Hashable


class ReadServed(Struct, frozen=True):
    """The read is served from the state after `index` entries."""

    read: Hashable
    index: int


Event = Invoked | Responded | Acknowledged | ReadInvoked | ReadServed


class Machine(Struct, frozen=True):
    """Describes a sequential state machine. `step` returns the output and the next state.

    `key` returns the part of the state that an input affects. Different parts are independent.
    """

    initial: Hashable
    step: Callable[[Hashable, Hashable], tuple[Hashable, Hashable]]
    key: Callable[[Hashable], Hashable]
    initial_of_key: Hashable = None


class History(Struct, frozen=True):
    """Holds the client events, the applied entries from index 1, and their state machine."""

    events: tuple[Event, ...]
    applied: tuple[Entry, ...]
    machine: Machine


def deduplicate_log(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Skips requests that are not newer than their client's last one (CommonDefinitions.v)."""
    latest: dict[str, int] = {}
    for entry in entries:
        if entry.id > latest.get(entry.client, -1):
            latest[entry.client] = entry.id
            yield entry


def responses(history: History) -> Iterator[Responded]:
    return (event for event in history.events if isinstance(event, Responded))


@HISTORY.define("OutputImpliesApplied", "Raft/OutputImpliesAppliedInterface.v")
def output_implies_applied(history: History) -> Violations:
    applied = {(entry.client, entry.id) for entry in history.applied}
    for event in responses(history):
        if (event.client, event.id) not in applied:
            yield f"no applied entry explains {event}"


@HISTORY.define("OutputCorrect", "Raft/OutputCorrectInterface.v")
def output_correct(history: History) -> Violations:
    """Each response equals the result of executing the applied entries in order."""
    state = history.machine.initial
    correct: dict[Request, Hashable] = {}
    for entry in deduplicate_log(history.applied):
        output, state = history.machine.step(state, entry.payload)
        correct[entry.client, entry.id] = output
    for event in responses(history):
        request = event.client, event.id
        if request in correct and correct[request] != event.output:
            yield f"{event} was returned, but {correct[request]} is correct"


@HISTORY.define("InputBeforeOutput", "Raft/InputBeforeOutputInterface.v")
def input_before_output(history: History) -> Violations:
    invoked: set[Request] = set()
    for event in history.events:
        if isinstance(event, Invoked):
            invoked.add((event.client, event.id))
        elif isinstance(event, Responded) and (event.client, event.id) not in invoked:
            yield f"no client requested {event}"


@HISTORY.define("CausalOrderPreserved", "Raft/CausalOrderPreservedInterface.v")
def causal_order_preserved(history: History) -> Violations:
    """A request that completed before another one started is applied before it."""
    first: dict[Request, int] = {}
    for position, entry in enumerate(history.applied):
        first.setdefault((entry.client, entry.id), position)
    invoked: set[Request] = set()
    responded = -1
    for event in history.events:
        if isinstance(event, Responded):
            responded = max(responded, first.get((event.client, event.id), -1))
        elif isinstance(event, Invoked) and (event.client, event.id) not in invoked:
            invoked.add((event.client, event.id))
            if first.get((event.client, event.id), responded) < responded:
                yield f"{event} is applied before a request that completed before it"


@HISTORY.define("EndToEndLinearizability", "RaftProofs/EndToEndLinearizability.v")
def end_to_end_linearizability(history: History) -> Violations:
    """Some order of the requests respects real time and explains every response.

    This is `raft_linearizable`. It uses only the events, not the applied entries.
    """
    machine = history.machine

    def step(state: Hashable, input: Hashable, output: Hashable) -> tuple[bool, Hashable]:
        correct, after = machine.step(state, input)
        return output in (None, correct), after

    counterexample = check(operations(history), machine.initial_of_key, step)
    if counterexample is not None:
        yield f"{counterexample}"


def operations(history: History) -> list[Operation[Hashable, Hashable]]:
    """Returns an operation per request, from its first invocation to its first response.

    Times are positions in the history. This is `import` in RaftLinearizableProofs.v.
    """
    invoked: dict[Request, tuple[int, Hashable]] = {}
    responded: dict[Request, tuple[int, Hashable]] = {}
    for time, event in enumerate(history.events):
        match event:
            case Invoked(client, id, payload):
                invoked.setdefault((client, id), (time, payload))
            case Responded(client, id, output):
                responded.setdefault((client, id), (time, output))
    return [
        Operation(history.machine.key(payload), time, *response_fields(responded, request, payload))
        for request, (time, payload) in invoked.items()
    ]


def response_fields(
    responded: dict[Request, tuple[int, Hashable]], request: Request, payload: Hashable
) -> tuple[int | None, Hashable, Hashable]:
    time, output = responded.get(request, (None, None))
    return time, payload, output


@HISTORY.define("NoStaleQuorumRead", "thesis 6.4")
def no_stale_quorum_read(history: History) -> Violations:
    """A quorum read sees everything that any client had seen when the read started."""
    return stale_quorum_reads(history.events)


def stale_quorum_reads(events: Iterable[Event]) -> Violations:
    known = 0
    invoked: dict[Hashable, int] = {}
    for event in events:
        match event:
            case Acknowledged(index):
                known = max(known, index)
            case ReadInvoked(read):
                invoked.setdefault(read, known)
            case ReadServed(read, index):
                if index < invoked.get(read, 0):
                    yield f"{read} is served at {index}, but {invoked[read]} was known before"
                known = max(known, index)
