"""The invariants of every state, named as in Verdi and the simulation.

Invariants of one server are checked within its step. Those of the cluster are checked from the
observations that a step reports, and between pairs of logs.
"""

from collections.abc import Iterable

import msgspec

from tests.simulated.simulator.durability import promises_nothing
from tests.simulated.verification.model.disk import Disk
from vard_http.raft import AnyMessage, Configuration, Entry, Raft
from vard_http.raft.configuration import is_quorum
from vard_http.raft.log import Log
from vard_http.raft.messages import (
    NOBODY,
    AppendEntriesReply,
    ReadIndex,
    RequestVote,
    RequestVoteReply,
)


class Violation(Exception):
    """An invariant failed. The message starts with its `name`."""

    def __init__(self, name: str, detail: str) -> None:
        super().__init__(f"{name}: {detail}")
        self.name = name


class Elected(msgspec.Struct, frozen=True):
    """Reports that `node` became the leader of `term`."""

    node: int
    term: int


class Committed(msgspec.Struct, frozen=True):
    """Reports that `node` committed `entries` in `term`.

    `leads` is its configuration if it is the leader, and `disk` is its disk at that moment.
    """

    node: int
    term: int
    entries: tuple[Entry, ...]
    leads: Configuration | None
    disk: Disk


class Applied(msgspec.Struct, frozen=True):
    """Reports that `node` applied these entries."""

    node: int
    entries: tuple[Entry, ...]


class Installed(msgspec.Struct, frozen=True):
    """Reports that `node` installed a snapshot that consists of these entries."""

    node: int
    content: tuple[Entry, ...]


class Readable(msgspec.Struct, frozen=True):
    """Reports that the read `context` may be served once `index` is applied."""

    node: int
    context: int
    index: int


Observation = Elected | Committed | Applied | Installed | Readable

History = tuple[tuple[Entry, int], ...]
"""The history lists every committed entry from index 1, with the term of its first commit."""


def check_durable(node: int, raft: Raft, disk: Disk) -> None:
    """Checks a server at the end of a Ready cycle.

    durability: The disk holds exactly what the core considers durable, or during a write at
    least that.
    commit_index_in_log: Applied entries are committed, and committed entries are in the log.
    """
    state = raft.state
    log = raft.state.log
    if not state.last_delivered <= state.commit_index <= log.last_index:
        raise Violation(
            "commit_index_in_log",
            f"{node} has applied {state.last_delivered} and committed {state.commit_index},"
            f" but its log ends at {log.last_index}",
        )
    start = max(log.offset, disk.base) + 1
    on_disk = tuple(entry for entry in disk.entries if entry.index >= start)
    durable = tuple(log.slice(start, log.durable_index + 1))
    if state.is_writing:
        if not state.is_installing and on_disk[: len(durable)] != durable:
            raise Violation("durability", f"{node} takes entries for durable that its disk lacks")
        return
    term_vote = (disk.hard_state.term, disk.hard_state.vote)
    if (state.current_term, state.voted_for) != term_vote:
        raise Violation(
            "durability",
            f"{node} is in term {state.current_term} with a vote for {state.voted_for or 'nobody'},"
            f" but {disk.hard_state} is durable",
        )
    if durable != on_disk or log.unstable():
        raise Violation("durability", f"{node} has a log that is not that on its disk")


def check_sent(node: int, disk: Disk, raft: Raft, target: int, m: AnyMessage) -> None:
    """Checks that everything that a message implies is on disk (durability)."""
    if promises_nothing(m):
        return
    durable = disk.hard_state
    is_pre_vote = isinstance(m, RequestVote | RequestVoteReply) and m.pre_vote
    term: int = 0 if isinstance(m, ReadIndex) else getattr(m, "term", 0)
    if not is_pre_vote and term > durable.term:
        raise Violation("durability", f"{node} sends term {term} with {durable} on disk")
    if is_pre_vote or term < durable.term:
        return
    voted = NOBODY
    if isinstance(m, RequestVote):
        voted = node
    elif isinstance(m, RequestVoteReply) and m.vote_granted:
        voted = target
    elif isinstance(m, AppendEntriesReply) and m.success:
        log = raft.state.log
        promised = log.slice(max(log.offset, disk.base) + 1, m.index + 1)
        if m.index > disk.last_index or not all(disk.holds(entry) for entry in promised):
            raise Violation("durability", f"{node} acknowledges {m.index} with {disk} on disk")
    if voted not in (NOBODY, durable.vote):
        raise Violation("durability", f"{node} votes for {voted} with {durable} on disk")


def check_log_matching(a: Log, b: Log, names: tuple[int, int]) -> None:
    """Checks that logs that agree at one index agree at all earlier ones (log_matching)."""
    first = max(a.offset, b.offset) + 1
    agreeing = False
    for index in range(min(a.last_index, b.last_index), first - 1, -1):
        (own,) = a.slice(index, index + 1)
        (other,) = b.slice(index, index + 1)
        agreeing = agreeing or own.term == other.term
        if agreeing and own != other:
            raise Violation("log_matching", f"{names[0]} has {own}, {names[1]} has {other}")


def check_complete(node: int, term: int, log: Log, history: History) -> None:
    """Checks that a leader has all entries committed in earlier terms (leader_completeness)."""
    for entry, committed_in in history:
        missing = entry.index > log.offset and log.term_at(entry.index) != entry.term
        if committed_in < term and missing:
            raise Violation("leader_completeness", f"{node} leads term {term} without {entry}")


def check_quorum_holds(observed: Committed, disks: Iterable[tuple[int, Disk]]) -> None:
    """Checks that a leader commits only its own term's entry held by a quorum (thesis 3.6.2)."""
    last = observed.entries[-1]
    if observed.leads is None:
        return
    if last.term != observed.term:
        raise Violation(
            "commits_own_term_only",
            f"{observed.node} leads term {observed.term} and commits {last}",
        )
    on_disk = [
        node
        for node, disk in disks
        if (observed.disk if node == observed.node else disk).holds(last)
    ]
    if not is_quorum(observed.leads, on_disk):
        raise Violation(
            "committed_by_quorum",
            f"{observed.node} commits {last}, durable only on {on_disk} of {observed.leads}",
        )


def extended(history: History, observed: Committed) -> History:
    """Returns `history` with the new commits, which must not conflict (state_machine_safety)."""
    for entry in observed.entries:
        if entry.index <= len(history):
            known = history[entry.index - 1][0]
            if known != entry:
                raise Violation(
                    "state_machine_safety",
                    f"{observed.node} committed {entry}, but another server committed {known}",
                )
        elif entry.index == len(history) + 1:
            history = (*history, (entry, observed.term))
        else:
            raise Violation("state_machine_safety", f"{observed.node} commits {entry} out of order")
    return history


def check_applied(observed: Applied, history: History) -> None:
    """Checks that the applied entries are the committed ones (state_machine_safety)."""
    for entry in observed.entries:
        if entry.index > len(history) or history[entry.index - 1][0] != entry:
            raise Violation(
                "state_machine_safety", f"{observed.node} applies {entry}, not committed"
            )


def check_installed(observed: Installed, history: History) -> None:
    """Checks that a snapshot is a prefix of the committed entries (state_machine_safety)."""
    known = tuple(entry for entry, _ in history)
    if observed.content != known[: len(observed.content)]:
        raise Violation(
            "state_machine_safety",
            f"{observed.node} installs {observed.content}, committed is {known}",
        )
