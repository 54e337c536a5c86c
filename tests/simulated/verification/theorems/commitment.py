"""States Verdi's theorems about committed and applied entries."""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Protocol

from tests.simulated.verification.theorems.theorem import Theorems, Violations
from tests.simulated.verification.theorems.view import (
    AnyEntry,
    AppendEntries,
    Configuration,
    Log,
    Packet,
    Server,
    View,
)

THEOREMS: Theorems[View] = Theorems()


class Past(Protocol):
    """Provides the applied entries and the state after each, where known. A View is a Past."""

    @property
    def applied(self) -> Sequence[AnyEntry]: ...
    @property
    def states(self) -> Sequence[Hashable]: ...


def directly_committed(view: View) -> list[AnyEntry]:
    """Returns the entries that a quorum accepted in the entry's own term.

    This is `directly_committed` in LeaderCompletenessInterface.v.
    """
    holders: dict[AnyEntry, set[int]] = defaultdict(set)
    led_with: dict[int, dict[int, Configuration]] = defaultdict(dict)
    for server, ghost in zip(view.servers, view.ghosts, strict=True):
        for term, entry in ghost.all_entries:
            if term == entry.term:
                holders[entry].add(server.node)
        for term, index, configuration in ghost.led_with:
            led_with[term][index] = configuration
    return [
        entry
        for entry, nodes in holders.items()
        if is_quorum_for(entry, frozenset(nodes), led_with[entry.term])
    ]


def is_quorum_for(
    entry: AnyEntry, nodes: frozenset[int], led_with: Mapping[int, Configuration]
) -> bool:
    """Returns whether `nodes` form a quorum of a configuration of the entry's leader.

    The configuration must have been in effect at the entry's index or later. A leader elected under
    a later configuration has that change, and therefore the entry.
    """
    return any(
        configuration.is_quorum(nodes)
        and not any(index < later <= entry.index for later in led_with)
        for index, configuration in led_with.items()
    )


def commit_recorded(server: Server) -> tuple[AnyEntry, ...]:
    """Returns the entries that a server considers committed (CommonDefinitions.v)."""
    return server.log.before(max(server.commit_index, server.last_applied)).entries


def lacks(log: Log, entry: AnyEntry) -> bool:
    return entry.index > log.start_index and log.at(entry.index) != entry


@THEOREMS.define("LeaderCompleteness", "Raft/LeaderCompletenessInterface.v")
def leader_completeness(view: View) -> Violations:
    """A leader has every entry committed in earlier terms, and all of their predecessors."""
    committed = directly_committed(view)
    for server, ghost in zip(view.servers, view.ghosts, strict=True):
        for term, log in ghost.leader_logs:
            earlier = [entry for entry in committed if entry.term < term]
            for entry in [*earlier, *preceding(view, earlier)]:
                if lacks(log, entry):
                    yield f"{server.node} began term {term} without {entry}"


def preceding(view: View, committed: list[AnyEntry]) -> Iterator[AnyEntry]:
    """Yields the entries that precede a directly committed one in the same log (`committed`)."""
    for server in view.servers:
        indexes = [entry.index for entry in committed if server.log.at(entry.index) == entry]
        yield from server.log.before(max(indexes, default=0)).entries


@THEOREMS.define("CommitRecordedCommitted", "Raft/CommitRecordedCommittedInterface.v")
def commit_recorded_committed(view: View) -> Violations:
    """Checks that every entry that a server considers committed is really committed.

    This needs a View after every handler.
    """
    committed = directly_committed(view)
    logs = [Log(view.applied), *(server.log for server in view.servers)]
    for server in view.servers:
        recorded = commit_recorded(server)
        if recorded and not is_committed(recorded[-1], server.term, committed, logs):
            yield f"{server.node} in term {server.term} wrongly commits {recorded[-1]}"


def is_committed(entry: AnyEntry, term: int, directly: list[AnyEntry], logs: list[Log]) -> bool:
    """Implements `committed` of LeaderCompletenessInterface.v."""
    return any(
        later.term <= term
        and later.index >= entry.index
        and any(log.at(entry.index) == entry and log.at(later.index) == later for log in logs)
        for later in directly
    )


@THEOREMS.define("StateMachineSafety", "Raft/StateMachineSafetyInterface.v")
def state_machine_safety(view: View) -> Violations:
    """Only one entry is ever committed at an index, and no current message would replace it."""
    committed = dict(enumerate(view.applied, start=1))
    for server in view.servers:
        for entry in commit_recorded(server):
            if committed.setdefault(entry.index, entry) != entry:
                yield f"{server.node} has {entry} committed, not {committed[entry.index]}"
    for packet in view.in_flight:
        for server in view.servers:
            yield from overwrites(packet, server)


def overwrites(packet: Packet, server: Server) -> Violations:
    """Reports a packet that would replace committed entries (`state_machine_safety_nw`)."""
    m = packet.message
    log = server.log
    if not isinstance(m, AppendEntries) or m.term < server.term:
        return
    sent = {entry.index: entry for entry in m.entries}
    committed = max(server.commit_index, server.last_applied)
    end = min(committed, max(sent, default=0))
    preserved = all(log.at(i) in (None, sent.get(i)) for i in range(m.prev_index + 1, end + 1))
    if m.prev_index <= committed and log.term_at(m.prev_index) not in (None, m.prev_term):
        preserved = False
    if not preserved:
        yield f"{packet.source} sends {m}, but {server.node} has {committed} entries committed"


@THEOREMS.define("LastAppliedLeCommitIndex", "Raft/LastAppliedLeCommitIndexInterface.v")
def last_applied_le_commit_index(view: View) -> Violations:
    for server in view.servers:
        if not server.last_applied <= server.commit_index <= server.log.last_index:
            yield (
                f"{server.node} applied {server.last_applied} of {server.commit_index} committed"
                f" of {server.log.last_index}"
            )


@THEOREMS.define("StateMachineCorrect", "Raft/StateMachineCorrectInterface.v")
def state_machine_correct(view: View) -> Violations:
    """Servers that have applied the same number of entries have the same state."""
    for server in view.servers:
        yield from other_state(view, server, server.last_applied, server.state)


def other_state(past: Past, server: Server, index: int, state: object) -> Violations:
    known = past.states[index - 1] if 0 < index <= len(past.states) else None
    if None not in (known, state) and known != state:
        yield f"{server.node} has another state at {index}: {state}, not {known}"
