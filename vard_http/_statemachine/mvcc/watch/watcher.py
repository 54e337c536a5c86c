"""Defines RangeWatcher, the state of a single v3 watch (v3 contract 4).

A WatchStream (watch_stream.py) creates watchers for its client, and the member's WatchHub
(watch_hub.py) decides which events each of them gets. The two protocols here describe where those
events go: first to the watcher's stream, and from there to the client.
"""

from collections.abc import Sequence
from typing import Final, Protocol

import msgspec

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc.keys.key_index import bounds
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.reads.pending import PendingResponse
from vard_http._statemachine.mvcc.watch.events import DeferredEvents
from vard_http._statemachine.mvcc.watch.watcher_index import is_key_or_prefix

_WATCHER_BYTES: Final = 1 << 10
"""A watcher of a key or a prefix is charged this much against the memory limit."""

_RANGE_WATCHER_BYTES: Final = 24 << 10
"""A watcher of any other range is charged more, because every change may be compared with it."""


class SharedResponses:
    """Holds the responses with events that several watchers get from one window of revisions."""

    def __init__(self, responses: list[tuple[int, list[bytes]]]) -> None:
        self.responses = responses
        """Has the revision for the header, and the encoded events, of each response."""
        sizes = [sum(map(len, events)) for _, events in responses]
        self.total_bytes = sum(sizes)
        self.largest_bytes = max(sizes)
        self.event_count = sum([len(events) for _, events in responses])
        self.encoded: object = None
        """The first client that sends the responses leaves their encoding here for the others."""

    def messages(self) -> list[pb.WatchResponse]:
        return [
            pb.WatchResponse(header=pb.ResponseHeader(revision=revision), events=events)
            for revision, events in self.responses
        ]


class WatchClient(Protocol):
    """Sends the responses of one watch stream to its client, and reports backpressure."""

    @property
    def busy(self) -> bool:
        """Returns whether the client should be sent no more events for now."""

    def accepts(self, size: int) -> bool:
        """Returns whether `size` bytes of events may be sent now. If not, it becomes `busy`."""

    def send_pending(self, response: PendingResponse) -> None:
        """Sends a WatchResponse whose events are read from storage while it is being sent."""

    def send(self, response: pb.WatchResponse, numbers: Sequence[bytes] = (b"",)) -> None:
        """Sends a response once for each of `numbers`, which are `RangeWatcher.encoded_id` values.

        Concatenated protobuf messages merge, so appending one to the encoded response sets its
        watch_id without encoding the events again.
        """

    @property
    def joins_responses(self) -> bool:
        """Returns whether `send_joined` may be called."""

    def send_joined(self, responses: SharedResponses, numbers: tuple[bytes, ...]) -> None:
        """Works like `send` for each of the responses, at little more than the cost of one."""


class EventSink(Protocol):
    """Describes what the hub needs from a watcher's stream. WatchStream implements it."""

    client: WatchClient
    max_response: int
    """A response with more bytes than this is fragmented, if the watch allows that."""
    unsynced_count: int
    """The hub maintains this count of the stream's unsynced watchers."""
    is_blocked: bool
    """The hub sets this when it finds the client busy, and asks no more until `resume`."""
    awaits_progress: bool
    """True while a progress request is outstanding."""

    def deliver(self, watchers: list[RangeWatcher], revision: int, events: list[bytes]) -> None:
        """Sends the same encoded events to several watchers of the stream."""

    def can_join(self, watchers: list[RangeWatcher], responses: SharedResponses) -> bool:
        """Returns whether `deliver_joined` may be called."""

    def deliver_joined(self, watchers: list[RangeWatcher], responses: SharedResponses) -> None:
        """Works like `deliver` for each of the responses, but in one write."""

    def deliver_large(
        self, watcher: RangeWatcher, revision: int, responses: list[DeferredEvents]
    ) -> None:
        """Sends the events of a revision that is too large to hold in memory."""

    def compacted(self, watcher: RangeWatcher, revision: int) -> None:
        """Cancels a watcher whose next events have been compacted."""

    def send_progress_if_synced(self) -> None:
        """Responds to an outstanding progress request if all the stream's watchers are synced."""


class Subscription(msgspec.Struct, frozen=True, gc=False):
    """Holds the options of a watch that determine its events."""

    key: bytes
    range_end: bytes
    prev_kv: bool
    no_put: bool
    no_delete: bool

    def passes_filters(self, row: Row) -> bool:
        return not (self.no_delete if row.deleted else self.no_put)


class RangeWatcher:
    """Holds one watch's key range, its options, and the next revision that it is to receive."""

    __slots__ = (
        "encoded_id",
        "fragment_bytes",
        "is_behind",
        "is_replaying",
        "next_revision",
        "number",
        "prev_kv",
        "progress_notify",
        "quiet",
        "start_revision",
        "stream",
        "subscription",
    )

    def __init__(
        self,
        number: int,
        request: pb.WatchCreateRequest,
        stream: EventSink,
        start_revision: int,
    ) -> None:
        self.number = number
        """The watch ID, which is unique within the stream."""
        self.encoded_id = encode(pb.WatchResponse(watch_id=number))
        self.stream = stream
        self.next_revision = request.start_revision
        self.is_behind = False
        """True from when it starts in the past or lags far, until it has caught up.

        Only then may revisions share a response, whose header has the store's revision.
        """
        self.is_replaying = False
        """True from when it is far behind until it has caught up. Other watchers go first."""
        self.start_revision = start_revision
        """What the client requested. A progress response must not move it back."""
        self.prev_kv = request.prev_kv
        self.fragment_bytes = stream.max_response if request.fragment else None
        self.progress_notify = request.progress_notify
        self.quiet = True
        """True if no event was sent in the current progress notification interval."""
        self.subscription = Subscription(
            request.key,
            request.range_end,
            request.prev_kv,
            no_put=pb.FilterType.NOPUT in request.filters,
            no_delete=pb.FilterType.NODELETE in request.filters,
        )

    @property
    def key(self) -> bytes:
        return self.subscription.key

    @property
    def range_end(self) -> bytes:
        return self.subscription.range_end

    @property
    def memory_bytes(self) -> int:
        """Returns what this watcher is charged against the memory limit of all watchers."""
        has_all_keys = self.key == self.range_end == b"\0"  # That is the empty prefix.
        is_indexed = has_all_keys or is_key_or_prefix(self.key, self.range_end)
        overhead = _WATCHER_BYTES if is_indexed else _RANGE_WATCHER_BYTES
        return overhead + len(self.key) + len(self.range_end)

    def wants(self, row: Row) -> bool:
        """Returns whether to send a change, given that its key is in the watched range."""
        return row.revision >= self.next_revision and self.subscription.passes_filters(row)

    def matches(self, row: Row) -> bool:
        """Returns whether a change passes the watcher's range and filters, at any revision."""
        first, end = bounds(self.key, self.range_end)
        key = row.key
        return self.subscription.passes_filters(row) and first <= key and (end is None or key < end)
