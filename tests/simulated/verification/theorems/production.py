"""States theorems about features that Raft.v lacks.

These are snapshots, membership changes, learners and asynchronous writes. "Thesis" refers to
Ongaro's dissertation (2014).
"""

from itertools import pairwise

from tests.simulated.verification.theorems.commitment import Past, other_state
from tests.simulated.verification.theorems.theorem import Theorems, Violations
from tests.simulated.verification.theorems.view import (
    AppendEntriesReply,
    Configuration,
    InstallSnapshot,
    Packet,
    RequestVote,
    RequestVoteReply,
    Role,
    Server,
    View,
)

THEOREMS: Theorems[View] = Theorems()


@THEOREMS.define("SnapshotIsAppliedPrefix", "thesis 5.1")
def snapshot_is_applied_prefix(view: View) -> Violations:
    """A snapshot has the term and state of an applied entry, and a log starts at one."""
    for server in view.servers:
        yield from unfounded_snapshot(view, server)
    for packet in view.in_flight:
        yield from unfounded_message(view, packet)


def unfounded_snapshot(past: Past, server: Server) -> Violations:
    snapshot = server.snapshot
    log = server.log
    if not snapshot.index <= server.last_applied:
        yield f"{server.node} applied {server.last_applied}, but has {snapshot}"
    if not log.start_index <= snapshot.index <= log.last_index:
        yield f"{server.node} has {snapshot} and a log of {log.start_index}..{log.last_index}"
    yield from never_applied(past, server.node, snapshot.index, snapshot.term)
    yield from never_applied(past, server.node, log.start_index, log.start_term)
    yield from other_state(past, server, snapshot.index, snapshot.state)


def unfounded_message(past: Past, packet: Packet) -> Violations:
    m = packet.message
    if isinstance(m, InstallSnapshot):
        yield from never_applied(past, packet.source, m.index, m.index_term)


def never_applied(past: Past, node: int, index: int, term: int) -> Violations:
    applied = past.applied[index - 1].term if 0 < index <= len(past.applied) else None
    if (index or term) and applied != term:
        yield f"{node} holds ({index}, {term}) for applied, where term {applied} was"


@THEOREMS.define("AdjacentQuorumsIntersect", "thesis 4.1")
def adjacent_quorums_intersect(view: View) -> Violations:
    """Consecutive configurations have overlapping quorums, and at most one is uncommitted."""
    committed = max([len(view.applied), *(server.commit_index for server in view.servers)])
    for server in view.servers:
        yield from unsafe_changes(server, committed)


def unsafe_changes(server: Server, committed: int) -> Violations:
    for (_, old), (index, new) in pairwise(server.configurations):
        # A server that has just joined starts with an empty configuration.
        if old.voters and not old.overlaps(new):
            yield f"{server.node} goes at {index} from {old} to {new}"
    open_changes = [i for i, _ in server.configurations if i > committed]
    if len(open_changes) > 1:
        yield f"{server.node} has changes at {open_changes}, committed is {committed}"


@THEOREMS.define("LearnersNeverVote", "thesis 4.2.1")
def learners_never_vote(view: View) -> Violations:
    """Learners do not campaign, and their votes win no election."""
    for server, ghost in zip(view.servers, view.ghosts, strict=True):
        yield from campaigning_learner(server)
        for term, voters, configuration in ghost.victories:
            yield from won_by_others(server.node, term, voters, configuration)


def campaigning_learner(server: Server) -> Violations:
    if server.role is not Role.FOLLOWER and server.node in server.configuration.learners:
        yield f"learner {server.node} is a {server.role.value}"


def won_by_others(
    node: int, term: int, voters: frozenset[int], configuration: Configuration
) -> Violations:
    if not voters - {node} <= configuration.voters:
        yield f"{node} won term {term} by {sorted(voters)} of {configuration}"


@THEOREMS.define("SpokenIsDurable", "thesis 3.8")
def spoken_is_durable(view: View) -> Violations:
    """A vote request or an acknowledgement is sent only when the state behind it is durable.

    CroniesCorrect requires the same of granted votes.
    """
    stored = {server.node: server for server in view.servers}
    for packet in view.in_flight:
        if packet.source in stored:
            yield from not_durable(packet, stored[packet.source])


def not_durable(packet: Packet, server: Server) -> Violations:
    """Checks one packet. Once a later term is durable, the packet no longer counts."""
    m = packet.message
    durable = server.stored
    if isinstance(m, RequestVote | RequestVoteReply) and m.pre_vote:
        return
    if isinstance(m, AppendEntriesReply) and not (m.success and m.index):
        return  # It acknowledges nothing, so it need not wait for its term to be durable.
    sent_term_too_early = m.term > durable.term
    campaigned_too_early = isinstance(m, RequestVote) and durable.voted_for != server.node
    acknowledged = m.index if isinstance(m, AppendEntriesReply) and m.success else 0
    acknowledged_too_early = acknowledged > durable.last_index
    same_term = m.term == durable.term
    if sent_term_too_early or (same_term and (campaigned_too_early or acknowledged_too_early)):
        yield f"{server.node} says {m} with {durable} on disk"
