"""Sends stored events to unsynced watchers, in slices.

A slice reads a window of consecutive revisions. A watcher that `is_behind` gets all its events
among them in one response, as in etcd, which is cheap enough to catch up. Any other gets a response
for each revision, like a synced one: some programs read only the first event or only the header.

Most windows start at the oldest watcher, so that the others join it and share its reads. The
rest start at the watcher that has waited longest, so that none waits for another's whole backlog.

Current watchers are unsynced too for a moment, for example while their prev_kv is read. Further
windows serve only them, so they wait for at most one window of a replay.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, cycle, groupby, islice
from operator import attrgetter
from typing import Final

from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.keys.readers import Fetch, Pause
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.keys.stamps import numbers_of, total_size
from vard_http._statemachine.mvcc.watch.delivery import (
    MAX_BUFFERED_BYTES,
    RESPONSE_COST_BYTES,
    RESPONSES_PER_SLICE,
    EventEncoder,
    buffered_revisions,
    split_into_sends,
)
from vard_http._statemachine.mvcc.watch.events import LargeRevision
from vard_http._statemachine.mvcc.watch.watcher import (
    EventSink,
    RangeWatcher,
    SharedResponses,
)
from vard_http._statemachine.mvcc.watch.watcher_groups import WatcherGroup, WatcherGroups
from vard_http._statemachine.mvcc.watch.watcher_index import WatcherIndex

WATCHERS_PER_SLICE: Final = 1000
"""A slice considers about this many watchers. Most of them may have no event in its window."""

_MAX_COPIED_BYTES: Final = RESPONSES_PER_SLICE * RESPONSE_COST_BYTES
"""A window ends when the copies of its events for further watchers reach this size."""

_MAX_UNCHECKED_BYTES: Final = _MAX_COPIED_BYTES // 2
"""Limits one send of several responses, and what a stream gets before it is checked again."""

_MATCH_COST_BYTES: Final = 256
"""Matching a row with one more group takes about as long as sending this many bytes."""

_SHARED_WRITE_COST_BYTES: Final = 32
"""A response that shares its framing and its write takes about as long as this many more bytes."""

_SEPARATE_COPIES_PER_COST: Final = 4
"""Watchers that get a response for each revision count less, so that they need fewer windows.

Unlike for those that are behind, the length of a window does not change what they receive.
"""

MAX_LAG_REVISIONS: Final = 1000
"""A watcher that lags further is behind. One log entry alone has at most half as many."""

_CURRENT_WINDOWS: Final = 4
"""After this many windows in a row for current watchers, one is for all.

