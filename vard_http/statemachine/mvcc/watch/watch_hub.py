"""Delivers changes to a member's watchers, completely and in order (v3 contract 4).

A watcher is in one of three states:

| state | its next revision is | it receives |
| --- | --- | --- |
| synced | the store's next one, or later | the events of each write as soon as it is applied |
| unsynced | in the past | events that `catch_up` reads from storage, in slices |
| compacted | no longer readable | nothing; it remains until the client cancels it |

A watcher starts unsynced if it requests a past revision. It becomes unsynced when its client
applies backpressure. Only its next revision is remembered then, so a slow client costs no memory
and misses no event.

Watchers also become unsynced to bound the work per write. This happens to those beyond the first
WATCHERS_PER_SLICE, and to all watchers when a revision exceeds MAX_BUFFERED_ROWS or
MAX_BUFFERED_BYTES. The events of such a revision are read while they are being sent.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from vard_http.statemachine.mvcc.keys.revisions import Revisions
from vard_http.statemachine.mvcc.keys.rows import Row
from vard_http.statemachine.mvcc.keys.stamps import size_of
from vard_http.statemachine.mvcc.watch.events import LargeRevision, encode_event
from vard_http.statemachine.mvcc.watch.watcher import EventSink, RangeWatcher
from vard_http.statemachine.mvcc.watch.watcher_index import WatcherIndex

# The hub holds the events of at most this many rows and bytes in memory at a time.
MAX_BUFFERED_ROWS: Final = 1000
MAX_BUFFERED_BYTES: Final = 4 << 20

_EVENT_COST_BYTES: Final = 128
"""Passing an event to one more watcher takes about as long as copying this many bytes."""

WATCHERS_PER_SLICE: Final = 1000
"""The hub notifies this many watchers before it lets other work run."""

GROUPED_WATCHERS_PER_SEND: Final = 16
"""This many watchers of one stream that get the same events cost as much as one more send."""

MAX_GROUP_BYTES: Final = 64 << 10
"""One send to a group of watchers writes at most this much, or else a single response."""

_EventsByWatcher = dict[RangeWatcher, list[bytes]]


class WatchHub:
    """Tracks all synced and unsynced watchers of one member, and sends them their events."""

    def __init__(self, revisions: Revisions) -> None:
        self.revisions = revisions
        self._synced: WatcherIndex[RangeWatcher] = WatcherIndex()
        self._unsynced: dict[RangeWatcher, None] = {}
        self._large: LargeRevision[RangeWatcher] | None = None
        """The large revision that `catch_up` is measuring, if any."""
        self.memory_bytes = 0
        """The streams maintain this total of `memory_bytes` over all uncancelled watchers."""
        self.events = 0
        """Counts the events sent, for the metrics."""

    def __len__(self) -> int:
        return len(self._synced) + len(self._unsynced)

    def list_watchers(self) -> list[RangeWatcher]:
        """Returns all watchers, synced or not."""
        return [*self._synced, *self._unsynced]

    def add(self, watcher: RangeWatcher) -> None:
        """Subscribes a watcher to all events from its next revision on."""
        if watcher.next_revision > self.revisions.revision:
            self._synced.add(watcher, watcher.key, watcher.range_end)
        else:
            self._add_unsynced(watcher)

    def _add_unsynced(self, watcher: RangeWatcher) -> None:
        self._unsynced[watcher] = None
        watcher.stream.unsynced_count += 1

    def _remove_unsynced(self, watcher: RangeWatcher) -> None:
        del self._unsynced[watcher]
        watcher.stream.unsynced_count -= 1

    def remove(self, watcher: RangeWatcher) -> None:
        if self.is_unsynced(watcher):
            self._remove_unsynced(watcher)
        else:
            self._synced.remove(watcher, watcher.key, watcher.range_end)

    @property
    def unsynced_count(self) -> int:
        return len(self._unsynced)

    @property
    def pending_revisions(self) -> int:
        """Sums how far the watchers are behind. Counting their events would take reading them."""
        end = self.revisions.revision + 1
        oldest = max(self.revisions.compacted, 1)
        return sum(max(0, end - max(oldest, watcher.next_revision)) for watcher in self._unsynced)

    def is_unsynced(self, watcher: RangeWatcher) -> bool:
        return watcher in self._unsynced

    @property
    def is_watched(self) -> bool:
        """Returns whether there is a synced watcher, so that writes have to be published."""
        return bool(self._synced)

    def publish(self, changes: Sequence[Row]) -> bool:
        """Sends the rows of a revision that was just applied to the synced watchers.

        Returns whether `catch_up` has to run for watchers whose clients are ready for events.
        """
        revision = changes[0].revision
        if len(changes) > 1 and len(self._within_limits(changes)) < len(changes):
            # The revision is too large to encode in memory.
            self.postpone_all(revision)
            return True
        events_by_watcher, _ = self._collect_events(self._synced, changes)
        if not events_by_watcher:
            return False
        cost = 0
        for watchers, events in _group_watchers(events_by_watcher):
            cost += 1 + len(watchers) // GROUPED_WATCHERS_PER_SEND
            stream = watchers[0].stream
            if cost <= WATCHERS_PER_SLICE and stream.client.accepts(sum(map(len, events))):
                stream.deliver(watchers, revision, events)
                continue
            for watcher in watchers:
                self._postpone(watcher, revision)
        return cost > WATCHERS_PER_SLICE

    def postpone_all(self, revision: int) -> None:
        """Leaves the events from `revision` on to `catch_up`."""
        for watcher in list(self._synced):
            self._postpone(watcher, revision)

    def _postpone(self, watcher: RangeWatcher, revision: int) -> None:
        """Makes a synced watcher unsynced at `revision`, unless it starts at a later one."""
        if watcher.next_revision <= revision:
            self.remove(watcher)
            watcher.next_revision = revision
            self._add_unsynced(watcher)

    def switch_store(self, revisions: Revisions) -> None:
        """Moves all watchers to a store that was restored from a newer snapshot."""
        next_revision = self.revisions.revision + 1
        self.revisions = revisions
        self._large = None
        for watcher in list(self._synced):
            self.remove(watcher)
            watcher.next_revision = max(watcher.next_revision, next_revision)
            self.add(watcher)

    def catch_up(self) -> bool:
        """Sends a slice of stored events to the unsynced watchers whose clients are not busy.

        Returns whether it should be called again.
        """
        if self._large is not None:
            self._continue_large_revision(self._large)
            return True
        ready: WatcherIndex[RangeWatcher] = WatcherIndex()
        start = self.revisions.revision + 1
        for watcher in list(self._unsynced):
            if watcher.next_revision < self.revisions.compacted:
                self._remove_unsynced(watcher)
                watcher.stream.compacted(watcher, self.revisions.compacted)
            elif not watcher.stream.client.busy:
                ready.add(watcher, watcher.key, watcher.range_end)
                start = min(start, watcher.next_revision)
                if len(ready) >= WATCHERS_PER_SLICE:
                    break
        if not ready:
            return False
        rows = self._within_limits(self.revisions.since(start))
        if not rows:
            first = next(self.revisions.since(start), None)
            if first is not None:
                # Not even the first revision fits into the limits.
                self._large = LargeRevision(self.revisions, ready, first)
                return True
        events_by_watcher, last_revision = self._collect_events(ready, rows)
        blocked = self._deliver(events_by_watcher)
        self._advance((watcher for watcher in ready if watcher not in blocked), last_revision)
        return any(not watcher.stream.client.busy for watcher in self._unsynced)

    def _deliver(self, events_by_watcher: _EventsByWatcher) -> set[RangeWatcher]:
        """Sends events to unsynced watchers. Returns those that backpressure has blocked."""
        blocked: set[RangeWatcher] = set()
        sent_bytes: dict[EventSink, int] = {}
        for watchers, events in _group_watchers(events_by_watcher):
            stream = watchers[0].stream
            size = sum(map(len, events))
            # A stream that has accepted one send gets up to MAX_BUFFERED_BYTES without further
            # checks. Otherwise most of its events would be encoded and discarded repeatedly.
            if stream in sent_bytes:
                can_send = sent_bytes[stream] < MAX_BUFFERED_BYTES
            else:
                can_send = stream.client.accepts(size)
            if can_send:
                sent_bytes[stream] = sent_bytes.get(stream, 0) + size * len(watchers)
                stream.deliver(watchers, self.revisions.revision, events)
            else:
                blocked.update(watchers)
        return blocked

    def _advance(self, watchers: Iterable[RangeWatcher], last_revision: int) -> None:
        """Records that unsynced watchers have received everything up to `last_revision`."""
        for watcher in watchers:
            if watcher.next_revision <= last_revision and self.is_unsynced(watcher):
                # Adding it again makes it synced, or moves it to the back of the unsynced queue.
                self._remove_unsynced(watcher)
                watcher.next_revision = last_revision + 1
                self.add(watcher)
                watcher.stream.send_progress_if_synced()

    def _continue_large_revision(self, large: LargeRevision[RangeWatcher]) -> None:
        """Measures a slice of a large revision, and sends its responses after the last slice."""
        # If the reader was evicted, the watchers stay unsynced and `catch_up` starts over.
        if large.reader.is_open:
            if large.measure():
                return
            for watcher, responses in large.responses.items():
                # A watcher that is no longer unsynced was cancelled in the meantime.
                if self.is_unsynced(watcher):
                    watcher.stream.deliver_large(watcher, large.revision, responses)
            self._advance(large.watchers, large.revision)
        large.reader.close()
        self._large = None

    def _within_limits(self, rows: Iterable[Row]) -> list[Row]:
        """Returns the rows of the leading whole revisions whose events may be held in memory."""
        taken: list[Row] = []
        size = 0
        for row in rows:
            size += len(row.kv) + size_of(self.revisions.previous(row))
            if len(taken) >= MAX_BUFFERED_ROWS or size > MAX_BUFFERED_BYTES:
                return [earlier for earlier in taken if earlier.revision < row.revision]
            taken.append(row)
        return taken

    def _collect_events(
        self, watchers: WatcherIndex[RangeWatcher], rows: Sequence[Row]
    ) -> tuple[_EventsByWatcher, int]:
        """Returns each watcher's encoded events for `rows`, and the last revision covered.

        It stops at the end of the revision in which the events of all watchers together reach
        MAX_BUFFERED_BYTES.
        """
        events_by_watcher: _EventsByWatcher = {}
        size = 0
        revision = rows[0].revision if rows else self.revisions.revision
        for row in rows:
            if size >= MAX_BUFFERED_BYTES and row.revision > revision:
                break
            revision = row.revision
            # Each of the two forms of the event is encoded at most once, and then shared.
            plain = b""
            with_prev_kv = b""
            for watcher in watchers.watchers_of(row.key):
                if not watcher.wants(row):
                    continue
                if watcher.prev_kv:
                    if not with_prev_kv:
                        with_prev_kv = encode_event(row, self.revisions.before(row))
                    event = with_prev_kv
                else:
                    if not plain:
                        plain = encode_event(row, None)
                    event = plain
                events_by_watcher.setdefault(watcher, []).append(event)
                size += len(event) + _EVENT_COST_BYTES
        return events_by_watcher, revision


def _group_watchers(
    events_by_watcher: _EventsByWatcher,
) -> Iterator[tuple[list[RangeWatcher], list[bytes]]]:
    """Yields groups of watchers that share a stream and get the same events, with those events."""
    if len(events_by_watcher) == 1:
        ((watcher, events),) = events_by_watcher.items()
        yield [watcher], events
        return
    groups: dict[tuple[object, ...], list[RangeWatcher]] = {}
    for watcher, events in events_by_watcher.items():
        # The fragments of different watchers must not interleave, so these get a group each.
        own_group = watcher if watcher.fragment_bytes is not None else None
        # Watchers share their event objects. Hashing the events instead would read every byte.
        groups.setdefault((watcher.stream, own_group, *map(id, events)), []).append(watcher)
    for watchers in groups.values():
        events = events_by_watcher[watchers[0]]
        if len(watchers) == 1:
            yield watchers, events
            continue
        group_size = max(1, MAX_GROUP_BYTES // sum(map(len, events)))
        for start in range(0, len(watchers), group_size):
            yield watchers[start : start + group_size], events
