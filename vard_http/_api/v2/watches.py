"""Starts the long polls and streams of /v2/keys, and writes their events."""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final

from vard_http._api.common.request import Credentials, Response
from vard_http._api.v2.authorizer import WatchRights
from vard_http._api.v2.delivery import EventDelivery
from vard_http._api.v2.keys import Watch
from vard_http._api.v2.service import V2Service
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._listener.handler import BodyWriter
from vard_http._statemachine.protection import Identity
from vard_http._statemachine.v2 import Event, StoreError
from vard_http._statemachine.v2.watch import Watcher

MAX_BACKLOG_EVENTS: Final = 100
"""As in etcd, this many events may be buffered for a watcher that does not read."""

MAX_UNSENT_BYTES: Final = 16 << 20
"""Limits the size of those events, which can be large. etcd limits only their number."""

MAX_UNSENT_BYTES_UNDER_PRESSURE: Final = 1 << 20
"""Replaces MAX_UNSENT_BYTES while all clients together buffer too much."""


def open_watch(
    service: V2Service, watch: Watch, credentials: Credentials
) -> EventStream | Response:
    """Registers a v2 watcher, and returns the stream of its events, or else the rejection.

    The caller begins the response, passes its writer to the stream, and finally cancels the stream.
    """
    service.meter.count_watch(watch.path, credentials, recursive=watch.recursive)
    client = watch.client or Identity(certificate_names=credentials.peer_names)
    if not _is_allowed(watch, service.open_watches.rights_of(client)):
        # The permissions have changed since the request was authorized.
        return service.unauthorized()
    stream = EventStream(watch.stream, credentials, service.delivery)
    try:
        watcher = service.backend.watch(
            watch.path,
            recursive=watch.recursive,
            stream=watch.stream,
            since=watch.since,
            deliver=stream.deliver,
            on_gap=stream.end,
        )
    except StoreError as error:
        return service.watch_error_response(error)
    if watcher.hub is None:  # An event from the history has ended the watch.
        stream.continues = False
    else:
        if service.limits.watchers and not service.watch_shares.take(credentials.address):
            watcher.cancel()
            return service.too_many_watchers()
        watcher.owner = stream
        stream.watcher = watcher
        guard = _Guard(service, watch, stream, client)
        guard.start()
        watcher.on_removed = guard.forget
    stream.headers = service.success_headers(service.backend.store.index)
    return stream


def _is_allowed(watch: Watch, rights: WatchRights) -> bool:
    return rights.may_watch(watch.path.removeprefix(KEYS_PREFIX), recursive=watch.recursive)


@dataclass(slots=True, eq=False)
class _Guard:
    """Ends a watch without an event when its client may no longer read its keys.

    The client then asks again, and learns the cause. But nobody has checked the password of a watch
    that began without authentication. So a client that has sent credentials is first identified
    again, and its events are held back meanwhile.
    """

    _service: V2Service
    _watch: Watch
    _stream: EventStream
    _client: Hashable
    """It is None while the client is being identified, and after the watcher's removal."""

    def start(self) -> None:
        self._service.open_watches.add(self._client, self._check)

    def forget(self) -> None:
        """Releases what the watcher has held."""
        self._stream.watcher = None  # The watcher refers back to the stream.
        self._stop()
        if self._service.limits.watchers:
            self._service.watch_shares.give_back(self._stream.credentials.address)

    def _stop(self) -> None:
        if self._client is not None:
            self._service.open_watches.remove(self._client, self._check)
            self._client = None

    def _check(self, rights: WatchRights) -> None:
        if _is_allowed(self._watch, rights):
            return
        credentials = self._stream.credentials
        if not credentials.authorization:
            self._stream.deny()
            return
        self._stop()
        self._stream.hold()
        try:
            self._service.authorizer.identify_watcher(self._watch, credentials, self._decide)
        except StoreError:  # Too many password checks are queued.
            self._stream.deny()

    def _decide(self, client: Hashable) -> None:
        if client is None or not _is_allowed(
            self._watch, self._service.open_watches.rights_of(client)
        ):
            self._stream.deny()
            return
        if self._stream.watcher is not None:  # A long poll may have its event already.
            self._client = client
            self.start()
        self._stream.release()


@dataclass(slots=True, eq=False)
class EventStream:
    """Writes the events of a v2 watch: only the first, or all of them with `stream=true`.

    A stream ends when no more events will come: after one from the history, and when its client
    falls too far behind. etcd leaves it open in silence (v2 contract 10.3, 10.6).
    """

    continues: bool
    """Whether the response stays open after an event."""
    credentials: Credentials
    _delivery: EventDelivery
    headers: bytes = b""
    """The header lines of the response, with the index at which the watch has begun."""
    watcher: Watcher | None = None
    backlog: int = 0
    """Counts the events that were written since the client stopped keeping up."""
    _writer: BodyWriter | None = None
    _early: list[Sequence[Event] | None] = field(default_factory=list)
    """Has the batches that come before `begin`, or during a `hold`. None stands for the end."""
    _is_held: bool = False

    def begin(self, writer: BodyWriter) -> None:
        """Starts writing events. Call it after the response's headers have been sent."""
        self._writer = writer
        self._write_early()

    def hold(self) -> None:
        """Writes no events until `release` or `deny`."""
        self._is_held = True

    def release(self) -> None:
        self._is_held = False
        self._write_early()

    def deny(self) -> None:
        """Ends the watch, and drops the events that have not been written."""
        self._early.clear()
        self._is_held = False
        self.cancel()
        self.end()

    def _write_early(self) -> None:
        while self._early and self._writer is not None and not self._is_held:
            events = self._early.pop(0)
            if events is None:
                self.end()
            elif not self.deliver(events):
                self.cancel()
                self._early.clear()

    def deliver(self, events: Sequence[Event]) -> bool:
        """Writes a batch of events at once. Returns False if the store should drop the watcher."""
        writer = self._writer
        if writer is None or self._is_held:
            has_room = sum(len(each or ()) for each in self._early) < MAX_BACKLOG_EVENTS
            self._early.append(events if has_room else None)
            return has_room
        if not self.continues:
            # No limit is needed here: the connection reads no further request while it is paused.
            writer.end(self._delivery.encode(events))
            return True
        if not writer.write_paused:
            self.backlog = 0
        elif self._is_too_far_behind(writer):
            writer.end()
            return False
        else:
            self.backlog += len(events)
        writer.send(self._delivery.encode(events))
        return True

    def end(self) -> None:
        """Ends the response without a further event."""
        if self._writer is None or self._is_held:
            self._early.append(None)
        else:
            self._writer.end()

    def cancel(self) -> None:
        """Unregisters the watcher, unless the store has dropped it already."""
        if self._is_held:
            self._writer = None  # The response is over before the decision.
        if self.watcher is not None:
            self.watcher.cancel()

    def _is_too_far_behind(self, writer: BodyWriter) -> bool:
        pressure = writer.under_memory_pressure
        limit = MAX_UNSENT_BYTES_UNDER_PRESSURE if pressure else MAX_UNSENT_BYTES
        return self.backlog >= MAX_BACKLOG_EVENTS or writer.unsent_bytes > limit
