"""Supplies the chunks of the snapshots that a leader sends to followers.

A stored snapshot omits the state that is already persistent, mainly the v3 rows. For a follower,
that state is streamed after the stored chunks, as of the moment when its first chunk is sent. It is
therefore newer than the snapshot's index, and it skips the entries that it already covers. A
restarted transfer reads a still newer state. So each transfer has its own number, which the
follower uses to keep their chunks apart.

| requested chunk | source |
| --- | --- |
| one of the stored chunks | the storage |
| one that was sent recently | a buffer in memory, since the follower may request it again |
| the next one | the state machine |
| any other | none: the follower restarts with the first chunk of the newest snapshot |

Rows cannot be deleted while a transfer reads them. So a transfer is dropped if the follower
receives nothing for TRANSFER_IDLE_TIMEOUT_SECONDS.

The follower then needs the log from the snapshot on, however much has been written meanwhile. The
leader retains that log on disk for as long as the follower makes progress; see `entries_needed`.

A row is the stored form of one change of one v3 key (_statemachine/mvcc/keys/rows.py).
"""

from collections import deque
from collections.abc import Collection, Iterator
from itertools import count
from typing import Final, NamedTuple

import msgspec

from vard_http._config.identity import format_id
from vard_http._statemachine import Machine
from vard_http._statemachine.machine import ServerMachine
from vard_http._storage import Storage
from vard_http._util.logger import Logger
from vard_http.raft import Raft, SnapshotMeta

log = Logger("snapshot")

TRANSFER_IDLE_TIMEOUT_SECONDS: Final = 60.0

_MAX_CLIENT_LAG_SECONDS: Final = 7.0
"""The default request timeout. No log is retained for the clients of a follower that lags more."""

SLOWEST_INSTALL_BYTES_PER_SECOND: Final = 4 << 20
"""A follower is silent while it installs a snapshot, so the timeout grows with the size."""

RESEND_BUFFER_BYTES: Final = 16 << 20
"""This many sent bytes stay in memory. It must exceed `raft.Settings.max_inflight_bytes`."""


class TransferProgress(NamedTuple):
    """Says how much of a snapshot has been sent.

    `expected_bytes` is an estimate, but never less than `sent_bytes`.
    """

    sent_bytes: int
    expected_bytes: int


class _Transfer(msgspec.Struct):
    """Tracks the sending of the snapshot at `index` to one follower."""

    number: int
    index: int
    progressed_at: float
    expected_bytes: int
    buffer_bytes: int
    end: int = 0
    """The number of the first chunk that has never been sent."""
    remaining: Iterator[bytes] = iter(())
    """Yields the state machine's chunks that follow `next`."""
    next: bytes | None = None
    """This chunk is read ahead, to find out whether the one before it is the last."""
    recent: deque[bytes] = msgspec.field(default_factory=deque)
    """The most recently sent chunks of the state machine, oldest first."""
    recent_bytes: int = 0
    total_bytes: int = 0
    acknowledged_chunks: int = 0
    match_index: int = 0
    """The follower had acknowledged this entry at the last check."""

    def advance(self, chunk: bytes) -> None:
        """Moves `chunk` into the resend buffer, and reads the following chunk ahead."""
        self.recent.append(chunk)
        self.recent_bytes += len(chunk)
        self.total_bytes += len(chunk)
        while self.recent_bytes > self.buffer_bytes and len(self.recent) > 1:
            self.recent_bytes -= len(self.recent.popleft())
        self.next = next(self.remaining, None)


