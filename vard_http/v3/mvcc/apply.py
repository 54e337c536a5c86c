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
    ACCESS,
    BOUNDED,
    KIND,
    PUTS,
    SWAPS,
    Outcome,
    apply_command,
    check_command,
)
from vard_http.v3.mvcc.errors import TIMED_OUT
from vard_http.v3.mvcc.rows import Busy, Row, Rows
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.mvcc.watches import Hub
from vard_http.v3.pb.messages import CompactionResponse

CHUNK_BYTES: Final = 256 << 10
SWEPT_ROWS: Final = 500
"""How many rows are looked at in one slice of a compaction."""


class _Facts(msgspec.Struct, array_like=True):
    """The first chunk: what is kept beside rows."""

    applied: int
    facts: dict[str, bytes]


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_facts: Final = msgspec.msgpack.Decoder(_Facts).decode
_decode_rows: Final = msgspec.msgpack.Decoder(list[Row]).decode


def applied_in(first_chunk: bytes) -> int:
    """Return the last log entry that a share of a snapshot covers."""
    return _decode_facts(first_chunk).applied


class V3:
    """See machine.parts.Part. Nothing in it ends by itself: the leader has leases revoked."""

    is_kept = True
    kinds = (KIND, ACCESS, PUTS, SWAPS, BOUNDED)

    def __init__(self, rows: Rows) -> None:
        self.store = MvccStore(rows)
        self.hub = Hub(self.store.revisions)
        self.on_work: Callable[[], None] = lambda: None
        """Called when there is something for `sweep` or `catch_up` to do."""
        self._frozen = 0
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
        store.keep()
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
        return not (self._frozen or revisions.is_writing) and revisions.sweep(SWEPT_ROWS)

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
        facts = _Facts(self.store.applied, self.store.facts())
        chunks = self._chunks(self.store.revisions.state()[2])
        next(chunks)
        return chain((_encode(facts),), chunks)

    @contextlib.contextmanager
    def held(self) -> Iterator[MvccStore]:
        """The store, of which no row is dropped meanwhile."""
        self._frozen += 1
        try:
            yield self.store
        finally:
            self._frozen -= 1

    def _chunks(self, end: int) -> Iterator[bytes]:
        """Rows before number `end`; the first, empty chunk holds compaction back until the last."""
        with self.held() as store:
            yield b""
            chunk: list[Row] = []
            size = 0
            for row in takewhile(lambda row: row.number < end, store.revisions.rows.read(0)):
                chunk.append(row)
                size += len(row.kv)
                if size >= CHUNK_BYTES:
                    yield _encode(chunk)
                    chunk, size = [], 0
            yield _encode(chunk)

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take a share of a snapshot, unless our own rows go further."""
        chunks = iter(chunks)
        first = next(chunks, None)
        if first is None:
            return
        facts = _decode_facts(first)
        if facts.applied <= self.store.applied:
            return
        rows = self.store.revisions.rows
        self.store.revisions.readers.close_before(self.store.revisions.current + 1)
        rows.clear()
        for chunk in chunks:
            rows.add(_decode_rows(chunk))
            rows.settle()
        for name, value in facts.facts.items():
            rows.set(name, value)
        on_session, self.store = self.store.access.on_session, MvccStore(rows, self.store.done)
        self.store.access.on_session = on_session
        self.hub.move(self.store.revisions)
        self.on_work()  # watchers are behind now

    def digest(self) -> Iterator[str]:
        with self.held() as store:
            yield from store.digest()
