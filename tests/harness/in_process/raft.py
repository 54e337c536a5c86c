"""Builds Raft cores in a given state and collects the messages that they send."""

from collections.abc import Sequence
from typing import Any

from vard_http.raft import (
    CONFIGURATION,
    NOBODY,
    NORMAL,
    AnyMessage,
    Change,
    Configuration,
    ConfigurationData,
    Entry,
    HardState,
    Proposal,
    Raft,
    Ready,
    Recovered,
    Settings,
    SnapshotMeta,
    encode_data,
)
from vard_http.raft.log import Archive
from vard_http.raft.messages import RequestVote, RequestVoteReply

SETTINGS = Settings(heartbeat_interval=100, election_timeout=1000, initial_election_advance=False)
THREE = Configuration((1, 2, 3))


class ShortestTimeout:
    """Replaces the random source, and always picks the shortest timeout."""

    def randrange(self, start: int, stop: int) -> int:
        return start


class ListArchive:
    """Implements Archive with a list of entries."""

    def __init__(self, stored: Sequence[Entry]) -> None:
        self._stored = stored
        self.first_index = stored[0].index

    def term_at(self, index: int) -> int | None:
        return next((entry.term for entry in self._stored if entry.index == index), None)

    def entries(self, first: int, max_bytes: int) -> list[Entry]:
        return [entry for entry in self._stored if entry.index >= first]


def entries(*terms: int, start: int = 1) -> list[Entry]:
    """Returns entries with these terms, starting at index `start`."""
    return [Entry(start + i, term, NORMAL, b"x") for i, term in enumerate(terms)]


def change_entry(index: int, term: int, configuration: Configuration) -> Entry:
    data = encode_data(ConfigurationData(configuration, Change("update", 1)))
    return Entry(index, term, CONFIGURATION, data)


def server(
    me: int = 1,
    configuration: Configuration = THREE,
    *,
    term: int = 0,
    vote: int = NOBODY,
    commit: int = 0,
    log: Sequence[Entry] = (),
    snapshot: SnapshotMeta | None = None,
    settings: Settings = SETTINGS,
    now: int = 0,
    archive: Archive | None = None,
) -> Raft:
    """Returns a server that has just started with this durable state."""
    meta = snapshot or SnapshotMeta(0, 0, configuration)
    recovered = Recovered(HardState(term, vote, commit), meta, log)
    return Raft(me, recovered, settings, ShortestTimeout(), now, archive)


def drain_ready(raft: Raft) -> list[Ready]:
    """Runs a Ready cycle, marks every Ready as persisted, and returns them."""
    done = []
    while (ready := raft.ready()) is not None:
        raft.persisted(ready)
        done.append(ready)
    return done


def sent_messages(raft: Raft) -> list[tuple[int, AnyMessage]]:
    """Runs a Ready cycle and returns the messages that it sends, in order."""
    return [sent for ready in drain_ready(raft) for sent in ready.appends + ready.messages]


def sent_to[M](raft: Raft, target: int, kind: type[M]) -> list[M]:
    """Runs a Ready cycle and returns the messages of one type for `target`."""
    return [m for to, m in sent_messages(raft) if to == target and isinstance(m, kind)]


def reply_to[M](raft: Raft, source: int, message: AnyMessage, kind: type[M]) -> M:
    """Delivers `message` and returns the single reply of this type."""
    raft.step(source, message)
    (reply,) = sent_to(raft, source, kind)
    return reply


def time_out(raft: Raft) -> None:
    """Fires the election timer."""
    raft.tick(raft.deadline())


def elect(raft: Raft) -> None:
    """Makes the server leader with all votes, and discards its messages so far."""
    time_out(raft)
    for _ in range(2):
        for to, m in sent_messages(raft):
            if isinstance(m, RequestVote):
                raft.step(to, RequestVoteReply(m.term, True, m.pre_vote))
    assert raft.is_leader


def leader(me: int = 1, configuration: Configuration = THREE, **state: Any) -> Raft:
    """Returns a new leader that has sent its first entries and has no reply yet."""
    raft = server(me, configuration, **state)
    elect(raft)
    drain_ready(raft)
    return raft


def propose(raft: Raft, *values: bytes) -> None:
    assert raft.propose([Proposal(NORMAL, value) for value in values])
