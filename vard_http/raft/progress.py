"""Tracks the leader's view of each follower (Raft.v `nextIndex`, `matchIndex`)."""

from collections import deque
from dataclasses import dataclass, field
from typing import Literal

import msgspec

from vard_http.raft.messages import FollowerStatus, SnapshotMeta

Mode = Literal["probe", "replicate", "snapshot"]

MAX_INFLIGHT_MESSAGES = 256


class InflightMessage(msgspec.Struct, frozen=True, gc=False):
    """Records an unacknowledged message: its last index or chunk number, and its data size."""

    number: int
    size: int


@dataclass(slots=True, eq=False)
class Progress:
    """Tracks replication to one follower, which is in one of three modes, as in etcd's raft.

    - probe: The leader does not know where the logs match. It sends one message and waits.
    - replicate: The leader pipelines entries, so `next_index` runs ahead of `match_index`.
    - snapshot: The entries that the follower needs are compacted, so the leader sends chunks.
    """

    next_index: int
    last_contact: int
    """The follower last responded at this time, in milliseconds."""
    match_index: int = 0
    mode: Mode = "probe"
    waiting: bool = False
    """The leader waits for the reply to a single probe or chunk, which says where to resume."""
    inflight: deque[InflightMessage] = field(default_factory=deque)
    inflight_bytes: int = 0
    commit_sent: int = 0
    """The latest commit index that was sent to the follower."""
    awaited_index: int = 0
    """The follower's own clients wait for the entries up to this index."""
    in_last_quorum: bool = True
    """The follower was part of the quorum for the latest commit or read round."""
    read_round: int = 0
    """The latest read round that the follower acknowledged."""
    read_sent: int = 0
    """The latest read round that was sent to the follower."""
    snapshot: SnapshotMeta | None = None
    chunk: int = 0
    """The number of the first unacknowledged chunk."""
    chunk_end: int = 0
    """The follower may request chunks up to this one: the first never sent, or the final one."""
    last_chunk_sent: bool = False
    sent_at: int = 0
    """The timeout for sending a marker (see snapshots.py) runs from this time."""
    chunks_sent: int = 0
    """Counts the chunks of all transfers to this follower, including repeated ones."""
    status: FollowerStatus | None = None
    """The follower's latest report, or None if it has sent none or its version has none."""
    needs_heartbeat: bool = False
    """A heartbeat has to wait for the storage, which has the term of the preceding entry."""
    hint_term: int | None = None
    """The hint of the latest rejection, until it has been looked up in the archive."""
    snapshot_room_bytes: int | None = None
    """What the follower has reported in its latest reply to a chunk."""

    def is_paused(self, max_bytes: int) -> bool:
        """Returns whether flow control blocks more entries or chunks until a reply arrives."""
        if self.waiting:
            return self.mode == "probe" or bool(self.inflight)
        return len(self.inflight) >= MAX_INFLIGHT_MESSAGES or self.inflight_bytes >= max_bytes

    def record_sent(self, number: int, size: int) -> None:
        """Adds a message to the in-flight window."""
        self.inflight.append(InflightMessage(number, size))
        self.inflight_bytes += size

    def release_inflight(self, number: int) -> None:
        """Removes the acknowledged messages up to `number` from the in-flight window."""
        while self.inflight and self.inflight[0].number <= number:
            self.inflight_bytes -= self.inflight.popleft().size

    def clear_inflight(self) -> None:
        """Empties the in-flight window."""
        self.inflight.clear()
        self.inflight_bytes = 0

    def record_match(self, index: int) -> None:
        """Records that the follower has all entries up to `index`."""
        self.match_index = max(self.match_index, index)
        self.next_index = max(self.next_index, index + 1)
        # In snapshot mode the window holds chunk numbers, not entry indexes.
        if self.mode != "snapshot":
            self.release_inflight(index)

    def record_received(self, index: int) -> None:
        """Records that a pipelined follower has the entries up to `index`, if only in memory."""
        self.next_index = max(self.next_index, index + 1)
        self.release_inflight(index)

    def become_probe(self, next_index: int) -> None:
        """Switches to probing at `next_index`, but never at an entry that already matches."""
        self.mode = "probe"
        self.next_index = max(next_index, self.match_index + 1)
        self.waiting = False
        self.clear_inflight()
        self.snapshot = None

    def become_replicate(self) -> None:
        """Switches to pipelining the entries after `match_index`."""
        self.mode = "replicate"
        self.hint_term = None
        self.next_index = self.match_index + 1
        self.waiting = False
        self.clear_inflight()
        self.snapshot = None

    def become_snapshot(self, snapshot: SnapshotMeta) -> None:
        """Switches to sending `snapshot` from its first chunk."""
        self.mode = "snapshot"
        self.snapshot = snapshot
        self.chunk_end = 0
        self.resume_snapshot_at(0)

    def resume_snapshot_at(self, chunk: int) -> None:
        """Treats the chunks from `chunk` on as lost. The leader resends that one and waits."""
        self.chunk = chunk
        self.last_chunk_sent = False
        self.waiting = True
        self.clear_inflight()
