"""`View`, the state of all servers and messages that the theorems check.

Verdi calls this a `network`. The trace replay, the simulator and the model checker each build
Views, so the theorems are independent of the implementation. All types here are immutable and
hashable. Node IDs are any integers, None means no node, and terms and indexes start at 1.

Raft.v persists every step immediately, but production code does not. A `Server` therefore has both
its state in memory and the part that is `durable`. Views of production servers follow three rules:

- A stopped server appears as it would restart: a follower with its durable term, vote, log and
  snapshot. `incarnation` counts its starts, and nothing goes backward within one incarnation.
- `entries` may be the server's own objects if they have `index` and `term` and compare by value.
  Only the theorems about outputs need the extra fields of `Entry`.
- `in_flight` holds the messages that may still arrive. A lost message may stay in it.
"""

from collections.abc import Hashable
from enum import Enum
from typing import Protocol

from msgspec import Struct


class AnyEntry(Hashable, Protocol):
    """Describes a log entry as the log theorems need it. Entries compare by value."""

    @property
    def index(self) -> int: ...
    @property
    def term(self) -> int: ...


class Entry(Struct, frozen=True):
    """Mirrors Raft.v's `entry`. `client` and `id` identify the request with the input `payload`."""

    index: int
    term: int
    client: str
    id: int
    payload: Hashable


class Log(Struct, frozen=True):
    """Holds entries, oldest first, after the position (`start_index`, `start_term`).

    That position is the last compacted entry, or (0, 0) for a complete log.
    """

    entries: tuple[AnyEntry, ...] = ()
    start_index: int = 0
    start_term: int = 0

    @property
    def last_index(self) -> int:
        """Returns the last index (Raft.v `maxIndex`)."""
        return self.entries[-1].index if self.entries else self.start_index

    @property
    def last_term(self) -> int:
        """Returns the last term (Raft.v `maxTerm`)."""
        return self.entries[-1].term if self.entries else self.start_term

    def at(self, index: int) -> AnyEntry | None:
        """Returns the entry at `index`, or None (Raft.v `findAtIndex`). It assumes no gaps."""
        position = index - self.start_index - 1
        return self.entries[position] if 0 <= position < len(self.entries) else None

    def term_at(self, index: int) -> int | None:
        """Returns the term at `index`, or None if that entry is compacted or missing."""
        if index == self.start_index:
            return self.start_term
        entry = self.at(index)
        return None if entry is None else entry.term

    def before(self, index: int) -> Log:
        """Returns the log up to and including `index`."""
        length = max(0, index - self.start_index)
        return Log(self.entries[:length], self.start_index, self.start_term)


class Configuration(Struct, frozen=True):
    """Lists the voters and the learners."""

    voters: frozenset[int]
    learners: frozenset[int] = frozenset()

    def is_quorum(self, nodes: frozenset[int]) -> bool:
        """Returns whether `nodes` include a majority of the voters (Raft.v `wonElection`)."""
        return 2 * len(self.voters & nodes) > len(self.voters)

    def overlaps(self, other: Configuration) -> bool:
        """Returns whether every quorum here shares a voter with every quorum of `other`."""
        shared = len(self.voters & other.voters)
        needed = len(self.voters) // 2 + 1 - len(self.voters - other.voters)
        needed_there = len(other.voters) // 2 + 1 - len(other.voters - self.voters)
        return max(0, needed) + max(0, needed_there) > shared


class Snapshot(Struct, frozen=True):
    """Describes the latest durable snapshot. Its index is 0 if there is none.

    `state` is a digest of its content, computed like `Server.state`. None skips the comparison.
    """

    index: int = 0
    term: int = 0
    state: Hashable = None


class Durable(Struct, frozen=True):
    """Describes what would survive a crash now: the term, the vote, and the log to `last_index`."""

    term: int
    voted_for: int | None
    last_index: int


class Role(Enum):
    """Lists the roles: Raft.v's `serverType`, plus the pre-candidate of thesis 9.6."""

    FOLLOWER = "Follower"
    PRE_CANDIDATE = "PreCandidate"
    CANDIDATE = "Candidate"
    LEADER = "Leader"