class SnapshotSender:
    """Tracks one snapshot transfer per follower."""

    def __init__(self, storage: Storage, machine: Machine, buffer_divisor: int = 1) -> None:
        """`buffer_divisor` shrinks the resend buffers as it does the bytes in flight."""
        self._buffer_divisor = buffer_divisor
        self._storage = storage
        self._machine = machine
        self._transfers: dict[int, _Transfer] = {}
        self._numbers = count(1)
        self._commits: deque[tuple[float, int]] = deque()
        """The time and the commit index at each recent call of `expire_idle`."""
        self._overdue_index = 0
        """This entry was committed at least _MAX_CLIENT_LAG_SECONDS ago."""

    def chunk(
        self, to: int, meta: SnapshotMeta, number: int, now: float, room_bytes: int | None = None
    ) -> tuple[bytes, bool] | None:
        """Returns chunk `number` for the follower `to`, and whether it is the last one.

        Returns None if the chunk is unavailable and the transfer has to restart. `room_bytes` is
        what the follower has reported with the first chunk, which is sent alone.
        """
        # Chunk 0 starts a new transfer.
        if not number:
            expected = self._machine.transfer_bytes
            buffer = RESEND_BUFFER_BYTES // self._buffer_divisor
            self._transfers[to] = _Transfer(next(self._numbers), meta.index, now, expected, buffer)
        transfer = self._transfers.get(to)
        stored_count = self._storage.snapshot_chunk_count(meta.index)
        if transfer is None or transfer.index != meta.index or stored_count is None:
            return None
        if number > transfer.end:
            return None
        is_new = number == transfer.end
        if is_new:
            transfer.end = number + 1
            transfer.progressed_at = now
        if number < stored_count:
            data = self._storage.snapshot_chunk(meta.index, number)
            assert data is not None
            transfer.total_bytes += len(data)
            return data, number == stored_count - 1 and self._ends_snapshot(data)
        if is_new:
            if number == stored_count:
                # The stored chunks have been sent, and the persistent state follows.
                transfer.remaining = self._freeze_persistent(to, room_bytes)
                transfer.next = next(transfer.remaining, None)
            if transfer.next is None:
                return None
            transfer.advance(transfer.next)
        # The distance is 1 for the newest chunk in the resend buffer.
        distance = transfer.end - number
        if distance > len(transfer.recent):
            return None
        return transfer.recent[-distance], distance == 1 and transfer.next is None

    def _freeze_persistent(self, to: int, room_bytes: int | None) -> Iterator[bytes]:
        """Returns the persistent state, without v3's key history if the follower has no room."""
        machine = self._machine
        if not isinstance(machine, ServerMachine):
            return machine.freeze_persistent()
        history_bytes = machine.v3_history_bytes
        # The history counts twice, as a margin for partly filled pages and for later writes.
        needed = machine.transfer_bytes + history_bytes
        has_room = not history_bytes or room_bytes is None or needed <= room_bytes
        if not has_room:
            log.warning(
                "sending a snapshot without the v3 key history: the member's disk is too small",
                to=format_id(to),
                free=room_bytes,
            )
        return machine.freeze_persistent(with_v3_history=has_room, as_stored=True)

    def transfer_number(self, to: int) -> int:
        """Returns the number of the transfer from which `chunk` has just served follower `to`."""
        return self._transfers[to].number

    def progress(self, raft: Raft) -> dict[int, TransferProgress]:
        """Returns the unfinished transfers by follower, once that has acknowledged a chunk."""
        return {
            to: TransferProgress(each.total_bytes, max(each.total_bytes, each.expected_bytes))
            for to, each in self._transfers.items()
            if (follower := raft.state.progress.get(to)) and follower.snapshot and follower.chunk
        }

    def _ends_snapshot(self, last: bytes) -> bool:
        """Returns whether no persistent state has to follow the `last` stored chunk."""
        return (
            self._machine.is_persistent_chunk(last)
            or next(self._machine.freeze_persistent(), None) is None
        )

    def entries_needed(self, raft: Raft, index: int, disconnected: Collection[int] = ()) -> int:
        """Returns how many entries up to `index` the slowest recent snapshot receiver needs.

        A follower whose clients wait for entries counts too: a snapshot would fail their writes.
        But a snapshot takes less of its memory, which this member assumes to be like its own.
        No client waits for entries on a follower that has stopped, and is therefore `disconnected`.
        """
        progress = raft.state.progress
        reached = [
            max(transfer.index, progress[to].match_index)
            for to, transfer in self._transfers.items()
            if to in progress
        ]
        if raft.state.settings.catch_up_factor > 1:
            reached += [
                follower.match_index
                for member, follower in progress.items()
                if member not in disconnected
                and self._overdue_index <= follower.match_index < follower.awaited_index
            ]
        lowest = min(reached, default=index)
        # The next message also names the term of the last entry that the follower has.
        return index - lowest + 1 if lowest < index else 0

    def expire_idle(self, raft: Raft, now: float, receiving: Collection[int] = ()) -> None:
        """Drops the transfers whose followers have stopped making progress or have caught up.

        `receiving` has the followers to which bytes are flowing, if only those of one message.
        """
        state = raft.state
        self._commits.append((now, state.commit_index))
        while self._commits[0][0] <= now - _MAX_CLIENT_LAG_SECONDS:
            _, self._overdue_index = self._commits.popleft()
        for to, transfer in list(self._transfers.items()):
            progress = state.progress.get(to)
            timeout = TRANSFER_IDLE_TIMEOUT_SECONDS
            if to in receiving and progress and progress.match_index < state.snapshot.index:
                transfer.progressed_at = now
            if progress is not None and progress.snapshot is not None:
                if transfer.acknowledged_chunks < progress.chunk:
                    transfer.acknowledged_chunks = progress.chunk
                    transfer.progressed_at = now
                if transfer.next is None:
                    timeout += transfer.total_bytes / SLOWEST_INSTALL_BYTES_PER_SECOND
            elif progress is not None and transfer.match_index < progress.match_index:
                transfer.match_index = progress.match_index
                if progress.match_index < state.snapshot.index:
                    transfer.progressed_at = now
            if now - transfer.progressed_at > timeout:
                del self._transfers[to]
