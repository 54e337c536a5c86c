"""Applies log entries to a full backup, in a temporary database."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import chain
from pathlib import Path

from vard_http._backup.continuous.segment import Record
from vard_http._backup.recovery.target import Target
from vard_http._backup.recovery.write_times import write_time
from vard_http._backup.target_directory import scratch_parent
from vard_http._statemachine import (
    ServerMachine,
    replay,
)
from vard_http._statemachine.appliers import encode_chunk
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2_history import KeyHistoryApplier
from vard_http._storage import Identity, Storage, open_storage
from vard_http._util.files import scratch_directory


class _ObservedApplier(V3Applier):
    """Reports each revision, also in the middle of an entry that makes several."""

    def __init__(self, storage: Storage, on_revision: Callable[[], None]) -> None:
        super().__init__(storage.revisions, storage.history)
        self._on_revision = on_revision

    def _take_changes(self) -> Sequence[Row]:
        changes = super()._take_changes()
        self._on_revision()
        return changes


class Replay:
    """Moves a state forward until the next write would take it beyond the target.

    Only applying an entry shows whether it makes a revision. So the v3 store is frozen whenever it
    is at the target revision, and the last such snapshot is the result.
    """

    def __init__(self, storage: Storage, target: Target) -> None:
        self.v3 = _ObservedApplier(storage, self._freeze_at_target)
        self.machine = ServerMachine((self.v3, KeyHistoryApplier(storage.history)))
        self.history = storage.history
        self.index = 0
        self.term = 0
        self.is_finished = False
        self.target_record: Record | None = None
        """The entry that has made the target revision."""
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
        history = self.history
        history.set_excluded(history_excluded)
        target = self._target
        store = self.v3.store
        for record in records:
            if record.index <= self.index:
                continue
            if self._is_beyond_target(record):
                self.is_finished = True
                return
            self.index = record.index
            self.term = record.term
            last_purge = history.purges[-1:]
            if target.revision is not None and store.revisions.revision < target.revision:
                self.target_record = record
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

    def _is_beyond_target(self, record: Record) -> bool:
        target = self._target
        if target.last_index is not None:
            return record.index > target.last_index
        if target.time_ns is None:
            return False
        write = write_time(self.machine, record)
        return write is not None and write.time_ns > target.time_ns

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


def _section(kind: str, chunks: Iterable[bytes]) -> Iterator[bytes]:
    return (encode_chunk(kind, chunk) for chunk in chunks)


@contextmanager
def temporary_replay(data_dir: Path | None, target: Target) -> Iterator[Replay]:
    """Yields an empty state on the disk of `data_dir`, or in the system's temporary directory."""
    with (
        scratch_directory(scratch_parent(data_dir)) as directory,
        closing(open_storage(directory, Identity(1, 1, "restore"))) as storage,
    ):
        # The full backup already lacks what its member had excluded.
        storage.history.set_excluded(())
        yield Replay(storage, target)
