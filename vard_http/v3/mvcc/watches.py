"""Watches: the changes of keys, complete and in order, to whoever asked for them (contract 4).

A watcher is in one of these states:

| state     | its next revision           | it gets                                      |
| --------- | --------------------------- | -------------------------------------------- |
| in step   | the store's next, or later  | each write's events as soon as it is applied |
| behind    | one of the past             | rows read from the store, some at a time     |
| compacted | one that can't be read any more | nothing, until it is cancelled           |

It starts behind if it asks for the past, and falls behind when its client takes no more: then only
its next revision is kept. So a slow client costs nobody memory, and no event is left out. Where
more than AT_ONCE watch what is written, the others fall behind, too, and get it in slices. So do
all watchers at a revision of more than MAX_ROWS or MAX_BYTES, whose events are read as they leave.

All watches together may take MAX_HELD bytes; more are refused.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Protocol

from vard_http.v3.mvcc.events import DeferredEvents, LargeRevision, encode_event
from vard_http.v3.mvcc.key_index import bounds
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.rows import Row
from vard_http.v3.mvcc.stamps import size_of
from vard_http.v3.mvcc.watcher_index import WatcherIndex, is_key_or_prefix
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.messages import ResponseHeader, WatchResponse
from vard_http.v3.pb.protobuf import encode

MAX_BUFFERED_ROWS: Final = 1000
MAX_BUFFERED_BYTES: Final = 4 << 20
"""Events of so many rows, or bytes, are held in memory at once."""

_EVENT_COST_BYTES: Final = 128
"""Passing an event to one more watcher costs about as much time as so many bytes of it."""


COMPACTED_REVISION: Final = -(1 << 64)
"""The next revision of a watcher whose events are gone; less than any that a client can name."""

WATCHERS_PER_SLICE: Final = 1000
"""Watchers that are told before other things have their turn."""

GROUPED_WATCHERS_PER_SEND: Final = 16
"""So many more of one stream, who get the same, take no longer than one."""

MAX_GROUP_BYTES: Final = 64 << 10
"""What is sent at once to watchers of one stream that get the same, or one response."""

MAX_WATCHER_MEMORY_BYTES: Final = 256 << 20

_WATCHER_BYTES: Final = 1 << 10
_RANGE_WATCHER_BYTES: Final = 24 << 10
"""So much counts for a range that is no prefix: each change is compared with it."""


class WatchClient(Protocol):
    """Who holds a stream of watches."""

    @property
    def busy(self) -> bool:
        """Whether it should be sent no more events for now."""

    def accepts(self, size: int) -> bool:
        """Tell whether it may be sent `size` bytes of events now. If not, it is `busy`."""

    def send_pending(self, response: PendingResponse) -> None:
        """Send a WatchResponse whose events are read as they leave."""

    def send(self, response: WatchResponse, numbers: Sequence[bytes] = (b"",)) -> None:
        """Send a response, once for each of `numbers`: watches, as `RangeWatcher.encoded_id`.

        A number behind the encoded response is a field of it, as protobuf merges messages.
        """


class RangeWatcher:
    """One watch of a stream."""

    def __init__(
        self,
        number: int,
        request: pb.WatchCreateRequest,
        stream: "WatchStream",
        start_revision: int,
    ) -> None:
        self.number = number
        self.encoded_id = encode(WatchResponse(watch_id=number))
        self.stream = stream
        self.key = request.key
        self.range_end = request.range_end
        self.next_revision = request.start_revision
        self.start_revision = start_revision
        """As the client asked for it. Progress must not take the client back before it."""
        self.prev_kv = request.prev_kv
        self.fragment_bytes = stream.max_response if request.fragment else None
        self.progress_notify = request.progress_notify
        self.quiet = True
        """Whether there was no event since the last look for `progress_notify`."""
        self._no_put = pb.FilterType.NOPUT in request.filters
        self._no_delete = pb.FilterType.NODELETE in request.filters

    @property
    def memory_bytes(self) -> int:
        """What it counts among the bytes of all watches."""
        kind = (
            _WATCHER_BYTES if is_key_or_prefix(self.key, self.range_end) else _RANGE_WATCHER_BYTES
        )
        return kind + len(self.key) + len(self.range_end)

    def wants(self, row: Row) -> bool:
        """Whether a change of its keys is for this watcher."""
        if row.revision < self.next_revision:
            return False
        return not (self._no_delete if row.deleted else self._no_put)

    def matches(self, row: Row) -> bool:
        """See events.Interest."""
        (first, end), key = bounds(self.key, self.range_end), row.key
        filtered = self._no_delete if row.deleted else self._no_put
        return not filtered and first <= key and (end is None or key < end)


class WatchHub:
    """All watchers of one member."""

    def __init__(self, revisions: Revisions) -> None:
        self.revisions = revisions
        self._synced: WatcherIndex[RangeWatcher] = WatcherIndex()
        self._unsynced: dict[RangeWatcher, None] = {}
        self._large: LargeRevision[RangeWatcher] | None = None
        self.memory_bytes = 0
        """Bytes of all watches that are not cancelled."""
        self.events = 0
        """How many were sent."""

    def __len__(self) -> int:
        return len(self._synced) + len(self._unsynced)

    def add(self, watcher: RangeWatcher) -> None:
        """Let a watcher have all events from its next revision on."""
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
        """How many watchers are behind."""
        return len(self._unsynced)

    def is_unsynced(self, watcher: RangeWatcher) -> bool:
        return watcher in self._unsynced

    @property
    def is_watched(self) -> bool:
        """Whether anybody has to be told of the next write."""
        return bool(self._synced)

    def publish(self, changes: Sequence[Row]) -> bool:
        """Tell of a write that was just applied; `changes` are of one revision.

        Whether `catch_up` has to tell some who take it.
        """
        revision, count = changes[0].revision, 0
        if len(changes) > 1 and len(self._within_limits(changes)) < len(changes):
            for watcher in list(self._synced):
                self._postpone(watcher, revision)
            return True
        told, _ = self._collect_events(self._synced, changes)
        for watchers, events in _group_watchers(told):
            count += 1 + len(watchers) // GROUPED_WATCHERS_PER_SEND
            stream = watchers[0].stream
            if count <= WATCHERS_PER_SLICE and stream.client.accepts(sum(map(len, events))):
                stream.deliver(watchers, revision, events)
                continue
            for watcher in watchers:
                self._postpone(watcher, revision)
        return count > WATCHERS_PER_SLICE

    def _postpone(self, watcher: RangeWatcher, revision: int) -> None:
        """Leave `revision` and all that follows to `catch_up`, for a watcher that is in step."""
        if watcher.next_revision <= revision:
            self.remove(watcher)
            watcher.next_revision = revision
            self._add_unsynced(watcher)

    def switch_store(self, revisions: Revisions) -> None:
        """Go on with another store, which is further than this one."""
        next_revision = self.revisions.revision + 1
        self.revisions, self._large = revisions, None
        for watcher in list(self._synced):
            self.remove(watcher)
            watcher.next_revision = max(watcher.next_revision, next_revision)
            self.add(watcher)

    def catch_up(self) -> bool:
        """Read on for those who are behind and take more; whether there is more to read."""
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
        if not rows and (first := next(self.revisions.since(start), None)) is not None:
            self._large = LargeRevision(self.revisions, ready, first)
            return True
        told, end = self._collect_events(ready, rows)
        refused = self._deliver(told)
        self._advance((watcher for watcher in ready if watcher not in refused), end)
        return any(not watcher.stream.client.busy for watcher in self._unsynced)

    def _deliver(self, told: dict[RangeWatcher, list[bytes]]) -> set[RangeWatcher]:
        """Send events to watchers that are behind; return those whose clients take none now."""
        refused: set[RangeWatcher] = set()
        sent: dict[WatchStream, int] = {}
        for watchers, events in _group_watchers(told):
            stream, size = watchers[0].stream, sum(map(len, events))
            # A stream is asked once, or most events would be prepared again and again in vain.
            if sent[stream] < MAX_BUFFERED_BYTES if stream in sent else stream.client.accepts(size):
                sent[stream] = sent.get(stream, 0) + size * len(watchers)
                stream.deliver(watchers, self.revisions.revision, events)
            else:
                refused.update(watchers)
        return refused

    def _advance(self, watchers: Iterable[RangeWatcher], end: int) -> None:
        """Note that watchers that are behind have had all up to revision `end`."""
        for watcher in watchers:
            if watcher.next_revision <= end and self.is_unsynced(watcher):
                self._remove_unsynced(watcher)
                watcher.next_revision = end + 1
                self.add(watcher)
                watcher.stream.send_progress_if_synced()

    def _continue_large_revision(self, large: LargeRevision[RangeWatcher]) -> None:
        """Measure a slice of a large revision; after the last, have its events sent."""
        if large.reader.is_open:
            if large.measure():
                return
            for watcher, responses in large.responses.items():
                if self.is_unsynced(watcher):  # else it was cancelled meanwhile
                    watcher.stream.deliver_large(watcher, large.revision, responses)
            self._advance(large.watchers, large.revision)
        large.reader.close()
        self._large = None

    def _within_limits(self, rows: Iterable[Row]) -> list[Row]:
        """Take the first whole revisions of `rows` whose events may be held in memory."""
        taken: list[Row] = []
        size = 0
        for row in rows:
            size += len(row.kv) + size_of(self.revisions.previous(row))
            if len(taken) >= MAX_BUFFERED_ROWS or size > MAX_BUFFERED_BYTES:
                return [one for one in taken if one.revision < row.revision]
            taken.append(row)
        return taken

    def _collect_events(
        self, watchers: WatcherIndex[RangeWatcher], rows: Sequence[Row]
    ) -> tuple[dict[RangeWatcher, list[bytes]], int]:
        """Return what each watcher gets of `rows`, and up to which revision.

        Each event is encoded once. Later revisions are left out once the events of all
        watchers together have MAX_BYTES.
        """
        found: dict[RangeWatcher, list[bytes]] = {}
        size, revision = 0, rows[0].revision if rows else self.revisions.revision
        for row in rows:
            if size >= MAX_BUFFERED_BYTES and row.revision > revision:
                break
            revision = row.revision
            plain = with_before = b""
            for watcher in watchers.watchers_of(row.key):
                if not watcher.wants(row):
                    continue
                if watcher.prev_kv:
                    event = with_before = with_before or encode_event(
                        row, self.revisions.before(row)
                    )
                else:
                    event = plain = plain or encode_event(row, None)
                found.setdefault(watcher, []).append(event)
                size += len(event) + _EVENT_COST_BYTES
        return found, revision


def _group_watchers(
    told: dict[RangeWatcher, list[bytes]],
) -> Iterator[tuple[list[RangeWatcher], list[bytes]]]:
    """Watchers of one stream that get the same events, as many as may be told at once."""
    groups: dict[tuple[object, ...], list[RangeWatcher]] = {}
    for watcher, events in told.items():
        # What comes in parts has to come to one watcher after the other.
        alone = watcher if watcher.fragment_bytes is not None else None
        groups.setdefault((watcher.stream, alone, *events), []).append(watcher)
    for watchers in groups.values():
        events = told[watchers[0]]
        most = max(1, MAX_GROUP_BYTES // sum(map(len, events)))
        for first in range(0, len(watchers), most):
            yield watchers[first : first + most], events


class WatchStream:
    """The watches of one client's stream: answers its requests, and numbers its watchers."""

    def __init__(self, hub: WatchHub, client: WatchClient, max_response: int) -> None:
        """A response of more than `max_response` bytes is divided, if the watch allows it."""
        self.client = client
        self._hub = hub
        self.max_response = max_response
        self._watchers: dict[int, RangeWatcher] = {}
        self._next_watch_id = 0
        self._progress_wanted = False
        self.unsynced_count = 0
        """How many of the watchers are behind."""

    def close(self) -> None:
        for watcher in self._watchers.values():
            self._forget(watcher)
        self._watchers.clear()

    def receive(self, request: pb.WatchRequest) -> None:
        """Carry out a request; one without content is ignored."""
        if request.create_request is not None:
            self._create(request.create_request)
        elif request.cancel_request is not None:
            number = request.cancel_request.watch_id
            if (watcher := self._watchers.pop(number, None)) is not None:
                self._forget(watcher)
                self._send(WatchResponse(watch_id=number, canceled=True))
                self.send_progress_if_synced()
        elif request.progress_request is not None:
            self._progress_wanted = True
            self.send_progress_if_synced()

    def reject(self, reason: str) -> None:
        """Answer a request for a watch that cannot be."""
        self._send(WatchResponse(watch_id=-1, created=True, canceled=True, cancel_reason=reason))

    def _create(self, request: pb.WatchCreateRequest) -> None:
        # An empty key stands for the first one there can be.
        request.key = request.key or b"\0"
        first, end = bounds(request.key, request.range_end)
        if end is not None and end <= first:
            self.reject("mvcc: watcher range is empty")
            return
        number = request.watch_id
        if not number:
            while self._next_watch_id in self._watchers:
                self._next_watch_id += 1
            number = self._next_watch_id
            self._next_watch_id += 1
        elif number in self._watchers:
            self.reject("mvcc: duplicate watch ID provided on the WatchStream")
            return
        # As in etcd, negative ones are of the past that is gone; but -1 is so from a compaction on.
        start, revisions = request.start_revision, self._hub.revisions
        if not start or revisions.compacted <= start < 0:
            request.start_revision = revisions.revision + 1
        watcher = RangeWatcher(number, request, self, start)
        if self._hub.memory_bytes + watcher.memory_bytes > MAX_WATCHER_MEMORY_BYTES:
            self.reject("etcdserver: too many watches")
            return
        self._hub.memory_bytes += watcher.memory_bytes
        self._watchers[number] = watcher
        self._send(WatchResponse(watch_id=number, created=True))
        self._hub.add(watcher)

    def _forget(self, watcher: RangeWatcher) -> None:
        self._hub.memory_bytes -= watcher.memory_bytes
        if watcher.next_revision != COMPACTED_REVISION:
            self._hub.remove(watcher)

    def _send(self, response: WatchResponse) -> None:
        response.header = ResponseHeader(revision=self._hub.revisions.revision)
        self.client.send(response)

    # What the hub calls.

    def deliver(self, watchers: list[RangeWatcher], revision: int, events: list[bytes]) -> None:
        """Send the same events to some watchers, to each in parts if they are too many for one."""
        for watcher in watchers:
            watcher.quiet = False
        self._hub.events += len(events) * len(watchers)
        header = ResponseHeader(revision=revision)
        numbers = [watcher.encoded_id for watcher in watchers]
        if (limit := watchers[0].fragment_bytes) is not None:
            *parts, events = _split_into_fragments(events, limit)
            for part in parts:
                self.client.send(WatchResponse(header=header, fragment=True, events=part), numbers)
        self.client.send(WatchResponse(header=header, events=events), numbers)

    def deliver_large(
        self, watcher: RangeWatcher, revision: int, responses: list[DeferredEvents]
    ) -> None:
        """Send the events of one large revision: all responses but the last are fragments."""
        watcher.quiet = False
        for events in responses:
            self._hub.events += events.count
            pending = PendingResponse(self._hub.revisions, revision - 1)
            response = WatchResponse(
                header=ResponseHeader(revision=self._hub.revisions.revision),
                watch_id=watcher.number,
                fragment=events is not responses[-1],
            )
            pending.defer(response, "events", events)
            pending.wrap(response)
            self.client.send_pending(pending)

    def compacted(self, watcher: RangeWatcher, revision: int) -> None:
        """End a watch whose events are gone; its number stays taken until it is cancelled."""
        watcher.next_revision = COMPACTED_REVISION
        header = ResponseHeader()
        self.client.send(
            WatchResponse(
                header=header, watch_id=watcher.number, canceled=True, compact_revision=revision
            )
        )
        self.send_progress_if_synced()

    def send_progress_if_synced(self) -> None:
        """Answer a request for progress once all watchers are in step.

        A client resumes its watches at the revision after the one it is told. So there is no
        response while that would be before the start of one of them.
        """
        if self._progress_wanted and not self.unsynced_count:
            self._progress_wanted = False
            resumed_at = self._hub.revisions.revision + 1
            if all(watcher.start_revision <= resumed_at for watcher in self._watchers.values()):
                self._send(WatchResponse(watch_id=-1))

    def notify(self) -> None:
        """Once an interval: tell watchers without events how far they are, if they want it."""
        for watcher in self._watchers.values():
            in_step = watcher.next_revision != COMPACTED_REVISION and not self._hub.is_unsynced(
                watcher
            )
            started = watcher.start_revision <= self._hub.revisions.revision
            if watcher.progress_notify and watcher.quiet and in_step and started:
                self._send(WatchResponse(watch_id=watcher.number))
            watcher.quiet = True


def _split_into_fragments(events: list[bytes], limit: int) -> Iterator[list[bytes]]:
    """`events` in lists of at most `limit` bytes, or of one."""
    part: list[bytes] = []
    size = 0
    for event in events:
        if part and size + len(event) > limit:
            yield part
            part, size = [], 0
        part.append(event)
        size += len(event)
    yield part
