"""Has the steps and limits that delivery to synced and to unsynced watchers share."""

from collections.abc import Iterable, Iterator
from typing import Final

from vard_http._statemachine.mvcc.keys.past import previous_stamp
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.keys.stamps import DELETION, number_of, size_of
from vard_http._statemachine.mvcc.watch.events import encode_event
from vard_http._statemachine.mvcc.watch.watcher import RangeWatcher

# The events of at most this many rows and bytes are in memory at a time.
MAX_BUFFERED_ROWS: Final = 1000
MAX_BUFFERED_BYTES: Final = 4 << 20

RESPONSES_PER_SLICE: Final = 128
"""Other work runs after about this many small responses."""

RESPONSE_COST_BYTES: Final = 4 << 10
"""One more response takes about as long as sending this many more bytes."""

MAX_SEND_BYTES: Final = 64 << 10
"""One send to several watchers writes at most this much, or else a single response."""


def buffered_revisions(
    revisions: Revisions, rows: Iterable[Row], *, prev_kv: bool = True
) -> Iterator[list[Row]]:
    """Yields the rows of each leading revision, while all their events may be held in memory."""
    taken: list[Row] = []
    size = 0
    for count, row in enumerate(rows, 1):
        if taken and row.revision > taken[0].revision:
            yield taken
            taken = []
        size += len(row.kv)
        if prev_kv:
            size += size_of(previous_stamp(revisions, row))
        if count > MAX_BUFFERED_ROWS or size > MAX_BUFFERED_BYTES:
            return
        taken.append(row)
    if taken:
        yield taken


def split_into_sends(
    watchers: list[RangeWatcher], size: int, max_watchers: int = MAX_SEND_BYTES
) -> list[list[RangeWatcher]]:
    """Divides watchers into those that share a send. A response has up to `size` bytes."""
    if len(watchers) == 1:
        return [watchers]
    by_stream: dict[object, list[RangeWatcher]] = {}
    for watcher in watchers:
        # The fragments of different watchers must not interleave.
        is_fragmented = watcher.fragment_bytes is not None and size > watcher.fragment_bytes
        by_stream.setdefault(watcher if is_fragmented else watcher.stream, []).append(watcher)
    count = max(1, min(MAX_SEND_BYTES // size, max_watchers))
    if len(watchers) <= count or len(watchers) == len(by_stream):
        return list(by_stream.values())
    return [
        sharing[start : start + count]
        for sharing in by_stream.values()
        for start in range(0, len(sharing), count)
    ]


class EventEncoder:
    """Encodes each of the two forms of an event at most once, and never reads from the disk."""

    def __init__(self, revisions: Revisions) -> None:
        self._revisions = revisions
        self._plain: dict[int, bytes] = {}
        self._with_prev_kv: dict[int, bytes] = {}
        self.uncached: dict[Row, int] = {}
        """Maps the rows whose prev_kv is not in memory to its stamp."""

    def encode(self, rows: list[Row], prev_kv: bool) -> list[bytes] | None:
        """Returns the events of `rows`, or None if one of them is `uncached`."""
        revisions = self._revisions
        events = self._with_prev_kv if prev_kv else self._plain
        is_complete = True
        for row in rows:
            if row.number in events:
                continue
            has_previous = prev_kv and row.revision > revisions.compacted
            stamp = previous_stamp(revisions, row) if has_previous else DELETION
            if stamp & DELETION:
                events[row.number] = encode_event(row, None)
            elif before := revisions.rows.cached(number_of(stamp)):
                events[row.number] = encode_event(row, before)
            else:
                self.uncached[row] = stamp
                is_complete = False
        return [events[row.number] for row in rows] if is_complete else None

    def supply(self, kvs: list[bytes]) -> None:
        """Takes the KeyValues of `uncached`, in its order."""
        for row, before in zip(self.uncached, kvs, strict=True):
            self._with_prev_kv[row.number] = encode_event(row, before)
        self.uncached.clear()
