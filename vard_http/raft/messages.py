"""Defines Raft's data types: log entries, hard state, messages and `Ready`.

Node IDs are unsigned 64-bit integers, and 0 (NOBODY) means no node. Terms and indexes start at 1;
index 0 stands for the empty log. Messages do not name their sender. The connection identifies it,
and the core receives it as a separate argument, as in Raft.v's `handleMessage src me msg`.

Decoding enforces the bounds on the numeric types below, so no value can outgrow the 64 bits that
storage has for it. Field order and tags are part of the wire and storage formats.
"""

from typing import Annotated, Final, final

import msgspec

# These are the kinds of log entries.
NORMAL: Final = 0
CONFIGURATION: Final = 1
NOOP: Final = 2

NOBODY: Final = 0
"""This ID stands for no server, as when there is no leader or no vote."""

Number = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]
"""This type bounds terms, indexes, read rounds and chunk numbers."""

Node = Annotated[int, msgspec.Meta(ge=1)]
"""The type of a server's ID."""
Kind = Annotated[int, msgspec.Meta(ge=NORMAL, le=NOOP)]


class Configuration(msgspec.Struct, array_like=True, frozen=True):
    """Lists the cluster's servers. The tuples are sorted and disjoint (thesis 4.1, 4.2.1)."""

    voters: tuple[Node, ...]
    learners: tuple[Node, ...] = ()


