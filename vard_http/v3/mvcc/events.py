"""Events as they travel, and those of a revision that is too large to be held in memory.

All events of a revision go into one response, unless the watch allows fragments. For a large
revision the rows are read twice: once to learn the size of each watcher's response, and again as
that response is sent.
"""

from collections.abc import Iterator
from typing import Final, Generic, Protocol, TypeVar

from vard_http.v3.mvcc.deferred import BATCH_BYTES, BATCH_ROWS, Deferred, prefixed_size
from vard_http.v3.mvcc.readers import Pause, Reader
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.rows import Busy, Row
from vard_http.v3.mvcc.stamps import ABSENT, is_deletion, size_of
from vard_http.v3.mvcc.watcher_index import WatcherIndex
from vard_http.v3.pb.protobuf import varint

_EVENTS_PER_SLICE: Final = 1000
"""One slice measures about so many events, of all watchers together."""

_DELETE_TYPE: Final = b"\x08\x01"
"""Event.type, field 1, with the value DELETE."""

_KV_TAG: Final = b"\x12"
"""Event.kv, field 2."""

_PREV_KV_TAG: Final = b"\x1a"
"""Event.prev_kv, field 3."""

_MOD_REVISION_TAG: Final = b"\x18"
"""KeyValue.mod_revision, field 3."""


def encode_event(row: Row, before: bytes | None) -> bytes:
    """Encode an Event; a deletion tells its key and revision (contract 4.2)."""
    kind, kv = b"", row.kv
    if row.deleted:
        kind, kv = _DELETE_TYPE, kv + _MOD_REVISION_TAG + varint(row.revision)
    if before is None:
        return b"".join((kind, _KV_TAG, varint(len(kv)), kv))
    return b"".join((kind, _KV_TAG, varint(len(kv)), kv, _PREV_KV_TAG, varint(len(before)), before))


def event_size(row: Row, previous: int) -> int:
    """Return the bytes of the Event of `row` with the row of the stamp `previous`."""
    size = (
        len(encode_event(row, None)) if row.deleted else len(_KV_TAG) + prefixed_size(len(row.kv))
    )
    if not is_deletion(previous):
        size += len(_PREV_KV_TAG) + prefixed_size(size_of(previous))
    return size


def read_slice(revisions: Revisions, number: int, revision: int) -> list[Row]:
    """Read some rows of `revision`, from row `number` on; none if that was all. Raises Busy."""
    rows: list[Row] = []
    size = 0
    for row in revisions.rows.read(number):
        if row.revision > revision:
            break
        rows.append(row)
        size += len(row.kv) + size_of(revisions.previous(row))
        if len(rows) >= BATCH_ROWS or size >= BATCH_BYTES:
            break
    return rows


class EventFilter(Protocol):
    """What a watcher wants."""

    prev_kv: bool
    fragment_bytes: int | None
    """A larger response is divided; None if the watch allows no fragments."""

    def wants(self, row: Row) -> bool:
        """Tell whether a change of a key in its range is for the watcher now."""

    def matches(self, row: Row) -> bool:
        """Tell whether the watcher's range and filters let this change through."""


W = TypeVar("W", bound=EventFilter)


class DeferredEvents(Deferred):
    """The events for one watcher among consecutive rows of one revision."""

    def __init__(self, interest: EventFilter, first: Row, *, with_previous: bool) -> None:
        self._filter = interest
        self._number = first.number
        self._revision = first.revision
        self._with_previous = with_previous

    def add(self, size: int) -> None:
        """Count the next matching row, whose event has `size` bytes."""
        self.count += 1
        self.size += prefixed_size(size)

    def batches(self, revisions: Revisions, reader: Reader) -> Iterator[list[bytes] | Pause]:
        number, left = self._number, self.count
        while left:
            reader.check()
            try:
                rows = read_slice(revisions, number, self._revision)
                wanted = [row for row in rows if self._filter.matches(row)][:left]
                events = [self._encode(revisions, row) for row in wanted]
            except Busy:
                yield Pause.BUSY
                continue
            number, left = rows[-1].number + 1, left - len(events)
            if events:
                yield events
            if left:
                yield Pause.SLICE

    def _encode(self, revisions: Revisions, row: Row) -> bytes:
        previous = revisions.previous(row) if self._with_previous else ABSENT
        return encode_event(row, None if is_deletion(previous) else revisions.kv(previous))


class LargeRevision(Generic[W]):
    """Measures, a slice at a time, what some watchers get of one large revision."""

    def __init__(self, revisions: Revisions, watchers: WatcherIndex[W], first: Row) -> None:
        self.watchers = watchers
        self.revision = first.revision
        self.reader = revisions.readers.open(first.revision - 1)
        self.responses: dict[W, list[DeferredEvents]] = {}
        """What each watcher gets: one response, or its fragments."""
        self._revisions = revisions
        self._number = first.number
        self._has_previous = first.revision > revisions.compacted

    def measure(self) -> bool:
        """Go through the next rows; whether there were any. Raises Busy."""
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
        with_previous = watcher.prev_kv and self._has_previous
        size = event_size(row, self._revisions.previous(row) if with_previous else ABSENT)
        responses = self.responses.setdefault(watcher, [])
        limit = watcher.fragment_bytes
        if not responses or (limit is not None and responses[-1].size + size > limit):
            responses.append(DeferredEvents(watcher, row, with_previous=with_previous))
        responses[-1].add(size)