A write ends the series sooner, or a replay could fall behind faster than it reads.
"""

_MAX_CURRENT_LAG_REVISIONS: Final = 10_000

type _Ready = dict[WatcherGroup, list[RangeWatcher]]
"""Has the first unsynced watchers of each group whose clients are ready for events."""

type _Responses = list[tuple[int, list[bytes]]]
"""Has the revision for the header and the encoded events of each response."""

_revision_of: Final = attrgetter("revision")


class CatchUp:
    """Decides which watchers each slice serves. It is replaced together with the store."""

    def __init__(self, revisions: Revisions, groups: WatcherGroups) -> None:
        self._revisions = revisions
        self._groups = groups
        self._current_windows = 0
        self._current_revision = 0
        """The store's revision when the latest window for current watchers began."""
        self._prefers_oldest = cycle((True, False, True, True))
        self._prefers_oldest_current = cycle((True, False))
        self._unfinished: Iterator[Pause] = iter(())
        self.is_replay = False
        """True if no current watcher was ready when the latest window began."""
        self.pause: Pause | None = None
        """What an unfinished window waits for."""

    def run_slice(self) -> bool:
        """Serves unsynced watchers for one slice. Returns whether it should be called again."""
        if self.pause is None:
            ready = self._choose_ready()
            if not ready:
                return False
            self.is_replay = all(watcher.is_replaying for watcher in chain(*ready.values()))
            self._unfinished = self._serve(ready)
        self.pause = next(self._unfinished, None)
        return self.pause is not None or bool(self._groups.unsynced)

    def _choose_ready(self) -> _Ready:
        revision = self._revisions.revision
        limit = _CURRENT_WINDOWS if revision == self._current_revision else 1
        if self._current_windows < limit and (ready := self._find_ready(self._current())):
            self._current_revision = revision
            self._current_windows += 1
            return ready
        self._current_windows = 0
        return self._find_ready((group, group.unsynced) for group in self._groups.unsynced)

    def _current(self) -> Iterator[tuple[WatcherGroup, Iterable[RangeWatcher]]]:
        """Yields the unsynced watchers that are not replaying, and unlists groups without any."""
        oldest = self._revisions.revision - _MAX_CURRENT_LAG_REVISIONS
        for group in list(self._groups.current):
            watchers = (
                each
                for each in group.unsynced
                if not each.is_replaying and each.next_revision > oldest
            )
            if first := next(watchers, None):
                yield group, chain([first], watchers)
            else:
                del self._groups.current[group]

    def _find_ready(self, groups: Iterable[tuple[WatcherGroup, Iterable[RangeWatcher]]]) -> _Ready:
        """Returns, by group, up to a slice of the watchers whose clients can take events.

        It also includes compacted watchers, which are cancelled even if their client is busy.
        """
        compacted = self._revisions.compacted
        ready: _Ready = {}
        count = 0
        for group, candidates in groups:
            watchers = []
            for watcher in candidates:
                stream = watcher.stream
                stream.is_blocked = stream.is_blocked or stream.client.busy
                if not stream.is_blocked or watcher.next_revision < compacted:
                    watchers.append(watcher)
                    if len(watchers) == RESPONSES_PER_SLICE:
                        break
            if watchers:
                ready[group] = watchers
                count += len(watchers)
                if count >= WATCHERS_PER_SLICE:
                    break
        return ready

    def _serve(self, ready: _Ready) -> Iterator[Pause]:
        if self._cancel_compacted(ready):
            return
        oldest = self._revisions.revision - MAX_LAG_REVISIONS
        for watcher in chain(*ready.values()):
            if watcher.next_revision < oldest:
                watcher.is_behind = True
        starts = self._choose_starts(ready)
        window = _Window(self._revisions, self._groups, starts)
        if first := window.read(ready):
            yield from self._send_large_revision(ready, min(starts.values()), first)
        else:
            yield from window.send(ready)

    def _cancel_compacted(self, ready: _Ready) -> bool:
        """Cancels a slice of the compacted watchers, and returns whether there were any."""
        compacted = self._revisions.compacted
        late = [
            watcher
            for group in ready.values()
            for watcher in group
            if watcher.next_revision < compacted
        ]
        for watcher in filter(self._groups.is_unsynced, late[:RESPONSES_PER_SLICE]):
            self._groups.remove(watcher)
            watcher.stream.compacted(watcher, compacted)
        return bool(late)

    def _choose_starts(self, ready: _Ready) -> dict[WatcherGroup, int]:
        """Returns the groups of the next window, and the revision at which each joins it."""
        if next(self._prefers_oldest_current if self._current_windows else self._prefers_oldest):
            next_revision = attrgetter("next_revision")
            return {group: min(map(next_revision, each)) for group, each in ready.items()}
        starts = {group: watchers[0].next_revision for group, watchers in ready.items()}
        first = next(iter(starts.values()))
        return {group: start for group, start in starts.items() if start >= first}

    def _send_large_revision(self, ready: _Ready, start: int, first: Row) -> Iterator[Pause]:
        """Sends the revision of `first`, which is the first row from revision `start` on."""
        index: WatcherIndex[RangeWatcher] = WatcherIndex()
        for watchers in ready.values():
            for watcher in watchers:
                if start <= watcher.next_revision <= first.revision:
                    index.add(watcher, watcher.key, watcher.range_end)
        large = LargeRevision(self._revisions, index, first)
        while large.measure():
            yield Pause.SLICE
            if not large.reader.is_open:
                return  # The reader was evicted, and the watchers stay unsynced.
        for watcher, responses in large.responses.items():
            # A watcher that is no longer unsynced was cancelled in the meantime.
            if self._groups.is_unsynced(watcher):
                watcher.stream.deliver_large(watcher, large.revision, responses)
        synced = large.revision == self._revisions.revision
        for group, watchers in ready.items():
            if served := [watcher for watcher in watchers if watcher in index]:
                self._groups.advance(group, served, large.revision, synced=synced)
        large.reader.close()


