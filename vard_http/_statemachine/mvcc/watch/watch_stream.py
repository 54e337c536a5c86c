"""Implements one client's Watch stream (v3 contract 4).

A WatchStream handles create, cancel and progress requests, assigns watch IDs, and builds the
responses. Its watchers get their events from the member's WatchHub (watch_hub.py).
"""

from collections.abc import Callable, Iterator
from typing import Final, Protocol

from vard_http._protobuf import messages as pb
from vard_http._protobuf.messages import ResponseHeader, WatchResponse
from vard_http._statemachine.mvcc.keys.key_index import bounds
from vard_http._statemachine.mvcc.reads.pending import PendingResponse
from vard_http._statemachine.mvcc.watch.events import DeferredEvents
from vard_http._statemachine.mvcc.watch.watch_hub import WatchHub
from vard_http._statemachine.mvcc.watch.watcher import (
    RangeWatcher,
    SharedResponses,
    Subscription,
    WatchClient,
)

COMPACTED_REVISION: Final = -(1 << 64)
"""The next revision of a compacted watcher. It is lower than any that a client can send."""

_NO_WATCH_ID: Final = -1
"""etcd uses this ID in a response that does not belong to a particular watcher."""


class WatchShare(Protocol):
    """The part of the memory for watchers that a stream's client may use."""

    def take(self, size: int) -> bool: ...

    def give_back(self, size: int) -> None: ...


