"""Builds a follower's new state from the leader's snapshot, as each chunk is persisted.

The chunks of the state in memory are stored, and so become a snapshot like the member's own. The
v3 rows and the key history go to a staging area (_storage/staging.py). The last chunk switches to
all of this atomically, and the event loop then only exchanges a few references.
"""

from dataclasses import dataclass, field
from typing import Final

from vard_http._replica.clock import Clock
from vard_http._statemachine.protocol import Machine, Restoration
from vard_http._storage import Storage
from vard_http._storage.staging import StagedState
from vard_http._storage.storage import MIN_WRITTEN_CHUNK_BYTES
from vard_http._util.logger import Logger
from vard_http.raft import HardState, Raft, SnapshotMeta
from vard_http.raft.messages import Chunk

log = Logger("snapshot")

REPORT_INTERVAL_SECONDS: Final = 5.0


@dataclass(slots=True)
class _Incoming:
    meta: SnapshotMeta
    staged: StagedState
    restoration: Restoration
    started_at: float
    reported_at: float
    received_bytes: int = 0
    stored_chunks: int = 0
    unstored: list[bytes] = field(default_factory=list)
    """Small chunks wait here to share a sync. A transfer starts over after a crash anyway."""
    added: Chunk | None = None
    """The last chunk that the restoration has got, which a retry must not add again."""
    is_installed: bool = False


class SnapshotReceiver:
    """Stores the chunks of the leader's snapshot, and builds the new state from them.

    `persist` runs in the storage thread, and the other methods while that is idle.
    """

    def __init__(self, storage: Storage, machine: Machine, clock: Clock) -> None:
        self._storage = storage
        self._machine = machine
        self._clock = clock
        self._incoming: _Incoming | None = None

    def persist(self, chunk: Chunk, hard_state: HardState | None) -> None:
        """Stores a chunk, and installs the snapshot after the last one.

        After StorageFull, it may be called again with the same chunk.
        """
        incoming = self._incoming
        if not chunk.number and (incoming is None or chunk is not incoming.added):
            incoming = self._begin(chunk.meta)
        assert incoming is not None
        if incoming.is_installed:
            return
        if chunk is not incoming.added:
            self._add(incoming, chunk)
        self._store(incoming, chunk)
        self._storage.flush_staged(incoming.staged)
        if chunk.last:
            self._storage.install_snapshot(chunk.meta, hard_state, incoming.staged)
            incoming.is_installed = True

    def _begin(self, meta: SnapshotMeta) -> _Incoming:
        self._abandon()
        staged = self._storage.stage_state()
        now = self._clock.monotonic()
        self._incoming = _Incoming(meta, staged, self._machine.begin_restore(staged), now, now)
        log.info("receiving a snapshot", index=meta.index)
        return self._incoming

    def _add(self, incoming: _Incoming, chunk: Chunk) -> None:
        incoming.restoration.add(chunk.data)
        if not self._machine.is_persistent_chunk(chunk.data):
            incoming.unstored.append(chunk.data)
        if chunk.last:
            incoming.restoration.finish()
        incoming.received_bytes += len(chunk.data)
        incoming.added = chunk

    def _store(self, incoming: _Incoming, chunk: Chunk) -> None:
        unstored = incoming.unstored
        is_due = (
            not chunk.number or chunk.last or sum(map(len, unstored)) >= MIN_WRITTEN_CHUNK_BYTES
        )
        if unstored and is_due:
            self._storage.receive_chunk(chunk.meta, incoming.stored_chunks, *unstored)
            incoming.stored_chunks += len(unstored)
            unstored.clear()

    def adopt(self) -> None:
        """Switches the state machine to the snapshot whose last chunk has been persisted."""
        incoming = self._incoming
        assert incoming is not None
        self._incoming = None
        self._storage.switch_readers()
        incoming.restoration.adopt()
        self._report("snapshot installed", incoming)

    def tick(self, raft: Raft, now: float) -> None:
        """Logs the progress, and abandons a snapshot of which the core will accept no more."""
        incoming = self._incoming
        if incoming is None:
            return
        state = raft.state
        receiving = state.receiving
        is_expected = receiving is not None and receiving.term == state.current_term
        if state.chunk is None and not (is_expected and incoming.meta.index > state.commit_index):
            self._abandon()
        elif now - incoming.reported_at >= REPORT_INTERVAL_SECONDS:
            incoming.reported_at = now
            self._report("receiving a snapshot", incoming)

    def _abandon(self) -> None:
        incoming = self._incoming
        if incoming is not None:
            self._incoming = None
            incoming.restoration.abandon()
            incoming.staged.discard()
            self._storage.discard_received(incoming.meta.index)
            self._report("snapshot abandoned", incoming)

    def _report(self, event: str, incoming: _Incoming) -> None:
        seconds = round(self._clock.monotonic() - incoming.started_at, 1)
        log.info(event, index=incoming.meta.index, bytes=incoming.received_bytes, seconds=seconds)