@dataclass(slots=True)
class _SeparateResponses:
    """Counts the responses of a group's watchers that get one for each revision."""

    next_revision: int
    watchers: int
    count: int = 0

    def fills_slice(self, revision: int) -> bool:
        """Counts the responses for `revision` once, and returns whether no more should follow."""
        if revision >= self.next_revision:
            self.next_revision = revision + 1
            self.count += self.watchers
        return self.count * _SHARED_WRITE_COST_BYTES >= _MAX_COPIED_BYTES


class _Window:
    """Reads consecutive revisions, and sends their events to as many watchers as a slice allows."""

    def __init__(
        self, revisions: Revisions, groups: WatcherGroups, starts: dict[WatcherGroup, int]
    ) -> None:
        self._revisions = revisions
        self._groups = groups
        self._starts = starts
        self._last_revision = revisions.revision
        self._newest_revision = revisions.revision
        self._rows: dict[WatcherGroup, list[Row]] = {group: [] for group in starts}
        self._separate: dict[WatcherGroup, _SeparateResponses] = {}
        self._copies: dict[WatcherGroup, int] = {}
        """How many copies of a group's events count towards the end of the window."""
        self._ends: dict[WatcherGroup, int] = {}
        """The last revision of each group that leaves the window early."""
        self._encoder = EventEncoder(revisions)
        self._unchecked_bytes: dict[EventSink, int] = {}
        """How much more each stream gets before it is asked again whether it accepts more."""
        self._spare_bytes = MAX_BUFFERED_BYTES
        self._spare_responses = RESPONSES_PER_SLICE

    def read(self, ready: _Ready) -> Row | None:
        """Finds each group's rows. If the first revision is too large, it returns its first row."""
        index: WatcherIndex[WatcherGroup] = WatcherIndex()
        for group in self._starts:
            index.add(group, group.subscription.key, group.subscription.range_end)
            if up_to_date := [each.next_revision for each in ready[group] if not each.is_behind]:
                self._separate[group] = _SeparateResponses(min(up_to_date), len(up_to_date))
            discount = len(up_to_date) - len(up_to_date) // _SEPARATE_COPIES_PER_COST
            self._copies[group] = max(1, len(ready[group]) - discount)
        start = min(self._starts.values())
        stored = rows_since(self._revisions, start)
        prev_kv = any(group.subscription.prev_kv for group in self._starts)
        rows: list[Row] = []
        copied_bytes = 0
        for rows in buffered_revisions(self._revisions, stored, prev_kv=prev_kv):
            for row in rows:
                copied_bytes += self._match(row, index)
            self._last_revision = rows[0].revision
            if copied_bytes >= _MAX_COPIED_BYTES or len(self._ends) == len(self._starts):
                break
        return None if rows else next(rows_since(self._revisions, start), None)

    def _match(self, row: Row, index: WatcherIndex[WatcherGroup]) -> int:
        """Adds a row to the groups that want it. Returns the cost of its copies, in bytes."""
        cost = 0
        for group in index.watchers_of(row.key):
            if row.revision >= self._starts[group] and group.subscription.passes_filters(row):
                if row.revision > self._ends.get(group, row.revision):
                    continue
                if group in self._separate and self._separate[group].fills_slice(row.revision):
                    self._ends[group] = row.revision
                self._rows[group].append(row)
                cost += _MATCH_COST_BYTES + len(row.kv) * self._copies[group]
        if not cost:
            return 0
        # Otherwise a window with many keys would be read again for every few of their watchers.
        self._spare_responses += 1
        return cost - len(row.kv)

    def send(self, ready: _Ready) -> Iterator[Pause]:
        """Sends the events. Groups that need a prev_kv from the disk get theirs after a Fetch."""
        uncached = [group for group in self._starts if not self._send_to_group(group)]
        if not uncached:
            return
        revisions = self._revisions
        stamps = self._encoder.uncached.values()
        fetch = Fetch(numbers_of(stamps), total_size(stamps))
        # Writes continue during a Fetch, so a watcher that always needs one never becomes synced.
        if not any(each.stream.awaits_progress for group in uncached for each in ready[group]):
            compacted = revisions.compacted
            yield fetch
            if fetch.kvs is None and revisions.compacted != compacted:
                return  # The rows may be gone.
        self._encoder.supply(fetch.kvs or revisions.rows.kvs(fetch.numbers))
        for group in uncached:
            self._send_to_group(group)

    def _send_to_group(self, group: WatcherGroup) -> bool:
        """Serves the group's first watchers in the window. Returns False if it lacks a prev_kv."""
        rows = self._rows[group]
        start = self._starts[group]
        last = self._ends.get(group, self._last_revision)
        if start > last or (rows and min(self._spare_bytes, self._spare_responses) <= 0):
            return True
        events = self._encoder.encode(rows, group.subscription.prev_kv)
        if events is None:
            return False
        waiting = (
            watcher
            for watcher in group.unsynced
            if start <= watcher.next_revision <= last and not watcher.stream.is_blocked
        )
        alike: dict[tuple[int, bool], list[RangeWatcher]] = {}
        for watcher in islice(waiting, RESPONSES_PER_SLICE if rows else WATCHERS_PER_SLICE):
            alike.setdefault((watcher.next_revision, watcher.is_behind), []).append(watcher)
        served: list[RangeWatcher] = []
        for (revision, is_behind), watchers in alike.items():
            first = bisect_left(rows, revision, key=_revision_of)
            if first == len(rows):
                served += watchers
            elif self._spare_bytes <= 0:
                continue
            elif is_behind:
                served += self._send(watchers, [(self._revisions.revision, events[first:])])
            else:
                served += self._send(watchers, _by_revision(rows[first:], events[first:]))
        if last == self._newest_revision:
            for watcher in served:
                watcher.is_behind = False
                watcher.is_replaying = False
        self._groups.advance(group, served, last, synced=last == self._revisions.revision)
        return True

    def _send(self, watchers: list[RangeWatcher], responses: _Responses) -> list[RangeWatcher]:
        """Sends each watcher all of `responses` or none. Returns the watchers that got them."""
        shared = SharedResponses(responses)
        size = shared.total_bytes
        further = len(responses) - 1
        served: list[RangeWatcher] = []
        separate = []
        for sharing in split_into_sends(
            watchers, shared.largest_bytes, _MAX_UNCHECKED_BYTES // size
        ):
            if self._spare_bytes <= 0:
                break
            stream = sharing[0].stream
            if not self._accepts(stream, size):
                continue
            if further and stream.can_join(sharing, shared):
                cost = size + further * _SHARED_WRITE_COST_BYTES
                stream.deliver_joined(sharing, shared)
            else:
                cost = size + further * RESPONSE_COST_BYTES
                del sharing[1 + self._spare_bytes // cost :]
                separate.append(sharing)
            served += sharing
            self._unchecked_bytes[stream] -= (size - shared.largest_bytes) * len(sharing)
            self._spare_bytes -= cost * len(sharing)
            self._spare_responses -= 1
        # In this order, all streams share the encoding of a response.
        for revision, events in responses if separate else ():
            for sharing in separate:
                sharing[0].stream.deliver(sharing, revision, events)
        self._spare_bytes -= further * RESPONSE_COST_BYTES  # Each response was encoded once.
        return served

    def _accepts(self, stream: EventSink, size: int) -> bool:
        """Returns whether a stream takes another send.

        One that has accepted a send is not asked again at once, or most of its events would be
        encoded and discarded repeatedly. But a slow client must not get a whole long window, and
        only joined sends are written early enough to show whether it is slow.
        """
        unchecked = self._unchecked_bytes.get(stream)
        if unchecked is not None and (unchecked > 0 or not stream.client.joins_responses):
            return unchecked > 0
        if not stream.client.accepts(size):
            return False
        self._unchecked_bytes[stream] = _MAX_UNCHECKED_BYTES
        return True


def _by_revision(rows: list[Row], events: list[bytes]) -> _Responses:
    """Divides the `events` of `rows` into one response for each revision."""
    remaining = iter(events)
    return [
        (revision, [next(remaining) for _ in same])
        for revision, same in groupby(rows, _revision_of)
    ]
