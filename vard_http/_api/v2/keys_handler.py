"""Serves /v2/keys, with long polls and streams.

`keys` is the handler of that route. The member's listener has a fast path that needs no task: it
calls `V2Service.handle_keys` and `start_watch` itself.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import Final, Protocol

from vard_http._api.common.request import Credentials, Request, Response
from vard_http._api.v2.authorizer import WatchRights
from vard_http._api.v2.keys import Watch
from vard_http._api.v2.service import V2Service
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._listener.memory import LARGE_CALL_BYTES, MemoryBudget, Reservation
from vard_http._statemachine.protection import Identity
from vard_http._statemachine.v2 import Event, StoreError
from vard_http._statemachine.v2.watch import Watcher
from vard_http._util.futures import shielded

MAX_BACKLOG_EVENTS: Final = 100
"""As in etcd, this many events may be buffered for a watcher that does not read."""

MAX_UNSENT_BYTES: Final = 16 << 20
"""Limits the size of those events, which can be large. etcd limits only their number."""

MAX_UNSENT_BYTES_UNDER_PRESSURE: Final = 1 << 20
"""Replaces MAX_UNSENT_BYTES while all clients together buffer too much."""


class WatchWriter(Protocol):
    """Lists the parts of `net.handler.ResponseWriter` that a watch needs."""

    on_disconnect: Callable[[], object] | None

    @property
    def write_paused(self) -> bool: ...

    @property
    def unsent_bytes(self) -> int: ...

    @property
    def under_memory_pressure(self) -> bool: ...

    def respond(self, response: Response) -> None: ...

    def begin(self, block: bytes) -> None: ...

    def send(self, part: bytes) -> None: ...

    def end(self, part: bytes = b"") -> None: ...


async def keys(service: V2Service, request: Request) -> Response:
    """Reads, writes or watches a key. The response to a watch is a stream of its events."""
    size = len(request.body) + len(request.query)
    if size > LARGE_CALL_BYTES:
        result = await _handle_large(service, request, size)
    else:
        result = await service.handle_keys_async(request)
    if isinstance(result, Response):
        return result
    return watch_response(service, result, request.credentials)


def watch_response(service: V2Service, watch: Watch, credentials: Credentials) -> Response:
    """Starts a watch, and returns the stream of its events, or its rejection."""
    buffer = _EventBuffer(service.memory)
    start_watch(service, watch, credentials, buffer)
    assert buffer.response is not None
    return buffer.response


async def _handle_large(service: V2Service, request: Request, size: int) -> Response | Watch:
    """Counts the parsed value and its log entry until the outcome, even if the client leaves."""
    reservation = Reservation()
    service.memory.reserve(reservation, 2 * size, None, server_bytes=2 * size)
    task = asyncio.create_task(service.handle_keys_async(request))
    task.add_done_callback(lambda _: service.memory.release(reservation))
    return await shielded(task)


def start_watch(
    service: V2Service, watch: Watch, credentials: Credentials, writer: WatchWriter
) -> None:
    """Registers a v2 watcher and starts the response that carries its events."""
    service.meter.count_watch(watch.path, credentials, recursive=watch.recursive)
    client = watch.client or Identity(certificate_names=credentials.peer_names)
    if not _is_allowed(watch, service.open_watches.rights_of(client)):
        # The permissions have changed since the request was authorized.
        writer.respond(service.unauthorized())
        return
    stream = EventStream(writer, watch.stream, credentials)
    try:
        watcher = service.backend.watch(
            watch.path,
            recursive=watch.recursive,
            stream=watch.stream,
            since=watch.since,
            deliver=stream.deliver,
            on_gap=writer.end,
        )
    except StoreError as error:
        writer.respond(service.watch_error_response(error))
        return
    if watcher.hub is None:  # An event from the history has ended the watch.
        stream.continues = False
    else:
        watcher.owner = stream
        if service.limits.watchers and not service.watch_shares.take(credentials.address):
            watcher.cancel()
            writer.respond(service.too_many_watchers())
            return
        check = partial(_end_unless_allowed, watch, watcher, writer)
        service.open_watches.add(client, check)
        watcher.on_removed = partial(_forget, service, client, check, credentials.address)
    writer.on_disconnect = watcher.cancel
    writer.begin(service.success_headers(service.backend.store.index))
    stream.begin()


def _is_allowed(watch: Watch, rights: WatchRights) -> bool:
    return rights.may_watch(watch.path.removeprefix(KEYS_PREFIX), recursive=watch.recursive)


def _end_unless_allowed(
    watch: Watch, watcher: Watcher, writer: WatchWriter, rights: WatchRights
) -> None:
    """Ends a watch without an event. Its client then asks again, and learns the cause."""
    if not _is_allowed(watch, rights):
        watcher.cancel()
        writer.end()


def _forget(
    service: V2Service, client: Hashable, check: Callable[[WatchRights], None], address: str
) -> None:
    service.open_watches.remove(client, check)
    if service.limits.watchers:
        service.watch_shares.give_back(address)


@dataclass(slots=True, eq=False)
class EventStream:
    """Writes the events of a v2 watch: only the first, or all of them with `stream=true`.

    A stream ends when no more events will come: after one from the history, and when its client
    falls too far behind. etcd leaves it open in silence (v2 contract 10.3, 10.6).
    """

    _writer: WatchWriter
    continues: bool
    """Whether the response stays open after an event."""
    credentials: Credentials
    backlog: int = 0
    """Counts the events that were written since the client stopped keeping up."""
    _early: list[Event] | None = field(default_factory=list)
    """Holds the events that are delivered before `begin`. It is None afterwards."""

    def begin(self) -> None:
        """Starts writing events. Call it after the response's headers have been sent."""
        early = self._early
        self._early = None
        for event in early or ():
            self.deliver(event)

    def deliver(self, event: Event) -> bool:
        """Writes an event. Returns False if the store should drop the watcher."""
        if self._early is not None:
            self._early.append(event)
            return True
        writer = self._writer
        if not self.continues:
            # No limit is needed here: the connection reads no further request while it is paused.
            writer.end(event.to_json())
            return True
        self.backlog = self.backlog + 1 if writer.write_paused else 0
        if self.backlog and self._is_too_far_behind():
            writer.end()
            return False
        writer.send(event.to_json())
        return True

    def _is_too_far_behind(self) -> bool:
        pressure = self._writer.under_memory_pressure
        limit = MAX_UNSENT_BYTES_UNDER_PRESSURE if pressure else MAX_UNSENT_BYTES
        return self.backlog > MAX_BACKLOG_EVENTS or self._writer.unsent_bytes > limit


