"""What a leader knows of one other server (Raft.v `nextIndex`, `matchIndex`)."""

from collections import deque
from dataclasses import dataclass, field
from typing import Literal

import msgspec

from vard_http.raft.messages import SnapshotMeta

Mode = Literal["probe", "replicate", "snapshot"]

MAX_INFLIGHT_MESSAGES = 256


class InflightMessage(msgspec.Struct, frozen=True, gc=False):
    """An unanswered message: the last entry or the chunk in it, and the bytes of its data."""

    number: int
    size: int


@dataclass(slots=True, eq=False)
class Progress:
    """Replication towards one server.

    probe: the common point is unknown; one message at a time, and then wait.
    replicate: entries are sent optimistically, `next_index` runs ahead of `match_index`.
    snapshot: the entries that it needs are compacted; it gets chunks from `chunk` on. While it is
        `waiting` one at a time is sent: an answer to that says from which one on to go on.

    `inflight` is what it has not answered, `inflight_bytes` the data in it: no more is sent beyond
    MAX_INFLIGHT messages or a bound in bytes. `awaited` is the last entry that the server's own
    clients wait for, `quick` whether it was of the last quorum. Of a snapshot, `whole` says that
    the last chunk is on its way, `chunk_end` up to where the server may ask: for the chunk after
    those it was ever sent, or the last one.
    """

    next_index: int
    last_contact: int
    match_index: int = 0
    mode: Mode = "probe"
    waiting: bool = False
    inflight: deque[InflightMessage] = field(default_factory=deque)
    inflight_bytes: int = 0
    commit_sent: int = 0
    awaited_index: int = 0
    in_last_quorum: bool = True
    read_round: int = 0
    read_sent: int = 0
    snapshot: SnapshotMeta | None = None
    chunk: int = 0
    chunk_end: int = 0
    last_chunk_sent: bool = False
    sent_at: int = 0

    def is_paused(self, max_bytes: int) -> bool:
        """Whether entries or chunks must wait for an answer first."""
        if self.waiting:
            return self.mode == "probe" or bool(self.inflight)
        return len(self.inflight) >= MAX_INFLIGHT_MESSAGES or self.inflight_bytes >= max_bytes

    def record_sent(self, number: int, size: int) -> None:
        self.inflight.append(InflightMessage(number, size))
        self.inflight_bytes += size

    def release_inflight(self, number: int) -> None:
        """Whatever it was sent up to `number` has arrived."""
        while self.inflight and self.inflight[0].number <= number:
            self.inflight_bytes -= self.inflight.popleft().size

    def clear_inflight(self) -> None:
        self.inflight.clear()
        self.inflight_bytes = 0

    def record_match(self, index: int) -> None:
        """It has everything up to `index`."""
        self.match_index = max(self.match_index, index)
        self.next_index = max(self.next_index, index + 1)
        if self.mode != "snapshot":
            self.release_inflight(index)

    def become_probe(self, next_index: int) -> None:
        self.mode = "probe"
        self.next_index = max(next_index, self.match_index + 1)
        self.waiting = False
        self.clear_inflight()
        self.snapshot = None

    def become_replicate(self) -> None:
        self.mode = "replicate"
        self.next_index = self.match_index + 1
        self.waiting = False
        self.clear_inflight()
        self.snapshot = None

    def become_snapshot(self, snapshot: SnapshotMeta) -> None:
        self.mode = "snapshot"
        self.snapshot = snapshot
        self.chunk_end = 0
        self.resume_snapshot_at(0)

    def resume_snapshot_at(self, chunk: int) -> None:
        """Nothing is known of what was sent from `chunk` on: send that one, and wait."""
        self.chunk = chunk
        self.last_chunk_sent = False
        self.waiting = True
        self.clear_inflight()
