"""Encodes watch events, including those of a revision too large to hold in memory.

All events of a revision go into one response, unless the watch allows fragments. The rows of a
large revision are read twice: once to measure each watcher's response, and again while that
response is being sent.

A row is the stored form of one change of one v3 key (rows.py).
"""

from collections.abc import Generator, Iterator
from typing import Final, Protocol

from vard_http._protobuf.messages import EventType
from vard_http._protobuf.protobuf import varint
from vard_http._protobuf.tags import EVENT_KV, EVENT_PREV_KV, EVENT_TYPE, KV_MOD_REVISION
from vard_http._statemachine.mvcc.keys.past import previous_stamp
from vard_http._statemachine.mvcc.keys.readers import Pause, Reader
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.keys.stamps import ABSENT, is_deletion, size_of
from vard_http._statemachine.mvcc.reads.deferred import (
    BATCH_BYTES,
    BATCH_ROWS,
    Deferred,
    prefixed_size,
    read_all,
)
from vard_http._statemachine.mvcc.watch.watcher_index import WatcherIndex

_EVENTS_PER_SLICE: Final = 1000
"""One slice measures about this many events, summed over all watchers."""

_DELETE_TYPE_FIELD: Final = EVENT_TYPE + varint(EventType.DELETE.value)


def encode_event(row: Row, before: bytes | None) -> bytes:
    """Encodes the Event of a row, with `before` as its prev_kv (v3 contract 4.2)."""
    kv = row.kv
    # PUT is the default type, so the field is omitted.
    type_field = b""
    if row.deleted:
        # The row of a deletion stores only the key, but its event also carries the revision.
        type_field = _DELETE_TYPE_FIELD
        kv = kv + KV_MOD_REVISION + varint(row.revision)
    if before is None:
        return b"".join((type_field, EVENT_KV, varint(len(kv)), kv))
    return b"".join(
        (type_field, EVENT_KV, varint(len(kv)), kv, EVENT_PREV_KV, varint(len(before)), before)
    )


def event_size(row: Row, previous: int) -> int:
    """Returns the encoded size of a row's Event. `previous` is the stamp of its prev_kv."""
    if row.deleted:
        size = len(encode_event(row, None))
    else:
        # Computing the size avoids copying a value that may be large.
        size = len(EVENT_KV) + prefixed_size(len(row.kv))
    if not is_deletion(previous):
        size += len(EVENT_PREV_KV) + prefixed_size(size_of(previous))
    return size


def read_slice(revisions: Revisions, number: int, revision: int) -> list[Row]:
    """Reads the next rows of `revision`, starting at row `number`.

    Returns an empty list after the revision's last row.
    """
    rows: list[Row] = []
    size = 0
    for row in revisions.rows.read(number):
        if row.revision > revision:
            break
        rows.append(row)
        size += len(row.kv) + size_of(previous_stamp(revisions, row))
        if len(rows) >= BATCH_ROWS or size >= BATCH_BYTES:
            break
    return rows


class EventFilter(Protocol):
    """Describes which events a watcher receives, and in what form."""

    prev_kv: bool
    fragment_bytes: int | None
    """A larger response is split into fragments. None means that the watch allows no fragments."""

    def wants(self, row: Row) -> bool:
        """Returns whether to send a change, given that its key is in the watched range."""

    def matches(self, row: Row) -> bool:
        """Returns whether a change passes the watcher's range and filters, at any revision."""


class DeferredEvents(Deferred):
    """Stands in for one watcher's events among consecutive rows of one revision."""

    def __init__(self, event_filter: EventFilter, first: Row, *, with_previous: bool) -> None:
        self._filter = event_filter
        self._number = first.number
        self._revision = first.revision
        self._with_previous = with_previous

    def add(self, size: int) -> None:
        """Counts the next matching row, whose event has `size` bytes."""
        self.count += 1
        self.size += prefixed_size(size)

    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        number = self._number
        remaining = self.count
        while remaining:
            reader.check()
            rows = read_slice(revisions, number, self._revision)
            matching = [row for row in rows if self._filter.matches(row)][:remaining]
            events = yield from self._encode(revisions, reader, matching)
            number = rows[-1].number + 1
            remaining -= len(events)
            if events:
                yield events
            if remaining:
                yield Pause.SLICE

    def _encode(
        self, revisions: Revisions, reader: Reader, rows: list[Row]
    ) -> Generator[Pause, None, list[bytes]]:
        previous = [
            previous_stamp(revisions, row) if self._with_previous else ABSENT for row in rows
        ]
        stamps = [stamp for stamp in previous if not is_deletion(stamp)]
        kvs = yield from read_all(revisions, reader, stamps)
        kv_of = dict(zip(stamps, kvs, strict=True))
        return [*map(encode_event, rows, map(kv_of.get, previous), strict=False)]


class LargeRevision[W: EventFilter]:
    """Measures, one slice at a time, the responses that watchers get for one large revision."""

    def __init__(self, revisions: Revisions, watchers: WatcherIndex[W], first: Row) -> None:
        self.watchers = watchers
        self.revision = first.revision
        # The previous revision has to stay readable for prev_kv.
        self.reader = revisions.readers.open(first.revision - 1)
        self.responses: dict[W, list[DeferredEvents]] = {}
        """Maps each watcher to its one response, or to its fragments."""
        self._revisions = revisions
        self._number = first.number
        self._has_previous = first.revision > revisions.compacted

    def measure(self) -> bool:
        """Measures the next rows and returns whether there were any."""
        rows = read_slice(self._revisions, self._number, self.revision)
        events = 0
        for row in rows:
            for watcher in self.watchers.watchers_of(row.key):
                if watcher.wants(row):
                    self._add(watcher, row)
                    events += 1
            self._number = row.number + 1
            if events >= _EVENTS_PER_SLICE:
                break
        return bool(rows)

    def _add(self, watcher: W, row: Row) -> None:
        """Adds a row's event to the watcher's last response, or starts a new fragment with it."""
        with_previous = watcher.prev_kv and self._has_previous
        size = event_size(row, previous_stamp(self._revisions, row) if with_previous else ABSENT)
        responses = self.responses.setdefault(watcher, [])
        limit = watcher.fragment_bytes
        if not responses or (limit is not None and responses[-1].size + size > limit):
            responses.append(DeferredEvents(watcher, row, with_previous=with_previous))
        responses[-1].add(size)