class _EventBuffer:
    """Implements `WatchWriter` with a `response` whose lines are the events that were written."""

    def __init__(self, memory: MemoryBudget) -> None:
        self.response: Response | None = None
        self.write_paused = False
        self.on_disconnect: Callable[[], object] | None = None
        self.unsent_bytes = 0
        self._memory = memory
        self._parts: deque[bytes] = deque()
        self._changed = asyncio.Event()
        self._ended = False
        self._aborted = False

    @property
    def under_memory_pressure(self) -> bool:
        return self._memory.under_pressure

    def respond(self, response: Response) -> None:
        self.response = response

    def begin(self, block: bytes) -> None:
        self.response = Response(200, block, lines=self._lines())

    def send(self, part: bytes) -> None:
        if self._ended:
            return
        self._parts.append(part)
        self.unsent_bytes += len(part)
        self._changed.set()
        if self.write_paused:
            self._memory.reserve(self, self.unsent_bytes, None)

    def end(self, part: bytes = b"") -> None:
        if part:
            self.send(part)
        self._ended = True
        self._changed.set()

    def abort(self) -> None:
        """Drops the buffered events to free their memory, and fails the response."""
        self._aborted = True
        self.end()
        self._parts.clear()
        self._memory.release(self)

    async def _lines(self) -> AsyncIterator[bytes]:
        try:
            while self._parts or not self._ended:
                if not self._parts:
                    self._memory.release(self)
                    self._changed.clear()
                    await self._changed.wait()
                    continue
                part = self._parts.popleft()
                self.unsent_bytes -= len(part)
                # Other code runs during the yield only if the server waits for the client.
                self.write_paused = True
                yield part
                del part  # An idle watch must not keep its last event.
                self.write_paused = False
            if self._aborted:
                raise BufferError("the client read the events too slowly")
        finally:
            self._memory.release(self)
            if self.on_disconnect is not None:
                self.on_disconnect()
                self.on_disconnect = None  # The watcher refers back to this buffer.
