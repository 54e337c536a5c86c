"""Maintains the ghost variables, like `update_elections_data_*` in Verdi.

In RaftRefinementInterface.v, each handler updates them. Here they are derived from the difference
between two Views, so the code under test needs no instrumentation. They are exact if a View is
taken after every handler. Otherwise they miss events, and CommitRecordedCommitted is too strict.
"""

from collections.abc import Hashable

from msgspec.structs import replace

from tests.simulated.verification.theorems.view import (
    AnyEntry,
    Ghost,
    Log,
    Packet,
    Role,
    Server,
    View,
)


def begin(servers: tuple[Server, ...]) -> View:
    """Returns a cluster's first View. Existing votes and entries count as having happened now."""
    return advance(View((), ()), servers)


def advance(before: View, servers: tuple[Server, ...], in_flight: tuple[Packet, ...] = ()) -> View:
    """Returns the View that follows `before`, with these servers and packets.

    Servers may join and leave. One that leaves must stay in `servers` for as long as its votes and
    entries should count.
    """
    known = {
        server.node: (server, ghost)
        for server, ghost in zip(before.servers, before.ghosts, strict=True)
    }
    ghosts = []
    for server in servers:
        earlier, ghost = known.get(server.node, (None, Ghost()))
        ghosts.append(ghost if earlier is server else _stored(ghost, earlier, server))
    after = View(servers, tuple(ghosts), in_flight, before.applied, before.states)
    after = replace(
        after, ghosts=tuple(_elected(after, *pair) for pair in zip(servers, ghosts, strict=True))
    )
    return _applied(after)


def _stored(ghost: Ghost, before: Server | None, server: Server) -> Ghost:
    """Records the votes that a server granted or received, and the entries that it accepted."""
    if before is None or before.incarnation != server.incarnation:
        ghost = replace(ghost, pending_votes=frozenset())
    ghost = _voted(ghost, server)
    if server.role in (Role.CANDIDATE, Role.LEADER) and server.votes_received:
        # Its own vote may not be durable yet, and then a crash would undo it.
        own = (server.term, server.node) in ghost.votes
        counted = {v for v in server.votes_received if v != server.node or own}
        ghost = replace(ghost, cronies=ghost.cronies | {(server.term, v) for v in counted})
    return _accepted(ghost, before, server)


def _voted(ghost: Ghost, server: Server) -> Ghost:
    stored = server.stored
    seen = {(server.term, server.voted_for), (stored.term, stored.voted_for)}
    pending = ghost.pending_votes | {(term, vote) for term, vote in seen if vote is not None}
    given = {vote for vote in pending if is_given(vote, server)}
    log = server.log.before(stored.last_index)
    new = tuple((*vote, log) for vote in sorted(given - ghost.votes))
    return replace(
        ghost,
        votes=ghost.votes | given,
        votes_with_log=ghost.votes_with_log + new,
        pending_votes=pending - given,
    )


def is_given(vote: tuple[int, int], server: Server) -> bool:
    """Returns whether a crash cannot undo the vote: it is durable, or a later term is."""
    stored = server.stored
    return vote[0] < stored.term or vote == (stored.term, stored.voted_for)


def _accepted(ghost: Ghost, before: Server | None, server: Server) -> Ghost:
    crashed = before is None or before.incarnation != server.incarnation
    pending = ghost.pending
    if crashed:  # That may be after an entry's write, but before its report.
        pending = frozenset(each for each in pending if server.log.at(each[1].index) == each[1])
    pending |= {
        (server.term, entry) for entry in added(before.log if before else Log(), server.log)
    }
    durable = server.log.before(server.stored.last_index)
    written = {(term, entry) for term, entry in pending if durable.at(entry.index) == entry}
    if not written and pending == ghost.pending:
        return ghost
    return replace(ghost, all_entries=ghost.all_entries | written, pending=pending - written)


def added(before: Log, after: Log) -> list[AnyEntry]:
    """Returns the entries of `after` that are not in `before`."""
    return [entry for entry in after.entries if before.at(entry.index) != entry]


def _elected(view: View, server: Server, ghost: Ghost) -> Ghost:
    if server.role is not Role.LEADER:
        return ghost
    term = server.term
    if all(t != term for t, _ in ghost.leader_logs):
        voters = server.votes_received or view.voters_for(term, server.node) | {server.node}
        ghost = replace(
            ghost,
            leader_logs=(*ghost.leader_logs, (term, before_term(server.log, term))),
            victories=(*ghost.victories, (term, voters, server.configuration)),
        )
    led = (term, *server.configurations[-1])
    return ghost if led in ghost.led_with else replace(ghost, led_with=ghost.led_with | {led})


def before_term(log: Log, term: int) -> Log:
    """Returns a leader's log at its election, without the no-op it appends in that step."""
    length = len(log.entries)
    while length and log.entries[length - 1].term == term:
        length -= 1
    return replace(log, entries=log.entries[:length])


def _applied(view: View) -> View:
    """Records newly applied entries and newly observed states."""
    applied = list(view.applied)
    states = list(view.states)
    for server in view.servers:
        for index in range(len(applied) + 1, server.last_applied + 1):
            entry = server.log.at(index)
            if entry is None:
                break
            applied.append(entry)
            states.append(None)
        index = server.last_applied
        if 0 < index <= len(states) and states[index - 1] is None:
            states[index - 1] = server.state
    if len(applied) == len(view.applied) and states == list(view.states):
        return view
    state_digests: tuple[Hashable, ...] = tuple(states)
    return replace(view, applied=tuple(applied), states=state_digests)
