"""Snapshots on their way to followers.

A member's own snapshot has all but what the machine keeps on disk by itself: the rows of the v3
API. For a follower these are read as its chunks leave, all as they are when the first of them does.
That is later than the snapshot: such a state passes over the entries that it has already. A
transfer that starts over reads the rows of a later moment, so it has another number, by which the
follower keeps the chunks of the two apart.

| a chunk's number | comes from |
| --- | --- |
| below that of the stored chunks | the storage |
| one that left lately | memory: the follower may ask for it again |
| the next one | the machine |
| any other | nowhere: the follower gets the newest snapshot from its first chunk on |

While it is read nothing may be dropped from that state. So a follower that takes no new chunk for
PATIENCE_SECONDS loses its place.
"""

from collections import deque
from collections.abc import Iterator
from itertools import count
from typing import Final

import msgspec

from vard_http.raft import Raft, SnapshotMeta
from vard_http.statemachine import Machine
from vard_http.storage import Storage

TRANSFER_IDLE_TIMEOUT_SECONDS: Final = 60.0

RESEND_BUFFER_BYTES: Final = 16 << 20
"""Of chunks that left; more than may be on their way (`raft.Settings.max_inflight_bytes`)."""


class _Transfer(msgspec.Struct):
    """To one follower: `end` is the number of the first chunk that it was never sent.

    `made` are the chunks of the machine from `next` on, `left` those that left last.
    """

    number: int
    index: int
    progressed_at: float
    end: int = 0
    remaining: Iterator[bytes] = iter(())
    next: bytes | None = None
    recent: deque[bytes] = msgspec.field(default_factory=deque)
    recent_bytes: int = 0

    def advance(self, chunk: bytes) -> None:
        """Have `next` leave."""
        self.recent.append(chunk)
        self.recent_bytes += len(chunk)
        while self.recent_bytes > RESEND_BUFFER_BYTES and len(self.recent) > 1:
            self.recent_bytes -= len(self.recent.popleft())
        self.next = next(self.remaining, None)


class SnapshotSender:
    """What followers get of snapshots."""

    def __init__(self, storage: Storage, machine: Machine) -> None:
        self._storage = storage
        self._machine = machine
        self._transfers: dict[int, _Transfer] = {}
        self._numbers = count(1)

    def chunk(
        self, to: int, meta: SnapshotMeta, number: int, now: float
    ) -> tuple[bytes, bool] | None:
        """A chunk, and whether it is the last; None if the follower has to begin anew."""
        if not number:
            self._transfers[to] = _Transfer(next(self._numbers), meta.index, now)
        transfer = self._transfers.get(to)
        stored = self._storage.snapshot_chunk_count(meta.index)
        if transfer is None or transfer.index != meta.index or stored is None:
            return None
        if number > transfer.end:
            return None
        if is_new := number == transfer.end:
            transfer.end, transfer.progressed_at = number + 1, now
        if number < stored:
            data = self._storage.snapshot_chunk(meta.index, number)
            assert data is not None
            return data, number == stored - 1 and self._ends_snapshot(data)
        if is_new:
            if number == stored:
                transfer.remaining = self._machine.freeze_persistent()
                transfer.next = next(transfer.remaining, None)
            if transfer.next is None:
                return None
            transfer.advance(transfer.next)
        back = transfer.end - number
        if back > len(transfer.recent):
            return None
        return transfer.recent[-back], back == 1 and transfer.next is None

    def transfer_number(self, to: int) -> int:
        """Return the number of the transfer from which `chunk` has just taken one for `to`."""
        return self._transfers[to].number

    def _ends_snapshot(self, last: bytes) -> bool:
        """Whether nothing follows on the last stored chunk."""
        return (
            self._machine.is_persistent_chunk(last)
            or next(self._machine.freeze_persistent(), None) is None
        )

    def entries_needed(self, raft: Raft, index: int) -> int:
        """How many entries up to `index` the slowest recent receiver of a snapshot lacks."""
        taken = {to: one.index for to, one in self._transfers.items() if one.end > 1}
        known = raft.state.progress
        has = (max(taken[to], known[to].match_index) for to in taken.keys() & known)
        return index - min([index, *has])

    def expire_idle(self, now: float) -> None:
        """Let go of what nobody has taken a new chunk of for long."""
        for to, transfer in list(self._transfers.items()):
            if now - transfer.progressed_at > TRANSFER_IDLE_TIMEOUT_SECONDS:
                del self._transfers[to]
