"""The v3 API's store as a part of the server's machine (statemachine/appliers.py).

Its rows are on disk by themselves, and may be ahead of the snapshot from which a member starts:
then it passes over the entries that it has applied already. Its share of a snapshot is for members
that have to start from another's: the facts first, then the rows in their order.
"""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, takewhile
from typing import Final

import msgspec

from vard_http.v3.mvcc.commands import (
    KIND_ACCESS,
    KIND_BOUNDED,
    KIND_PUTS,
    KIND_SWAPS,
    KIND_V3,
    Outcome,
    apply_command,
    check_command,
)
from vard_http.v3.mvcc.errors import TIMED_OUT
from vard_http.v3.mvcc.rows import Busy, Row, Rows
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.mvcc.watches import WatchHub
from vard_http.v3.pb.messages import CompactionResponse

SNAPSHOT_CHUNK_BYTES: Final = 256 << 10
SWEEP_SLICE_ROWS: Final = 500
"""How many rows are looked at in one slice of a compaction."""


class _SnapshotHeader(msgspec.Struct, array_like=True):
    """The first chunk: what is kept beside rows."""

    applied: int
    metadata: dict[str, bytes]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_header: Final = msgspec.msgpack.Decoder(_SnapshotHeader).decode
_decode_rows: Final = msgspec.msgpack.Decoder(list[Row]).decode


def snapshot_applied_index(first_chunk: bytes) -> int:
    """Return the last log entry that a share of a snapshot covers."""
    return _decode_header(first_chunk).applied


class V3Applier:
    """See machine.parts.Part. Nothing in it ends by itself: the leader has leases revoked."""

    is_persistent = True
    kinds = (KIND_V3, KIND_ACCESS, KIND_PUTS, KIND_SWAPS, KIND_BOUNDED)

    def __init__(self, rows: Rows) -> None:
        self.store = MvccStore(rows)
        self.hub = WatchHub(self.store.revisions)
        self.on_work: Callable[[], None] = lambda: None
        """Called when there is something for `sweep` or `catch_up` to do."""
        self._sweep_holds = 0
        """How many snapshots are being made, for which no row may be dropped."""

    @property
    def size(self) -> int:
        return self.store.size

    def check(self, kind: str, body: bytes) -> None:
        """Raises ValueError for what could not be applied."""
        check_command(body, kind)

    def apply(self, index: int, kind: str, body: bytes) -> Outcome | None:
        """What the client is to be told; those who watch are told at once."""
        store = self.store
        if index <= store.applied:
            # The leader did, and sent us its rows: its answer is not known here.
            return TIMED_OUT.error()
        outcome = apply_command(store, body, kind)
        if outcome is None:
            return None
        store.applied = index
        store.persist_state()
        if store.changes:
            if self.hub.is_watched:
                several = type(outcome) is list
                for changes in [[row] for row in store.changes] if several else [store.changes]:
                    if self.hub.publish(changes):
                        self.on_work()
            store.changes = ()
        elif type(outcome) is CompactionResponse:
            self.on_work()
        return outcome

    def sweep(self) -> bool:
        """Drop a slice of what compactions freed; whether more can be dropped now. Raises Busy."""
        revisions = self.store.revisions
        return not (self._sweep_holds or revisions.is_writing) and revisions.sweep(SWEEP_SLICE_ROWS)

    def catch_up(self) -> bool:
        """Send a slice of events to watchers that are behind; whether there is more.

        Raises Busy.
        """
        if self.store.revisions.is_writing:
            raise Busy
        return self.hub.catch_up()

    def freeze(self) -> Iterator[bytes]:
        if not self.store.applied:
            return iter(())
        facts = _SnapshotHeader(self.store.applied, self.store.metadata())
        chunks = self._chunks(self.store.revisions.state()[2])
        next(chunks)
        return chain((_encode(facts),), chunks)

    @contextlib.contextmanager
    def pause_sweeping(self) -> Iterator[MvccStore]:
        """The store, of which no row is dropped meanwhile."""
        self._sweep_holds += 1
        try:
            yield self.store
        finally:
            self._sweep_holds -= 1

    def _chunks(self, end: int) -> Iterator[bytes]:
        """Rows before number `end`; the first, empty chunk holds compaction back until the last."""
        with self.pause_sweeping() as store:
            yield b""
            chunk: list[Row] = []
            size = 0
            for row in takewhile(lambda row: row.number < end, store.revisions.rows.read(0)):
                chunk.append(row)
                size += len(row.kv)
                if size >= SNAPSHOT_CHUNK_BYTES:
                    yield _encode(chunk)
                    chunk, size = [], 0
            yield _encode(chunk)

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take a share of a snapshot, unless our own rows go further."""
        chunks = iter(chunks)
        first = next(chunks, None)
        if first is None:
            return
        facts = _decode_header(first)
        if facts.applied <= self.store.applied:
            return
        rows = self.store.revisions.rows
        self.store.revisions.readers.close_before(self.store.revisions.current + 1)
        rows.clear()
        for chunk in chunks:
            rows.add(_decode_rows(chunk))
            rows.flush_excess()
        for name, value in facts.metadata.items():
            rows.set_metadata(name, value)
        on_session, self.store = self.store.auth.on_session, MvccStore(rows, self.store.counters)
        self.store.auth.on_session = on_session
        self.hub.switch_store(self.store.revisions)
        self.on_work()  # watchers are behind now

    def digest(self) -> Iterator[str]:
        with self.pause_sweeping() as store:
            yield from store.digest()