class Entry(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Holds one log entry (Raft.v `entry`). Raft decodes `data` only for CONFIGURATION."""

    index: Number
    term: Number
    kind: Kind
    data: bytes


class HardState(msgspec.Struct, array_like=True, frozen=True):
    """Holds the state, apart from the log, that must survive a crash.

    `commit` may lag behind the real commit index. It is only a hint that shortens replay.
    """

    term: Number = 0
    vote: int = NOBODY
    commit: Number = 0


class SnapshotMeta(msgspec.Struct, array_like=True, frozen=True):
    """Identifies the last entry in a snapshot and the configuration at that entry (thesis 5.1)."""

    index: Number
    term: Number
    configuration: Configuration


class Message(msgspec.Struct, array_like=True, frozen=True, tag=True):
    """The base class of all messages between servers."""


class RequestVote(Message, frozen=True, tag="V"):
    """Requests a vote (Raft.v `RequestVote`).

    With `pre_vote`, it only checks whether the vote would be granted (thesis 9.6). With `transfer`,
    the leader itself requested the election (thesis 3.10), so voters do not wait for its lease to
    expire.
    """

    term: Number
    last_log_index: Number
    last_log_term: Number
    pre_vote: bool = False
    transfer: bool = False


class RequestVoteReply(Message, frozen=True, tag="v"):
    """Grants or rejects a vote (Raft.v `RequestVoteReply`).

    `term` is the request's term if the vote is granted, and the voter's own term otherwise.
    """

    term: Number
    vote_granted: bool
    pre_vote: bool = False


class AppendEntries(Message, frozen=True, tag="A"):
    """Replicates entries, oldest first (Raft.v `AppendEntries`).

    Without entries it is a heartbeat or a probe. `read_round` is the number of the leader's latest
    ReadIndex round (thesis 6.4).
    """

    term: Number
    prev_log_index: Number
    prev_log_term: Number
    entries: tuple[Entry, ...]
    leader_commit: Number
    read_round: Number = 0


class FollowerStatus(msgspec.Struct, array_like=True, frozen=True):
    """Tells the leader how well a follower could lead. Safety does not depend on it."""

    priority: Number
    write_ms: Number
    """Its disk has recently needed this long for a write."""
    unheard: tuple[Node, ...] | None = None
    """The members that it has not heard from lately, or None if it cannot tell."""


class AppendEntriesReply(Message, frozen=True, tag="a"):
    """Accepts or rejects entries (Raft.v `AppendEntriesReply`, which echoes them instead).

    If `success` is true, the follower's log is durable and equal to the leader's up to `index`.
    Otherwise `index` is the rejected `prev_log_index`, and no entry after `hint_index` can match.
    `hint_term` is the follower's term at `hint_index` (thesis 3.5).

    The log in memory matches up to `received`. A crash can undo that, so it serves only flow
    control.
    """

    term: Number
    success: bool
    index: Number
    hint_index: Number = 0
    hint_term: Number = 0
    read_round: Number = 0
    received: Number = 0
    status: FollowerStatus | None = None


class CommitIndex(Message, frozen=True, tag="C"):
    """Announces the commit index, capped at the follower's match index. It gets no reply."""

    term: Number
    commit: Number


class InstallSnapshot(Message, frozen=True, tag="S"):
    """Carries one chunk of a snapshot (thesis 5.3). Chunks are numbered from 0.

    The core leaves `data` empty and its caller fills it in. The caller may encode the same snapshot
    differently each time it starts to send it, and then gives each `transfer` a different number.
    """

    term: Number
    meta: SnapshotMeta
    chunk: Number
    data: bytes
    last: bool
    transfer: Number = 0


class InstallSnapshotReply(Message, frozen=True, tag="s"):
    """Names the next chunk that the follower needs of the snapshot at `index`."""

    term: Number
    index: Number
    next_chunk: Number
    room_bytes: Number | None = None
    """Its disk could take a snapshot of this size."""


class TimeoutNow(Message, frozen=True, tag="T"):
    """Makes a follower start an election immediately, to transfer leadership (thesis 3.10)."""

    term: Number


class Proposal(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Holds data to append to the log. For CONFIGURATION, `data` is an encoded `Change`."""

    kind: Kind
    data: bytes


@final
class Propose(Message, frozen=True, tag="P"):
    """Forwards proposals from a follower to the leader."""

    proposals: tuple[Proposal, ...]


@final
class ReadIndex(Message, frozen=True, tag="R"):
    """Requests a read index from the leader. The follower chooses `context` to match the reply.

    `term` is the follower's term.
    """

    context: int
    term: Number = 0


@final
class ReadIndexReply(Message, frozen=True, tag="r"):
    """Returns the index that the follower must apply before it serves the read `context`."""

    context: int
    index: Number


HandledMessage = (
    RequestVote
    | RequestVoteReply
    | AppendEntries
    | AppendEntriesReply
    | CommitIndex
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
    | ReadIndex
    | ReadIndexReply
)
AnyMessage = HandledMessage | Propose


class ReadState(msgspec.Struct, frozen=True):
    """Allows the local read with this `context` to be served once `index` is applied."""

    context: int
    index: Number


class Chunk(msgspec.Struct, frozen=True):
    """Holds a received snapshot chunk to persist. The one with `last` completes the snapshot."""

    meta: SnapshotMeta
    number: int
    data: bytes
    last: bool


class Ready(msgspec.Struct):
    """Holds the outstanding work that the caller must perform, in this order.

    1. Send `appends`, which promise nothing that is not durable yet. A leader may thus replicate
       before its own write (thesis 10.2.1).
    2. Persist `chunk`, and install the snapshot if it is the last one. Then persist `entries`
       together with `hard_state`. The entries replace the stored log from their first index on.
    3. Call `Raft.persisted`.
    4. Send `messages`, which depend on step 2 being durable. Snapshot chunks are the exception: a
       caller that feeds input during step 2 must fill and send them before it.

    A quorum has `committed` on disk, so it may be applied at any point. This server's disk may lack
    it, and must not get the resulting state before the entries. Each of `reads` may be served as
    soon as its index is applied.
    """

    appends: list[tuple[int, AnyMessage]]
    chunk: Chunk | None
    hard_state: HardState | None
    entries: list[Entry]
    messages: list[tuple[int, AnyMessage]]
    committed: list[Entry]
    reads: list[ReadState]
    more: bool
    """True if `Raft.ready` may return more work afterwards, even without new input."""

    @property
    def needs_write(self) -> bool:
        """Returns whether steps 2 and 3 have anything to do."""
        return bool(self.entries) or self.hard_state is not None or self.chunk is not None
