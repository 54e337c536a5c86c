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

PATIENCE_SECONDS: Final = 60.0

KEPT_BYTES: Final = 16 << 20
"""Of chunks that left; more than may be on their way (`raft.Settings.max_inflight_bytes`)."""


class _Transfer(msgspec.Struct):
    """To one follower: `end` is the number of the first chunk that it was never sent.

    `made` are the chunks of the machine from `next` on, `left` those that left last.
    """

    number: int
    index: int
    moved: float
    end: int = 0
    made: Iterator[bytes] = iter(())
    next: bytes | None = None
    left: deque[bytes] = msgspec.field(default_factory=deque)
    left_bytes: int = 0

    def go_on(self, chunk: bytes) -> None:
        """Have `next` leave."""
        self.left.append(chunk)
        self.left_bytes += len(chunk)
        while self.left_bytes > KEPT_BYTES and len(self.left) > 1:
            self.left_bytes -= len(self.left.popleft())
        self.next = next(self.made, None)


class Sending:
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
            transfer.end, transfer.moved = number + 1, now
        if number < stored:
            data = self._storage.snapshot_chunk(meta.index, number)
            assert data is not None
            return data, number == stored - 1 and self._is_whole(data)
        if is_new:
            if number == stored:
                transfer.made = self._machine.freeze_kept()
                transfer.next = next(transfer.made, None)
            if transfer.next is None:
                return None
            transfer.go_on(transfer.next)
        back = transfer.end - number
        if back > len(transfer.left):
            return None
        return transfer.left[-back], back == 1 and transfer.next is None

    def transfer_number(self, to: int) -> int:
        """Return the number of the transfer from which `chunk` has just taken one for `to`."""
        return self._transfers[to].number

    def _is_whole(self, last: bytes) -> bool:
        """Whether nothing follows on the last stored chunk."""
        return self._machine.is_kept(last) or next(self._machine.freeze_kept(), None) is None

    def lacking(self, raft: Raft, index: int) -> int:
        """How many entries up to `index` the slowest recent receiver of a snapshot lacks."""
        taken = {to: one.index for to, one in self._transfers.items() if one.end > 1}
        known = raft.state.progress
        has = (max(taken[to], known[to].match_index) for to in taken.keys() & known)
        return index - min([index, *has])

    def look(self, now: float) -> None:
        """Let go of what nobody has taken a new chunk of for long."""
        for to, transfer in list(self._transfers.items()):
            if now - transfer.moved > PATIENCE_SECONDS:
                del self._transfers[to]