class WatchStream:
    """Handles the requests of one Watch stream and sends the responses of its watchers."""

    def __init__(
        self,
        hub: WatchHub,
        client: WatchClient,
        max_response: int,
        max_memory: int = 0,
        share: WatchShare | None = None,
    ) -> None:
        """Creates a stream. Responses above `max_response` bytes are fragmented where allowed.

        A watch is rejected if all watchers of the hub would take more than a nonzero `max_memory`.
        A `share` decides in its place.
        """
        self._max_memory = max_memory
        self._share = share
        self.client = client
        self._hub = hub
        self.max_response = max_response
        self._watchers: dict[int, RangeWatcher] = {}
        self._next_watch_id = 0
        self.awaits_progress = False
        self.unsynced_count = 0
        self.is_blocked = False

    def resume(self) -> None:
        """Marks the stream as no longer blocked.

        It must be called when the client may have stopped being busy, before `catch_up`.
        """
        self.is_blocked = False

    def close(self) -> None:
        """Removes all the stream's watchers from the hub."""
        for watcher in self._watchers.values():
            self._forget(watcher)
        self._watchers.clear()

    def receive(self, request: pb.WatchRequest) -> None:
        """Handles a request from the client. An empty request is ignored."""
        if request.create_request is not None:
            self._create(request.create_request)
        elif request.cancel_request is not None:
            self._cancel(request.cancel_request.watch_id)
        elif request.progress_request is not None:
            self.awaits_progress = True
            self.send_progress_if_synced()

    def reject(self, reason: str) -> None:
        """Responds to a create request that cannot be served."""
        self._send(
            WatchResponse(watch_id=_NO_WATCH_ID, created=True, canceled=True, cancel_reason=reason)
        )

    def _create(self, request: pb.WatchCreateRequest) -> None:
        # An empty key stands for the smallest possible key.
        request.key = request.key or b"\0"
        first, end = bounds(request.key, request.range_end)
        if end is not None and end <= first:
            self.reject("mvcc: watcher range is empty")
            return
        watch_id = request.watch_id
        if not watch_id:
            # Assign the next ID that the client has not chosen itself.
            while self._next_watch_id in self._watchers:
                self._next_watch_id += 1
            watch_id = self._next_watch_id
            self._next_watch_id += 1
        elif watch_id in self._watchers:
            self.reject("mvcc: duplicate watch ID provided on the WatchStream")
            return
        requested_start = request.start_revision
        revisions = self._hub.revisions
        # Zero means "from now on". As in etcd, a negative revision counts as compacted, except that
        # -1 also means "from now on" until the first compaction (`compacted` is -1 until then).
        if not requested_start or revisions.compacted <= requested_start < 0:
            request.start_revision = revisions.revision + 1
        watcher = RangeWatcher(watch_id, request, self, requested_start)
        if not self._admit(watcher.memory_bytes):
            self.reject("etcdserver: too many watches")
            return
        self._hub.memory_bytes += watcher.memory_bytes
        self._watchers[watch_id] = watcher
        self._send(WatchResponse(watch_id=watch_id, created=True))
        self._hub.add(watcher)

    def _admit(self, size: int) -> bool:
        if self._share is not None:
            return self._share.take(size)
        return not 0 < self._max_memory < self._hub.memory_bytes + size

    def cancel_unless(self, is_allowed: Callable[[Subscription], bool], reason: str) -> None:
        """Cancels the watchers whose keys the client may no longer read."""
        for watcher in list(self._watchers.values()):
            if not is_allowed(watcher.subscription):
                self._cancel(watcher.number, reason)

    def _cancel(self, watch_id: int, reason: str = "") -> None:
        watcher = self._watchers.pop(watch_id, None)
        if watcher is not None:
            self._forget(watcher)
            self._send(WatchResponse(watch_id=watch_id, canceled=True, cancel_reason=reason))
            # It may have been the last unsynced watcher.
            self.send_progress_if_synced()

    def _forget(self, watcher: RangeWatcher) -> None:
        self._hub.memory_bytes -= watcher.memory_bytes
        if self._share is not None:
            self._share.give_back(watcher.memory_bytes)
        # The hub has already removed a compacted watcher.
        if watcher.next_revision != COMPACTED_REVISION:
            self._hub.remove(watcher)

    def _send(self, response: WatchResponse) -> None:
        response.header = ResponseHeader(revision=self._hub.revisions.revision)
        self.client.send(response)

    def notify(self) -> None:
        """Sends progress notifications to idle watchers that want them. Runs once per interval."""
        for watcher in self._watchers.values():
            is_compacted = watcher.next_revision == COMPACTED_REVISION
            is_synced = not is_compacted and not self._hub.is_unsynced(watcher)
            has_started = watcher.start_revision <= self._hub.revisions.revision
            if watcher.progress_notify and watcher.quiet and is_synced and has_started:
                self._send(WatchResponse(watch_id=watcher.number))
            watcher.quiet = True

    # The hub calls these methods; see watcher.EventSink.

    def deliver(self, watchers: list[RangeWatcher], revision: int, events: list[bytes]) -> None:
        """Sends the same events to several watchers, in fragments if needed and allowed."""
        ids = []
        for watcher in watchers:
            watcher.quiet = False
            ids.append(watcher.encoded_id)
        self._hub.events += len(events) * len(watchers)
        header = ResponseHeader(revision=revision)
        limit = watchers[0].fragment_bytes
        if limit is not None:
            # The last response is not marked as a fragment.
            *fragments, events = _split_into_fragments(events, limit)
            for fragment in fragments:
                self.client.send(WatchResponse(header=header, fragment=True, events=fragment), ids)
        self.client.send(WatchResponse(header=header, events=events), ids)

    def can_join(self, watchers: list[RangeWatcher], responses: SharedResponses) -> bool:
        limit = watchers[0].fragment_bytes
        return self.client.joins_responses and (limit is None or responses.largest_bytes <= limit)

    def deliver_joined(self, watchers: list[RangeWatcher], responses: SharedResponses) -> None:
        """Sends the same responses to several watchers in one write."""
        for watcher in watchers:
            watcher.quiet = False
        self._hub.events += responses.event_count * len(watchers)
        self.client.send_joined(responses, tuple([watcher.encoded_id for watcher in watchers]))

    def deliver_large(
        self, watcher: RangeWatcher, revision: int, responses: list[DeferredEvents]
    ) -> None:
        """Sends the events of one large revision. All responses but the last are fragments."""
        watcher.quiet = False
        header_revision = self._hub.revisions.revision if watcher.is_behind else revision
        for events in responses:
            self._hub.events += events.count
            # The previous revision has to stay readable for prev_kv.
            pending = PendingResponse(self._hub.revisions, revision - 1)
            response = WatchResponse(
                header=ResponseHeader(revision=header_revision),
                watch_id=watcher.number,
                fragment=events is not responses[-1],
            )
            pending.defer(response, "events", events)
            pending.wrap(response)
            self.client.send_pending(pending)

    def compacted(self, watcher: RangeWatcher, revision: int) -> None:
        """Ends a watch whose events were compacted. Its ID stays taken until it is cancelled."""
        watcher.next_revision = COMPACTED_REVISION
        header = ResponseHeader()
        self.client.send(
            WatchResponse(
                header=header, watch_id=watcher.number, canceled=True, compact_revision=revision
            )
        )
        self.send_progress_if_synced()

    def send_progress_if_synced(self) -> None:
        """Responds to an outstanding progress request if all the stream's watchers are synced.

        A client resumes its watches at the revision after the one in the response. So no response
        is sent if that revision would precede the start revision of one of them.
        """
        if self.awaits_progress and not self.unsynced_count:
            self.awaits_progress = False
            resume_at = self._hub.revisions.revision + 1
            if all(watcher.start_revision <= resume_at for watcher in self._watchers.values()):
                self._send(WatchResponse(watch_id=_NO_WATCH_ID))


def _split_into_fragments(events: list[bytes], limit: int) -> Iterator[list[bytes]]:
    """Splits `events` into lists of at most `limit` bytes. A larger event gets its own list."""
    fragment: list[bytes] = []
    size = 0
    for event in events:
        if fragment and size + len(event) > limit:
            yield fragment
            fragment = []
            size = 0
        fragment.append(event)
        size += len(event)
    yield fragment
