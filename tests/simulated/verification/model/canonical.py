"""Converts servers and messages to a hashable canonical form, with renamed servers.

Two states with equal forms behave identically. Clocks are therefore left out: a core only compares
times with each other, and the search fires timers at any moment by moving a clock a few
milliseconds or past the relevant deadline. The form keeps only whether a lease holds.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any

import msgspec

from tests.simulated.verification.model.disk import Disk
from tests.simulated.verification.model.server import Server
from vard_http.raft import (
    CONFIGURATION,
    NOBODY,
    AnyMessage,
    Configuration,
    Entry,
    Propose,
    Ready,
    SnapshotMeta,
    decode_change,
    decode_data,
)
from vard_http.raft.log import Log
from vard_http.raft.messages import AppendEntries, InstallSnapshot
from vard_http.raft.progress import Progress
from vard_http.raft.read_queue import ReadQueue
from vard_http.raft.state import NEVER, State

Names = tuple[int, ...]
"""Maps each server's old ID to its new one. NOBODY maps to itself."""

Form = Any
"""A form consists of nested tuples of numbers, bytes and None."""

CLOCK = {
    "now",
    "election_deadline",
    "vote_deadline",
    "heartbeat_deadline",
    "transfer_deadline",
    "leader_contact",
    "congested_at",
    "randomized_timeout",
    "last_flush",
    "write_started_at",
}
"""These attributes of `State` determine only when something happens."""

CONSTANT = {"settings", "rng", "archive", "status", "snapshot_room_bytes"}
TRANSIENT = {"flush_due", "may_use_storage"}
"""These attributes are set before each use."""

packed = msgspec.msgpack.Encoder().encode


def nodes(items: Sequence[int], names: Names) -> Form:
    return tuple(sorted(names[node] for node in items))


def configuration(c: Configuration, names: Names) -> Form:
    return nodes(c.voters, names), nodes(c.learners, names)


def meta(m: SnapshotMeta | None, names: Names) -> Form:
    return None if m is None else (m.index, m.term, configuration(m.configuration, names))


@lru_cache(maxsize=100_000)
def entry(e: Entry, names: Names) -> Form:
    if e.kind != CONFIGURATION:
        return e.index, e.term, e.kind, e.data
    data = decode_data(e.data)
    change = (data.change.operation, names[data.change.node], data.change.context)
    return e.index, e.term, e.kind, configuration(data.configuration, names), change


def entries(items: Sequence[Entry], names: Names) -> Form:
    return tuple(entry(e, names) for e in items)


@lru_cache(maxsize=100_000)
def message(m: AnyMessage, names: Names) -> Form:
    """Returns a message's form. Only entries and configurations contain server IDs."""
    kind = type(m).__name__
    if isinstance(m, AppendEntries):
        rest = (m.prev_log_index, m.prev_log_term, m.leader_commit, m.read_round)
        return kind, m.term, entries(m.entries, names), rest
    if isinstance(m, InstallSnapshot):
        return kind, m.term, meta(m.meta, names), m.chunk, m.data, m.last
    if isinstance(m, Propose):
        return kind, tuple(_proposal(p.kind, p.data, names) for p in m.proposals)
    return kind, *(getattr(m, field) for field in m.__struct_fields__)


def _proposal(kind: int, data: bytes, names: Names) -> Form:
    if kind != CONFIGURATION:
        return kind, data
    change = decode_change(data)
    return kind, change.operation, names[change.node], change.context


def log(raft_log: Log, names: Names) -> Form:
    return (
        raft_log.offset,
        raft_log.offset_term,
        raft_log.unstable_from,
        raft_log._writing_to,
        entries(raft_log._entries, names),
        tuple((index, configuration(c, names)) for index, c in raft_log._configurations),
    )


def progress(p: Progress, names: Names, now: int, timeout: int) -> Form:
    """Omits the time `sent_at`, because a marker only leads to the duplicate of a chunk."""
    return (
        p.next_index,
        p.match_index,
        p.mode,
        p.waiting,
        tuple(p.inflight),
        p.inflight_bytes,
        now - p.last_contact > timeout,
        p.commit_sent,
        p.awaited_index,
        p.in_last_quorum,
        p.read_round,
        p.read_sent,
        meta(p.snapshot, names),
        p.chunk,
        p.chunk_end,
        p.last_chunk_sent,
        p.chunks_sent,
        p.needs_heartbeat,
        p.hint_term,
    )


def reads(r: ReadQueue, names: Names) -> Form:
    return (
        r.round,
        r._round_open,
        tuple((p.number, names[p.node], p.context, p.commit) for p in r._pending),
        tuple((names[node], context) for node, context in r._postponed),
    )


def state(s: State, names: Names) -> Form:
    timeout = s.settings.election_timeout
    receiving = s.receiving
    return (
        names[s.me],
        s.current_term,
        names[s.voted_for],
        log(s.log, names),
        meta(s.snapshot, names),
        s.last_delivered,
        s.commit_index,
        s.has_conflict,
        s.role.value,
        names[s.leader_id],
        s.lease_holds(),
        s.is_repeating_pre_vote,
        nodes(tuple(s.votes_received), names),
        tuple(
            sorted((names[n], progress(p, names, s.now, timeout)) for n, p in s.progress.items())
        ),
        reads(s.reads, names),
        receiving
        and (receiving.term, meta(receiving.meta, names), receiving.transfer, receiving.next_chunk),
        names[s.transferee],
        (s.durable_term_vote[0], names[s.durable_term_vote[1]]),
        s.durable_commit,
        tuple((names[to], message(m, names)) for to, m in s.messages),
        tuple((names[to], message(m, names)) for to, m in s.early_messages),
        tuple((r.context, r.index) for r in s.read_states),
        s.chunk and (meta(s.chunk.meta, names), s.chunk.number, s.chunk.data, s.chunk.last),
        tuple((names[leader], message(m, names)) for leader, m in s.queued_chunks),
        s.flush_deadline != NEVER,
        s.transfer_term == s.current_term,
        s.received_index,
        s.replied_round,
        s.is_writing,
        s.is_installing,
        s.has_written,
    )


def write(r: Ready, names: Names) -> Form:
    """Returns what remains of a Ready whose write is in progress."""
    hard = r.hard_state
    return (
        r.chunk and (meta(r.chunk.meta, names), r.chunk.number, r.chunk.data, r.chunk.last),
        hard and (hard.term, names[hard.vote], hard.commit),
        entries(r.entries, names),
        tuple((names[to], message(m, names)) for to, m in r.messages),
    )


def disk(d: Disk, names: Names) -> Form:
    hard = d.hard_state
    return (
        (hard.term, names[hard.vote], hard.commit),
        meta(d.meta, names),
        d.base,
        entries(d.entries, names),
        tuple(sorted(len(content) for content in d.snapshots)),
        d.partial,
    )


def server(s: Server, names: Names) -> Form:
    """Omits snapshot contents: they are checked to be committed, so their lengths suffice."""
    return (
        state(s.raft.state, names),
        disk(s.disk, names),
        entries(s.machine, names),
        s.held,
        (s.sent_vote[0], names[s.sent_vote[1]]),
        s.writing and write(s.writing, names),
    )


def signature(s: Server) -> Form:
    """Returns a sort key that is independent of IDs, to order servers before renaming them."""
    state = s.raft.state
    return (
        state.current_term,
        state.role.value,
        state.log.last_index,
        state.log.last_term,
        state.commit_index,
        s.disk.last_index,
        state.voted_for == s.node,
        state.voted_for == NOBODY,
        state.leader_id == NOBODY,
        len(state.votes_received),
        s.sent_vote[0],
    )
