"""Serves one client's HTTP/2 connection: it converts the events of http2.py to calls.

A call is one request with its response. Here each is an `Http2Exchange`, which a `RequestHandler`
serves. A subclass adds gRPC calls, which may share the connection with those.

Responses to requests that arrive in one read leave in one write where possible. While the client
reads slowly or has closed the connection's window, its requests and large responses wait. If it
falls far behind, the server stops reading from it. The closed window of a stream delays only that
stream. Everything buffered for the client counts against the memory budget (memory.py).
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, Protocol, cast

from vard_http._gocompat.host_port import join_host_port
from vard_http._listener.addresses import remote_address
from vard_http._listener.fairness.queues import Flow
from vard_http._listener.handler import LARGE_WRITE_BYTES, RequestHandler
from vard_http._listener.http2 import (
    Connection,
    DataReceived,
    Event,
    Http2Error,
    RequestReceived,
    StreamEnded,
    StreamReset,
)
from vard_http._listener.http2_exchange import Http2Exchange
from vard_http._listener.http2_frames import CANCEL, INTERNAL_ERROR, NO_ERROR, PROTOCOL_ERROR
from vard_http._listener.http2_output import Stream
from vard_http._listener.http2_stalls import Stalls
from vard_http._listener.limits import ConnectionLimiter, UpgradedProtocol
from vard_http._listener.memory import CALL_OVERHEAD_BYTES, CHECK_INTERVAL_SECONDS
from vard_http._listener.tls import peer_common_names
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("wire")

MAX_UNSENT_BYTES: Final = 8 << 20
"""Once this many response bytes wait for a client, its further requests wait too.

This applies only while the connection's own window is closed, so that nothing could be sent anyway.
"""

BURST_SECONDS: Final = 0.005
"""A connection processes events for at most this long before it yields to the event loop."""

_MIN_ACCOUNTED_BYTES: Final = 16 << 10
"""A connection that holds no more than this is not charged to the memory budget."""


class StreamCall(Protocol):
    """Receives the events of one stream."""

    def receive(self, data: bytes) -> None:
        """Handles a part of the request's body."""

    def half_close(self) -> None:
        """Handles the end of the request's body."""

    def resume(self) -> None:
        """Continues a response that waited for the client to read."""

    def close(self) -> None:
        """Abandons the call, and removes it from its connection."""


