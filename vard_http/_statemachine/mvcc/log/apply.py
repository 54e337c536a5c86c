"""Connects the v3 store to the replicated state machine (_statemachine/appliers.py).

V3Applier applies committed v3 commands, publishes their events to watchers, and writes and restores
the v3 section of a Raft snapshot.

The store persists its own rows, so after a restart it may be ahead of the member's latest snapshot.
It then skips the entries that it has already applied. Its snapshot section is needed only by
members that start from another member's snapshot. snapshot.py has its format.

A row is the stored form of one change of one v3 key (rows.py).
"""

import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, takewhile
from typing import Final

from vard_http._protobuf.messages import AlarmType, CompactionResponse
from vard_http._statemachine.key_history import HistoryRules, KeyHistory
from vard_http._statemachine.mvcc.auth.auth_store import LoginListener
from vard_http._statemachine.mvcc.builder import free_in_slices
from vard_http._statemachine.mvcc.errors import TIMED_OUT
from vard_http._statemachine.mvcc.keys.past import is_hidden, last_time
from vard_http._statemachine.mvcc.keys.revisions import (
    FIRST_REVISION,
    WriteInProgress,
)
from vard_http._statemachine.mvcc.keys.rows import Row, Rows, RowSummary
from vard_http._statemachine.mvcc.keys.sweeping import NO_HISTORY, sweep_rows
from vard_http._statemachine.mvcc.lease.checkpoints import (
    KIND_CHECKPOINTS,
    decode_checkpoints,
)
from vard_http._statemachine.mvcc.log.batches import (
    KIND_BATCH,
    Batch,
    apply_batch,
    check_batch,
    decode_batch,
)
from vard_http._statemachine.mvcc.log.commands import (
    KIND_ACCESS,
    KIND_BOUNDED,
    KIND_V3,
    apply_command,
    check_command,
)
from vard_http._statemachine.mvcc.log.old_batches import (
    KIND_PUTS,
    KIND_SWAPS,
    decode_old_batch,
)
from vard_http._statemachine.mvcc.log.sliced_txn import (
    KIND_TXN,
    apply_sliced_txn,
    check_sliced_txn,
)
from vard_http._statemachine.mvcc.slice_budget import Sliced
from vard_http._statemachine.mvcc.snapshot import (
    encode_metadata,
    encode_rows,
    encode_stored_rows,
    load_section,
    snapshot_applied_index,
)
from vard_http._statemachine.mvcc.standby.apply import apply_standby_command
from vard_http._statemachine.mvcc.standby.commands import (
    KIND_STANDBY,
    KIND_STANDBY_STATE,
    Append,
    Compact,
    decode_standby_command,
)
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.mvcc.watch.delivery import RESPONSES_PER_SLICE
from vard_http._statemachine.mvcc.watch.watch_hub import WatchHub
from vard_http._util.sizes import LARGE_MESSAGES

KIND_BUMP: Final = "bump 0.14.0"
"""It belongs to _statemachine/bump.py, which passes on the revision as decimal digits."""

SNAPSHOT_CHUNK_BYTES: Final = 256 << 10

SWEEP_SLICE_ROWS: Final = 1000
"""One slice of a compaction examines at most this many rows."""

MAX_PENDING_DROPS: Final = 4096
"""No further rows are dropped while the storage has this many left to delete."""