class Ghost(Struct, frozen=True):
    """Holds the history that only the proofs need (RaftRefinementInterface.v `electionsData`).

    `ghosts.advance` maintains it. Votes and entries are pending until they, or a later term, are
    durable.

    - votes: (term, candidate) for each granted vote.
    - votes_with_log: The same, with the voter's log at that moment.
    - cronies: (term, voter) for each vote received as candidate or leader.
    - leader_logs: (term, log before the election) for each election won.
    - victories: (term, voters, configuration), like Raft.v's `electoralVictories`.
    - led_with: (term, index, configuration) for each configuration in effect while leading.
    - all_entries: (the server's term when it accepted the entry, entry) for each entry.
    """

    votes: frozenset[tuple[int, int]] = frozenset()
    votes_with_log: tuple[tuple[int, int, Log], ...] = ()
    cronies: frozenset[tuple[int, int]] = frozenset()
    leader_logs: tuple[tuple[int, Log], ...] = ()
    victories: tuple[tuple[int, frozenset[int], Configuration], ...] = ()
    led_with: frozenset[tuple[int, int, Configuration]] = frozenset()
    all_entries: frozenset[tuple[int, AnyEntry]] = frozenset()
    pending: frozenset[tuple[int, AnyEntry]] = frozenset()
    pending_votes: frozenset[tuple[int, int]] = frozenset()


class Server(Struct, frozen=True):
    """Holds one server's state (Raft.v `raft_data`).

    - votes_received: The votes or pre-votes of this campaign. None for production leaders, which
      discard them.
    - configurations: (index, configuration) from its snapshot and log, oldest first and never
      empty. The last is in effect.
    - leader: The leader of `term`, as far as this server knows.
    - state: A digest of the state machine at `last_applied`, or None if unavailable.
    - durable: None if everything is durable, as in Raft.v.
    """

    node: int
    term: int
    voted_for: int | None
    role: Role
    log: Log
    commit_index: int
    last_applied: int
    configurations: tuple[tuple[int, Configuration], ...]
    votes_received: frozenset[int] | None = frozenset()
    leader: int | None = None
    snapshot: Snapshot = Snapshot()
    state: Hashable = None
    durable: Durable | None = None
    incarnation: int = 0

    @property
    def configuration(self) -> Configuration:
        """Returns the configuration in effect, committed or not (thesis 4.1)."""
        return self.configurations[-1][1]

    @property
    def stored(self) -> Durable:
        """Returns the durable state, even if `durable` is None."""
        return self.durable or Durable(self.term, self.voted_for, self.log.last_index)


class RequestVote(Struct, frozen=True):
    """Mirrors Raft.v's `RequestVote`, with the `pre_vote` of thesis 9.6."""

    term: int
    candidate: int
    last_index: int
    last_term: int
    pre_vote: bool = False


class RequestVoteReply(Struct, frozen=True):
    """Mirrors Raft.v's `RequestVoteReply`."""

    term: int
    granted: bool
    pre_vote: bool = False


class AppendEntries(Struct, frozen=True):
    """Mirrors Raft.v's `AppendEntries`, but with the oldest entry first."""

    term: int
    leader: int
    prev_index: int
    prev_term: int
    entries: tuple[AnyEntry, ...]
    commit_index: int


class AppendEntriesReply(Struct, frozen=True):
    """Mirrors Raft.v's reply. With `success`, the sender has the leader's log up to `index`."""

    term: int
    success: bool
    index: int


class InstallSnapshot(Struct, frozen=True):
    """Represents a chunk of the snapshot that ends at (`index`, `index_term`)."""

    term: int
    leader: int
    index: int
    index_term: int


Message = RequestVote | RequestVoteReply | AppendEntries | AppendEntriesReply | InstallSnapshot


class Packet(Struct, frozen=True):
    """Holds a message in flight. Views omit the types that are not in `Message`."""

    source: int
    target: int
    message: Message


class View(Struct, frozen=True):
    """Holds a cluster's state at one moment. `servers` and `ghosts` are ordered by node ID.

    `applied` lists the entry that was first applied at each index, from 1, even if its server has
    since crashed. `states` lists the state digest after each of them.
    """

    servers: tuple[Server, ...]
    ghosts: tuple[Ghost, ...]
    in_flight: tuple[Packet, ...] = ()
    applied: tuple[AnyEntry, ...] = ()
    states: tuple[Hashable, ...] = ()

    def ghost(self, node: int) -> Ghost:
        """Returns the ghost variables of `node`, which are empty if it does not exist."""
        for server, ghost in zip(self.servers, self.ghosts, strict=True):
            if server.node == node:
                return ghost
        return Ghost()

    def voters_for(self, term: int, candidate: int) -> frozenset[int]:
        """Returns the servers that durably voted for `candidate` in `term`."""
        pairs = zip(self.servers, self.ghosts, strict=True)
        return frozenset(server.node for server, g in pairs if (term, candidate) in g.votes)
