"""Applies log entries to a full backup, in a temporary database."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import chain
from pathlib import Path

from vard_http.backup.continuous.segment import Record
from vard_http.backup.recovery.target import Target
from vard_http.backup.target_directory import scratch_directory
from vard_http.raft import NORMAL
from vard_http.statemachine import (
    REQUEST_NUMBER_BYTES,
    ApplierCommand,
    ServerMachine,
    backup_progress,
    replay,
)
from vard_http.statemachine.appliers import encode_chunk
from vard_http.statemachine.key_history import AuthoredCommand, HistoryApplier
from vard_http.statemachine.mvcc.lease.checkpoints import KIND_CHECKPOINTS
from vard_http.statemachine.mvcc.log import commands
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.statemachine.mvcc.log.batches import KIND_BATCH, decode_batch
from vard_http.statemachine.mvcc.log.sliced_txn import KIND_TXN
from vard_http.statemachine.mvcc.standby.commands import (
    KIND_STANDBY,
    Append,
    decode_standby_command,
)
from vard_http.storage import Identity, Storage, open_storage


class _ObservedApplier(V3Applier):
    """Reports each revision, also in the middle of an entry that makes several."""

    def __init__(self, storage: Storage, on_revision: Callable[[], None]) -> None:
        super().__init__(storage.revisions, storage.history)
        self._on_revision = on_revision

    def _publish(self) -> None:
        super()._publish()
        self._on_revision()


class Replay:
    """Moves a state forward until the next write would take it beyond the target.

    Only applying an entry shows whether it makes a revision. So the v3 store is frozen whenever it
    is at the target revision, and the last such snapshot is the result.
    """

    def __init__(self, storage: Storage, target: Target) -> None:
        self.v3 = _ObservedApplier(storage, self._freeze_at_target)
        self.machine = ServerMachine((self.v3, HistoryApplier(storage.history)))
        self.index = 0
        self.term = 0
        self.is_finished = False
        self._storage = storage
        self._target = target
        self._frozen: Iterator[bytes] | None = None

    @property
    def revision(self) -> int:
        if self._target.revision is not None and self._frozen is not None:
            return self._target.revision
        return self.v3.store.revisions.revision

    def load(self, chunks: Iterable[bytes], index: int, term: int) -> None:
        self.machine.restore(chunks)
        self.index = index
        self.term = term
        self._freeze_at_target()

    def apply(self, records: Iterable[Record], history_excluded: Sequence[bytes]) -> None:
        """Applies the records that follow `index`, and sets `is_finished` at the target."""
        history = self._storage.history
        history.set_excluded(history_excluded)
        target = self._target
        store = self.v3.store
        for record in records:
            if record.index <= self.index:
                continue
            if target.time_ns is not None and self._time_of(record) > target.time_ns:
                self.is_finished = True
                return
            self.index = record.index
            self.term = record.term
            last_purge = history.purges[-1:]
            replay(self.machine, record.entry)
            self._storage.revisions.flush_excess()
            if target.revision is not None and store.revisions.revision > target.revision:
                self.is_finished = True
                return
            # A purge is not a command of the v3 store, but changes what its snapshot holds.
            if store.applied == record.index or history.purges[-1:] != last_purge:
                self._freeze_at_target()
        self._drop_compacted_rows()

    def applier_chunks(self) -> Iterator[bytes]:
        """Returns the resulting state apart from the v2 store. Call it once."""
        while not self._storage.request_history_flush():
            self._storage.write_slice()
        sections = []
        # A member expects the persistent sections at the end of a snapshot.
        for applier in sorted(self.machine.appliers, key=lambda each: each.is_persistent):
            frozen = self._frozen if applier is self.v3 else None
            sections.append(_section(next(iter(applier.kinds)), frozen or applier.freeze()))
        return chain.from_iterable(sections)

    def _freeze_at_target(self) -> None:
        store = self.v3.store
        if store.revisions.revision == self._target.revision:
            # In the middle of its first entry, a store would still count as empty.
            store.applied = max(store.applied, self.index)
            self._frozen = self.v3.freeze()

    def _drop_compacted_rows(self) -> None:
        """Keeps the index and the file from growing with the length of the log."""
        while self.v3.sweep() or self._storage.has_cleanup:
            if self._storage.has_cleanup:
                self._storage.clean_up()
            if self._storage.checkpoint_due:
                self._storage.checkpoint()

    def _time_of(self, record: Record) -> int:
        """Returns when a write was made, as the key history shows it, or 0 for other entries.

        `seen_ns` is late after a restart, but bounds the error of a proposer whose clock is ahead.
        """
        if record.kind != NORMAL:
            return 0
        command = self.machine.decode(record.data[REQUEST_NUMBER_BYTES:])
        if isinstance(command, AuthoredCommand):
            proposed_ns = command.command.now
        elif not isinstance(command, ApplierCommand):
            proposed_ns = command.now
        elif command.kind in (KIND_BATCH, KIND_TXN):
            proposed_ns = decode_batch(command.body).at
        elif command.kind in (commands.KIND_V3, commands.KIND_ACCESS, commands.KIND_BOUNDED):
            proposed_ns = commands.proposal_time(command.body, command.kind)
        elif command.kind == KIND_STANDBY:
            copied = decode_standby_command(command.body)
            proposed_ns = copied.at_ns if isinstance(copied, Append) else record.seen_ns
        elif command.kind in (KIND_CHECKPOINTS, backup_progress.KIND):
            proposed_ns = 0
        else:
            proposed_ns = record.seen_ns
        return min(proposed_ns, record.seen_ns)


def _section(kind: str, chunks: Iterable[bytes]) -> Iterator[bytes]:
    return (encode_chunk(kind, chunk) for chunk in chunks)


@contextmanager
def temporary_replay(data_dir: Path | None, target: Target) -> Iterator[Replay]:
    """Yields an empty state on the disk of `data_dir`, or in the system's temporary directory."""
    with (
        scratch_directory(data_dir) as directory,
        closing(open_storage(Path(directory), Identity(1, 1, "restore"))) as storage,
    ):
        # The full backup already lacks what its member had excluded.
        storage.history.set_excluded(())
        yield Replay(storage, target)