class V3Applier:
    """Implements the state machine's Applier protocol for the v3 store.

    Nothing in the store expires by itself: the leader proposes the revocation of expired leases.
    """

    is_persistent = True
    kinds = (
        KIND_V3,
        KIND_ACCESS,
        KIND_PUTS,
        KIND_SWAPS,
        KIND_BOUNDED,
        KIND_BATCH,
        KIND_CHECKPOINTS,
        KIND_TXN,
        KIND_STANDBY,
        KIND_STANDBY_STATE,
    )

    def __init__(self, rows: Rows, history: KeyHistory | None = None) -> None:
        """Loads the store from `rows`.

        Without a `history`, compacted rows are dropped as soon as possible.
        """
        self._history = history
        self.store = MvccStore(rows)
        self.hub = WatchHub(self.store.revisions)
        self._on_work: Callable[[], None] = lambda: None
        self._on_login: LoginListener | None = None
        self.account_observers: list[Callable[[], None]] = []
        """These are called after each change of accounts, also by a snapshot."""
        self.store.auth.on_change = partial(_call_each, self.account_observers)
        self._unfinished: Sliced[object] | None = None
        """This has the remaining slices of a half-applied KIND_TXN or KIND_STANDBY command."""
        self._supports: Callable[[str], bool] = lambda _: True
        self._sweep_holds = 0
        """Counts the snapshots and hashes in progress, during which no row may be dropped."""
        self.staged: MvccStore | None = None
        """The store that is being built to replace `store`, if any."""
        self.fits_beside: Callable[[MvccStore], bool] = lambda _: True
        """Returns whether the memory suffices for `store` and such a second one."""
        self._replaced: list[MvccStore] = []
        """A snapshot or a hash in progress may still read these."""
        self._freeing: deque[Iterator[bool]] = deque()

    def register_support_check(self, supports: Callable[[str], bool]) -> None:
        """Sets the function that returns whether all members support a kind of command.

        It is called by the machine that owns this applier, which knows the members' versions.
        """
        self._supports = supports

    # The v3 services are created after this applier, so they register their listeners instead of
    # passing them to the constructor. The listeners also run while the log is replayed at startup.

    def set_work_listener(self, listener: Callable[[], None]) -> None:
        """Registers the callback that runs when `sweep` or `catch_up` has work to do."""
        self._on_work = listener

    def set_login_listener(self, listener: LoginListener) -> None:
        """Registers the callback that receives every applied login, also after a `restore`."""
        self._on_login = listener
        self.store.auth.set_login_listener(listener)

    @property
    def size(self) -> int:
        return self.store.size + self.store.revisions.obsolete.retained_bytes

    @property
    def index_chunks(self) -> int:
        """Returns the size of the key index, including that of a staged store."""
        return sum(store.revisions.chunks for store in (self.store, self.staged) if store)

    @property
    def history_rules(self) -> HistoryRules:
        return NO_HISTORY if self._history is None else self._history.rules

    def check(self, kind: str, body: bytes) -> None:
        """Raises ValueError if the command could not be applied."""
        if kind == KIND_BATCH:
            check_batch(decode_batch(body))
        elif kind in (KIND_PUTS, KIND_SWAPS):
            check_batch(decode_old_batch(body, kind))
        elif kind == KIND_CHECKPOINTS:
            decode_checkpoints(body)
        elif kind == KIND_TXN:
            check_sliced_txn(body)
        elif kind in (KIND_STANDBY, KIND_STANDBY_STATE):
            decode_standby_command(body)
        else:
            check_command(body, kind)

    def apply(
        self,
        index: int,
        kind: str,
        body: bytes | memoryview,
        *,
        batch: Batch | None = None,
        responds: bool = True,
    ) -> object:
        """Applies a command, notifies the watchers, and returns the outcome for the client.

        The outcome of a batch is a list with an item for each write. Its proposer passes the
        `batch` that `body` encodes. Any other member can save the responses with `responds=False`.

        Returns None if only a slice is done. The caller must then apply the same entry again.
        """
        store = self.store
        if index <= store.applied:
            # The stored rows already include this entry, for example because they came with the
            # leader's snapshot. Its outcome is not known here.
            return TIMED_OUT.error()
        self.hub.spare_responses = RESPONSES_PER_SLICE
        outcome: object
        if kind == KIND_BATCH:
            outcome = self._apply_batch(batch or decode_batch(body), responds)
        else:
            outcome = self._apply_other(kind, bytes(body))
        if outcome is None:
            return None
        store.applied = index
        store.persist_state()
        if store.changes:
            self._publish()
        elif type(outcome) is CompactionResponse:
            self._on_work()
        return outcome

    def _apply_batch(self, batch: Batch, responds: bool) -> object:
        """Applies all writes of a batch, and then sends the events of each."""
        writes: list[Sequence[Row]] = []

        def collect_changes() -> None:
            writes.append(self._take_changes())

        outcomes = apply_batch(self.store, batch, collect_changes, responds=responds)
        if writes and self.hub.is_watched:
            for changes in writes:
                if self.hub.publish(changes):
                    self._on_work()
        return outcomes

    def _apply_other(self, kind: str, body: bytes) -> object:
        store = self.store
        if kind in (KIND_PUTS, KIND_SWAPS):
            return apply_batch(store, decode_old_batch(body, kind), self._publish, bounded=False)
        if kind == KIND_CHECKPOINTS:
            return store.checkpoint(decode_checkpoints(body))
        if kind == KIND_TXN:
            return self._apply_slice(self._unfinished or apply_sliced_txn(store, body))
        if kind in (KIND_STANDBY, KIND_STANDBY_STATE):
            return self._apply_slice(self._unfinished or self._apply_standby(body))
        if kind == KIND_BUMP:
            return self._bump(int(body))
        return apply_command(store, body, kind, self.hub.flush_postponed)

    def _bump(self, revision: int) -> bool:
        """Raises the revision, unless that is bound to a source's or frozen by a fence."""
        store = self.store
        before = store.revisions.revision
        if revision <= before or store.is_standby or store.alarms.has(AlarmType.CORRUPT):
            return False
        self.hub.flush_postponed()
        store.skip_to(revision)
        self.hub.postpone_all(before + 1)
        self._on_work()
        return True

    def _apply_standby(self, body: bytes) -> Sliced[object]:
        command = decode_standby_command(body)
        revisions = self.store.revisions
        before = revisions.revision
        if isinstance(command, Compact):
            self.hub.flush_postponed()
        outcome = yield from apply_standby_command(self.store, command, self._publish)
        if not isinstance(command, Append):
            if revisions.revision > before:
                self.hub.postpone_all(before + 1)
            self._on_work()
        return outcome

    def _apply_slice(self, slices: Sliced[object]) -> object:
        self._unfinished = slices
        try:
            return next(self._unfinished)
        except StopIteration as end:
            self._unfinished = None
            return end.value

    def _take_changes(self) -> Sequence[Row]:
        """Returns the rows of the last write, while the store is still at their revision.

        Every revision must pass through here: a restore overrides it to stop within an entry.
        """
        changes = self.store.changes
        self.store.changes = ()
        return changes

    def _publish(self) -> None:
        """Sends the rows of the last write to the watchers."""
        changes = self._take_changes()
        if self.hub.is_watched and self.hub.publish(changes):
            self._on_work()

    def sweep(self, now: int = 0, max_rows: int = SWEEP_SLICE_ROWS) -> bool:
        """Does a slice of the work that follows a compaction, and returns whether more remains.

        It changes what the storage will write, so it must not run during a write. The key history
        ages by `now`, in nanoseconds since 1970.
        """
        if self._free_slice():
            return True
        revisions = self.store.revisions
        limit = min(max_rows, SWEEP_SLICE_ROWS)
        is_ahead = revisions.rows.pending_drops >= MAX_PENDING_DROPS
        if self._sweep_holds or revisions.is_writing or is_ahead:
            return revisions.release_compacted(limit)
        more = sweep_rows(revisions, limit, self.history_rules, now)
        if revisions.rows.pending_drops:
            self.store.persist_history()
        if self._history is not None and not more:
            self._history.share_limits(revisions.obsolete.unprotected_bytes, now)
        return more

    @property
    def has_changes(self) -> bool:
        """Returns whether either API has stored a change."""
        has_v2_changes = self._history is not None and self._history.size > 0
        return has_v2_changes or self.store.revisions.revision > FIRST_REVISION

    def last_change_time(self, until: int) -> int:
        """Returns the time of either API's last change up to `until` in nanoseconds, or 0."""
        v2_time = 0 if self._history is None else self._history.last_time(until)
        return max(last_time(self.store.revisions, until), v2_time)

    def _free_slice(self) -> bool:
        """Frees a slice of the stores that are out of use, and returns whether there are any."""
        if self._replaced and not self._sweep_holds:
            store = self._replaced.pop()
            store.revisions.rows.discard()
            self._freeing.append(free_in_slices(store))
        elif not self._freeing:
            return False
        elif not next(self._freeing[0], False):
            self._freeing.popleft()
        return True

    def has_swept(self, compacted: int) -> bool:
        """Returns whether all rows that a compaction, or a purge since, has freed are deleted."""
        revisions = self.store.revisions
        obsolete = revisions.obsolete
        if obsolete.retained_bytes and not obsolete.has_checked(self.history_rules):
            return False
        return revisions.swept_to >= compacted and not revisions.rows.pending_drops

    def catch_up(self) -> bool:
        """Sends a slice of events to unsynced watchers and returns whether more remain.

        Raises WriteInProgress.
        """
        if self.store.revisions.is_writing:
            raise WriteInProgress
        return self.hub.catch_up()

    def freeze(self, *, with_history: bool = True, as_stored: bool = False) -> Iterator[bytes]:
        """Returns the snapshot chunks of the current state. They may be consumed later.

        Only `snapshot.continue_section` can read rows that are sent `as_stored`.
        """
        if not self.store.applied:
            return iter(())
        metadata = encode_metadata(
            self.store.applied,
            self.store.metadata(with_history=with_history),
            may_split=self._supports(LARGE_MESSAGES),
        )
        _, _, next_number = self.store.revisions.state()
        # The empty prefix excludes the history of every key.
        rules = self.history_rules if with_history else HistoryRules(excluded=(b"",))
        chunks = self._chunks(next_number + self.store.revisions.staged, rules, as_stored)
        # Start the generator, so that sweeping pauses now and not when the first row is read.
        next(chunks)
        return chain(metadata, chunks)

    @contextlib.contextmanager
    def pause_sweeping(self) -> Iterator[MvccStore]:
        """Yields the store and prevents rows from being dropped until the context exits."""
        self._sweep_holds += 1
        try:
            yield self.store
        finally:
            self._sweep_holds -= 1

    def _chunks(self, end: int, rules: HistoryRules, as_stored: bool) -> Iterator[bytes]:
        """Yields an empty chunk for `freeze` to consume, then the rows numbered below `end`."""
        with self.pause_sweeping() as store:
            revisions = store.revisions
            compacted = revisions.compacted
            yield b""

            def is_sent(row: RowSummary) -> bool:
                # The sweep may not have reached a row that must not leave this member.
                return row.number < end and not is_hidden(revisions, row, compacted, rules)

            yield from (_stored_chunks if as_stored else _row_chunks)(revisions.rows, end, is_sent)

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the store with a snapshot section, unless the stored rows are as recent."""
        chunks = iter(chunks)
        first = next(chunks, None)
        if first is None or snapshot_applied_index(first) <= self.store.applied:
            return
        rows = self.store.revisions.rows
        load_section(first, chunks, rows)
        self._switch_to(MvccStore(rows))

    def adopt(self) -> None:
        """Puts the `staged` store into service, after the storage has committed its rows."""
        assert self.staged is not None
        self._replaced.append(self.store)
        self._switch_to(self.staged)
        self.staged = None

    def free_replaced(self) -> None:
        """Frees the stores that are out of use at once, unless they are still being read."""
        while self._free_slice():
            pass

    def abandon_staged(self) -> None:
        if self.staged is not None:
            self._freeing.append(free_in_slices(self.staged))
            self.staged = None

    def _switch_to(self, store: MvccStore) -> None:
        readers = self.store.revisions.readers
        readers.close_before(self.store.revisions.current + 1)
        store.counters = self.store.counters
        self._unfinished = None
        store.auth.on_change = self.store.auth.on_change
        self.store = store
        self.store.revisions.readers.configure_like(readers)
        if self._on_login is not None:
            self.store.auth.set_login_listener(self._on_login)
        self.hub.switch_store(self.store.revisions)
        store.auth.on_change()
        # The watchers are now unsynced and have to catch up.
        self._on_work()

    def digest(self) -> Iterator[str]:
        """Computes the store's fingerprint in slices; see MvccStore.digest."""
        with self.pause_sweeping() as store:
            yield from store.digest()


def _call_each(callbacks: Iterable[Callable[[], None]]) -> None:
    for callback in callbacks:
        callback()


def _row_chunks(rows: Rows, end: int, is_sent: Callable[[RowSummary], bool]) -> Iterator[bytes]:
    """Yields chunks of whole rows, which every version can read, up to the number `end`."""
    chunk: list[Row] = []
    size = 0
    for row in takewhile(lambda row: row.number < end, rows.read(0)):
        if is_sent(row):
            chunk.append(row)
        size += len(row.kv) + len(row.by)
        if size >= SNAPSHOT_CHUNK_BYTES:
            yield encode_rows(chunk)
            chunk = []
            size = 0
    yield encode_rows(chunk)


def _stored_chunks(rows: Rows, end: int, is_sent: Callable[[RowSummary], bool]) -> Iterator[bytes]:
    """Works like `_row_chunks` for stored rows, of which twice as many take the same time."""
    for stored in rows.read_stored(2 * SNAPSHOT_CHUNK_BYTES):
        if stored.rows[0].number >= end:
            return
        yield encode_stored_rows(stored.only([*filter(is_sent, stored.rows)]))