class Http2Connection(UpgradedProtocol):
    """Implements the asyncio protocol for one client. Times are on the event loop's clock.

    Without a `handler`, HTTP requests are rejected. A subclass may pass its own `http2`.
    """

    flow: Flow

    def __init__(
        self,
        limiter: ConnectionLimiter,
        handler: RequestHandler | None,
        http2: Connection | None = None,
    ) -> None:
        self._limiter = limiter
        self._handler = handler
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self.http2 = http2 or Connection(max_streams=limiter.max_streams)
        self.calls: dict[int, StreamCall] = {}
        """Maps stream ids to open calls."""

        # The client.
        self.address = ""
        """Its IP address, or empty on a Unix socket."""
        self.peer = "unix"
        """Its address and port."""
        self.secure = False
        self.certificate_names: tuple[bytes, ...] = ()
        """The common names in its certificate, if certificates identify users."""
        self._by_certificate = handler is not None and handler.client_cert_auth
        self.last_received_at = self._loop.time()

        # Input.
        self._events: deque[Event] = deque()
        """These events wait to be processed. The socket is not read until they are."""
        self._processing_scheduled = False
        self._reading = True
        self._postponed: OrderedDict[int, Callable[[], object]] = OrderedDict()
        """These execute complete requests that wait until the client has read more responses."""

        # Output.
        self._writing_paused = False
        self._flush_pending = False
        self._unflushed_bytes = 0
        self._blocked: dict[int, None] = {}
        """This ordered set has the ids of streams that wait until the connection is not full."""

        # Memory accounting.
        self.memory = limiter.memory
        self.held_bytes = 0
        """Open calls hold this many bytes of requests and queued responses."""
        self.incomplete_bytes = 0
        """This part of `held_bytes` waits for the client to send or read."""
        self._progress_bytes = 0
        """This many bytes were received or written since progress was last reported."""
        self._accounted = False
        """True while the connection has a reservation in the memory budget."""
        self._waits_for_memory = False
        self.stalls = Stalls(self.http2)
        self._stall_timer: asyncio.TimerHandle | None = None
        # A cancelled call costs no more than a served one, unless such calls pile up.
        self.http2.limits_cancellations = lambda: (
            limiter.memory.abandoned.size > limiter.memory.limit // 2
        )

    def get_extra_info(self, name: str) -> Any:
        """Returns what the transport does, or None once that is closed."""
        return None if self._transport is None else self._transport.get_extra_info(name)

    # The asyncio protocol.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.secure = transport.get_extra_info("sslcontext") is not None
        if remote := remote_address(transport):
            self.address = remote[0]
            self.peer = join_host_port(*remote)
        if self._by_certificate:
            self.certificate_names = peer_common_names(transport)
        self.flow = self._limiter.fairness.new_flow(self.address, self.certificate_names)
        self.flush_soon()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._limiter.remove(self)
        self.memory.release(self)
        self.memory.stop_waiting(self._memory_freed)
        self.memory.unread_streams.pop(self, None)
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        self._events.clear()
        self._postponed.clear()
        for call in list(self.calls.values()):
            call.close()
        # A call that still waits in some queue refers to the connection.
        output = self.http2.output
        for stream in list(output.streams.values()):
            output.close(stream)

    def pause_writing(self) -> None:
        self._writing_paused = True
        self._account_memory()
        self._update_reading()

    def resume_writing(self) -> None:
        self._writing_paused = False
        self._process_events()

    def data_received(self, data: bytes) -> None:
        self.last_received_at = self._loop.time()
        self._progress_bytes += len(data)
        self.stalls.silent_seconds = 0.0
        http2 = self.http2
        idle = not http2.output.streams
        try:
            self._events += http2.receive(data)
            if http2.pings:
                self._check_pings(http2.pings, idle=idle)
                http2.pings = 0
        except Http2Error as error:
            log.debug("closing connection after HTTP/2 error", peer=self.peer, reason=str(error))
            self._close()
        else:
            self._process_events()

    def _close(self) -> None:
        self._events.clear()
        self.flush()
        if self._transport is not None:
            self._transport.close()

    def _check_pings(self, count: int, *, idle: bool) -> None:
        """Accepts any PINGs, as Go's HTTP server does. A subclass may raise Http2Error."""

    def abort(self) -> None:
        """Closes the connection immediately, discarding unsent data."""
        if self._transport is not None:
            self._transport.abort()

    # Events.

    def _process_events(self) -> None:
        """Processes events in the client's time slice, then continues the waiting calls."""
        self._flush_pending = True  # The flush below covers everything that is sent until then.
        events = self._events
        try:
            if events and self.flow.client.slice_left > 0:
                self._process_burst()
            while self._postponed and not self.is_full:
                _, execute = self._postponed.popitem(last=False)
                execute()
            if self._blocked and not self.is_full:
                self._unblock()
            if self._postponed or self._blocked:
                self._wait_for_memory()
        except Exception:
            log.exception("a connection failed", peer=self.peer)
            self.abort()
        self.flush()
        # A connection that already has a reservation has just updated it in `flush`.
        if not self._accounted and (self.http2.output.streams or self.http2.partial_bytes):
            self._account_memory()
        if events or self._writing_paused or not self._reading:
            self._update_reading()
        if events:
            self._process_soon()

    def _process_burst(self) -> None:
        events = self._events
        client = self.flow.client
        started = clocks.monotonic()
        burst_end = started + min(client.scheduler.slice_seconds, BURST_SECONDS)
        while events:
            event = events.popleft()
            if type(event) is RequestReceived:
                self._handle_request(event)
            else:
                self._dispatch_to_call(event)
            if events and clocks.monotonic() > burst_end:
                break
        client.spend(clocks.monotonic() - started)

    def _process_soon(self) -> None:
        if not self._processing_scheduled:
            self._processing_scheduled = True
            self.flow.client.defer(self._process_scheduled)

    def _process_scheduled(self) -> None:
        self._processing_scheduled = False
        self._process_events()

    def _handle_request(self, event: RequestReceived) -> None:
        """Starts the exchange for a new request."""
        if self._handler is None:
            self.http2.output.reset(event.stream, PROTOCOL_ERROR)
            return
        exchange = Http2Exchange(self, event.stream, self._handler)
        self.calls[event.stream.id] = exchange
        exchange.start(self.http2.complete_head(event))
        if event.body is not None:
            exchange.receive(event.body)
            exchange.half_close()

    def _dispatch_to_call(self, event: Event) -> None:
        """Passes an event to the call on its stream, if that is still open."""
        call = self.calls.get(event.stream.id)
        if call is None:
            return
        if isinstance(event, DataReceived):
            call.receive(event.data)
        elif isinstance(event, StreamEnded):
            call.half_close()
        elif isinstance(event, StreamReset):
            call.close()
        else:  # StreamDrained
            call.resume()

    def requeue_stream(self, stream: Stream) -> None:
        """Continues with a stream's buffered messages before any later event."""
        self._events.appendleft(DataReceived(stream, b""))

    def resume_requests(self, stream: Stream) -> None:
        """Continues with the buffered messages of a stream whose handler had paused them."""
        self._events.append(DataReceived(stream, b""))
        self._process_soon()

    def postpone(self, stream: Stream, execute: Callable[[], object]) -> None:
        """Calls `execute` once the connection is no longer full."""
        self._postponed[stream.id] = execute

    def remove_call(self, stream: Stream) -> None:
        """Forgets the call on `stream`, which has closed."""
        del self.calls[stream.id]
        if self.stalls.bodies:
            self.stalls.bodies.pop(stream, None)
        if self._blocked or self._postponed:
            self._blocked.pop(stream.id, None)
            self._postponed.pop(stream.id, None)
            self._process_soon()  # A reset may have freed what they are waiting for.

    # Backpressure and memory.

    @property
    def is_full(self) -> bool:
        """Returns whether the client must read some responses before it is sent more."""
        output = self.http2.output
        unsent = output.unsent_bytes
        if self._writing_paused or unsent <= LARGE_WRITE_BYTES:
            return self._writing_paused
        if output.window > 0:
            # Only single streams are unread. Those are reset long before they take this much,
            # unless the client opens thousands at once.
            return unsent > self.memory.limit // 2
        return unsent > MAX_UNSENT_BYTES or self.memory.delays(self.address)

    @property
    def is_far_behind(self) -> bool:
        """Returns whether the client has so much to read that the server stops reading from it."""
        return self.transport_backlog > MAX_UNSENT_BYTES

    def blocks(self, stream: Stream) -> bool:
        """Returns whether the connection is full. If so, the stream's call is resumed later."""
        full = self.is_full
        if full:
            self._blocked[stream.id] = None
            self._wait_for_memory()
        return full

    def _unblock(self) -> None:
        blocked = self._blocked
        self._blocked = {}
        for stream_id in blocked:
            call = self.calls.get(stream_id)
            if call is not None:
                call.resume()

    def _wait_for_memory(self) -> None:
        """Resumes when memory congestion ends, which may happen while this client is silent."""
        if self.memory.congested and not self._waits_for_memory:
            self._waits_for_memory = True
            self.memory.when_uncongested(self._memory_freed)

    def _memory_freed(self) -> None:
        self._waits_for_memory = False
        if self._transport is not None:
            self._process_events()

    def _update_reading(self) -> None:
        """Pauses or resumes reading from the socket."""
        # Paused writing alone does not stop reading: a large response keeps writing paused, and
        # other calls must get through meanwhile.
        should_read = not self._events and not self.is_far_behind
        if should_read != self._reading and self._transport is not None:
            self._reading = should_read
            if should_read:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()

    @property
    def transport_backlog(self) -> int:
        """Returns the size of the transport's write buffer, or 0 if it is too small to matter."""
        if self._writing_paused and self._transport is not None:
            return self._transport.get_write_buffer_size()
        return 0

    def _account_memory(self) -> None:
        """Updates this connection's reservation in the memory budget."""
        # Some bytes wait for the client to send or read, and the others wait for the server.
        http2 = self.http2
        blocking_bytes = self.incomplete_bytes + http2.partial_bytes + self.transport_backlog
        client_bytes = blocking_bytes + http2.output.unsent_bytes
        if (client_bytes or self.stalls.bodies) and self._stall_timer is None:
            self._check_stalls_soon()
        server_bytes = (
            self.held_bytes - self.incomplete_bytes + CALL_OVERHEAD_BYTES * len(self.calls)
        )
        total = client_bytes + server_bytes
        if total > _MIN_ACCOUNTED_BYTES and self._transport is not None:
            self._accounted = True
            progressed = self._progress_bytes >= LARGE_WRITE_BYTES
            if progressed:
                self._progress_bytes = 0
            elif not blocking_bytes and http2.output.window > 0:
                progressed = True  # Only single streams stall, and they can be reset instead.
            self.memory.reserve(
                self,
                total,
                None,
                server_bytes=server_bytes,
                progressed=progressed,
                address=self.address,
            )
            self.http2.narrow_window = self.memory.under_pressure
        elif self._accounted:
            self._accounted = False
            self.http2.narrow_window = False
            self.memory.release(self)

    # Stalled clients.

    def _check_stalls_soon(self) -> None:
        if self._transport is not None:
            self._stall_timer = self._loop.call_later(CHECK_INTERVAL_SECONDS, self._check_stalls)
            self.memory.unread_streams[self] = self._unread_streams

    def _check_stalls(self) -> None:
        """Ends the requests that have timed out, and the connection if it has no other use."""
        self._stall_timer = None
        del self.memory.unread_streams[self]
        if self._reading:
            self.stalls.advance(CHECK_INTERVAL_SECONDS)
        timed_out = self.stalls.timed_out_bodies()
        for stream in timed_out:
            self._reset(stream, CANCEL)
        if self.stalls.connection_timed_out:
            self.abort()
        elif timed_out and not self.http2.output.streams:
            self.http2.go_away(NO_ERROR, "request timed out")
            self._close()
        self._account_memory()

    def _unread_streams(self) -> Iterator[tuple[int, Callable[[], None]]]:
        for stream in self.stalls.unread_streams():
            # After this code etcd's client resumes its watches, which it does not after CANCEL.
            yield stream.unsent_bytes, partial(self._reset, stream, INTERNAL_ERROR)

    def _reset(self, stream: Stream, code: int) -> None:
        self.http2.output.reset(stream, code)
        self._dispatch_to_call(StreamReset(stream))
        self._account_memory()
        self._process_soon()

    # Output.

    def flush_soon(self, size: int = 0) -> None:
        """Schedules one write for all frames of this event loop iteration.

        `size` is the number of bytes just added. Large amounts are written immediately, because
        only a write reveals backpressure.
        """
        self._unflushed_bytes += size
        if self._unflushed_bytes > LARGE_WRITE_BYTES:
            self.flush()
            if not self._accounted:  # Otherwise `flush` has done it.
                self._account_memory()
        elif not self._flush_pending:
            self._flush_pending = True
            self._loop.call_soon(self.flush)

    def flush(self, *, pongs: bool = False) -> None:
        """Writes the pending frames. With `pongs`, it includes delayed PING acknowledgements."""
        self._flush_pending = False
        self._unflushed_bytes = 0
        output = self.http2.output
        if (output.frames or output.pongs) and self._transport is not None:
            data = output.take(with_pongs=pongs)
            if data and not self._transport.is_closing():
                self._progress_bytes += len(data)
                self._transport.write(data)
            if output.pongs:
                self._pong_soon()
        if self._accounted or output.unsent_bytes:
            self._account_memory()

    def _pong_soon(self) -> None:
        """Sends the PING acknowledgements that `output` has delayed. A subclass may wait longer."""
        self.flush(pongs=True)
