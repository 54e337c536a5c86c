"""Reads requests from an HTTP/1 connection and passes them to a `RequestHandler`.

Every HTTP port uses `Http1Connection`, so all requests are parsed and validated by the same rules.
Its base class (http1_writer.py) writes the responses. A connection is in one of these states:

| state    | meaning                        | incoming bytes are   | the state ends with       |
| -------- | ------------------------------ | -------------------- | ------------------------- |
| HEAD     | waiting for a request head     | parsed               | a complete head           |
| BODY     | the head is valid              | parsed               | a complete body           |
| HANDLING | the request waits or is served | buffered, to a limit | `respond` or `begin`      |
| STREAM   | a streamed response has begun  | buffered, to a limit | `end` or the client's EOF |
| CLOSING  | the last response was written  | discarded            | the close of the socket   |

If the handler does not need a request's body, a short body is read and discarded. A long one is
not waited for: the connection closes after the response. A duplex request is served from its head
on, and its handler takes the body from the buffer during HANDLING and STREAM. If the response
ends first, the rest of the body is discarded in the state BODY, without a head.

If the client leaves while a write or a pipelined request is waiting, the connection goes on as
after a half-close. It discards the responses, and skips all further reads (departure.py).

The connection guarantees that:

- the handler has at most one of its requests at a time, and no invalid one, nor a partial one
  unless it is duplex;
- responses are written in the order of the requests, and none after the connection is lost;
- a client cannot make the server buffer bytes or wait without a limit (memory.py);
- one client cannot monopolize the event loop (fairness/, MAX_REQUESTS_PER_ITERATION).

The handler sees only the `ResponseWriter` interface (handler.py), which HTTP/2 implements too. A
connection that starts with the HTTP/2 preface is handed over before any request,
and a handler can hand one over to a WebSocket with `switch_protocols`.
"""

import asyncio
import sys
from collections.abc import Callable
from functools import partial
from typing import Final, cast

from vard_http._listener.addresses import remote_address
from vard_http._listener.body import BodyReader, BrokenBody, BrokenBodyError
from vard_http._listener.charges import Charge
from vard_http._listener.departure import DEADLINE_SECONDS, DiscardingTransport, RecordedDeparture
from vard_http._listener.fairness.queues import Flow
from vard_http._listener.handler import (
    BODY_TIMEOUT_SECONDS,
    HEAD_TIMEOUT_SECONDS,
    LARGE_WRITE_BYTES,
    TOO_MANY_REQUESTS,
    RequestHandler,
    Routed,
)
from vard_http._listener.http1 import MAX_DISCARDED_BYTES, BadRequest, Hangup, Head, find_head_end
from vard_http._listener.http1_writer import Http1Writer, State
from vard_http._listener.http2 import PREFACE
from vard_http._listener.http2_connection import Http2Connection
from vard_http._listener.limits import ConnectionLimiter, UpgradedProtocol
from vard_http._listener.memory import LARGE_CALL_BYTES
from vard_http._listener.render import CONTINUE
from vard_http._listener.responses import Headers, Response, header_block
from vard_http._listener.tls import peer_common_names
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("wire")

MAX_READ_AHEAD_BYTES: Final = 256 << 10
"""Reading pauses when this many bytes of pipelined requests wait behind the current one."""

MAX_REQUESTS_PER_ITERATION: Final = 64
"""A connection yields to the event loop after serving this many pipelined requests."""

LINGER_SECONDS: Final = 0.5
"""A client has this long to read the last response before the socket is closed."""

_FIRST_PROBE_SECONDS: Final = 0.01

_SKIPPED: Final = Response(204, ())
"""Takes the place of a read whose client has left."""

# The hot path reads these, because a global is faster than an attribute of an enum.
_HEAD: Final = State.HEAD
_BODY: Final = State.BODY
_HANDLING: Final = State.HANDLING
_STREAM: Final = State.STREAM
_CLOSING: Final = State.CLOSING


class Http1Connection(asyncio.Protocol, Http1Writer):
    """Serves one client's connection, provided that `limiter` admits it."""

    # With 30 or more attributes in its `__dict__`, CPython needs 1.3 KB more for each instance.
    __slots__ = (
        "_after_post",
        "_body",
        "_charge",
        "_eof",
        "_flow",
        "_has_left",
        "_has_reservation",
        "_head_cache",
        "_input_arrived",
        "_is_first_request",
        "_processing",
        "_repeated_end",
        "_request_bytes",
        "_scanned",
        "_secure",
        "departure",
    )

    _flow: Flow

    def __init__(self, handler: RequestHandler, limiter: ConnectionLimiter) -> None:
        Http1Writer.__init__(self, handler, limiter)
        self._secure = False
        self._head_cache: dict[bytes, Routed] = handler.head_cache[False]
        self._scanned = 0
        """Counts the buffered bytes that were already searched for the end of the head."""
        self._is_first_request = True
        self._repeated_end: bytes | None = None
        """A request that ends like this may repeat an earlier GET; see `Repeater`."""
        self._after_post = False
        self._body: BodyReader | None = None
        self._has_reservation = False
        self._request_bytes = 0
        """The memory of the request that the handler has, if it is large."""
        self._charge: Charge | None = None
        self._processing = False
        self._eof = False
        self._has_left = False
        self.departure = RecordedDeparture()
        self._input_arrived: asyncio.Event | None = None
        """Exists while the body of a duplex request is being read."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._secure = transport.get_extra_info("sslcontext") is not None
        self._head_cache = self._handler.head_cache[self._secure]
        if remote := remote_address(transport):
            self.address = remote[0]
        if self._secure and self._handler.client_cert_auth:
            self.peer_names = peer_common_names(transport)
        self._flow = self._limiter.fairness.new_flow(self.address, self.peer_names)
        if not self._limiter.admit(self, self.address):
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self.departure.record()
        if not self._has_left and self._may_have_writes():
            self._continue_without_client()
            return
        self._transport = None
        self._limiter.remove(self)
        self._limiter.memory.release(self)
        self._buffer.clear()
        if self._request_bytes:
            self._charge = self._limiter.memory.abandoned.add(self._request_bytes)
        if self.ticket is not None:
            self.ticket.abandon()
        self._eof = True
        if self._input_arrived is not None:
            self._input_arrived.set()
        self._notify_drained()
        self._cancel()

    def _may_have_writes(self) -> bool:
        """Returns whether the current request is a write, or further requests are buffered."""
        if self._transport is None or self._state is _CLOSING:
            return False
        return bool(self._buffer) or (self._state is _HANDLING and self._is_write())

    def _is_write(self) -> bool:
        if self._head is None or type(self._route) is Response:
            return False
        return self._handler.is_write(self._head, self._route)

    def _continue_without_client(self) -> None:
        """Works off the requests that have arrived. All limits count the connection until then."""
        assert self._transport is not None
        self._has_left = True
        self._transport = transport = DiscardingTransport(self._transport, self.connection_lost)
        self.write_paused = False
        self._notify_drained()
        self._update_reservation()
        if not self.eof_received():
            transport.close()

    def pause_writing(self) -> None:
        self.write_paused = True
        self._update_reservation()

    def resume_writing(self) -> None:
        self.write_paused = False
        self._progress_bytes += LARGE_WRITE_BYTES
        if self._state in (_HEAD, _BODY) and self._transport is not None:
            self._transport.resume_reading()
        self._notify_drained()
        self._process_buffer()
        self._update_reservation()

    def eof_received(self) -> bool:
        """Handles a half-close. Returns True to keep the connection open for a pending response."""
        self._eof = True
        self.departure.record()
        if self._input_arrived is not None:
            self._input_arrived.set()
        if self._state is _STREAM and self.on_disconnect is not None:
            self._cancel()
            self.end()
        elif self._state is _HANDLING and self._handler.may_wait_forever(self._route):
            self.abort()
        elif self._state is _HANDLING and not (self._secure or self._has_left):
            self._probe_soon(_FIRST_PROBE_SECONDS)
        elif self._state is _BODY or (self._state is _HEAD and self._buffer):
            self._process_buffer()
        has_work = self._state not in (_HEAD, _BODY) or bool(self._buffer)
        # A TLS transport cannot stay half-open.
        return has_work and (self._has_left or not self._secure)

    def _enter_stream(self) -> None:
        super()._enter_stream()
        if self._eof:
            # The half-close came before there was a stream. What that has at once is still sent.
            asyncio.get_running_loop().call_soon(self._end_half_closed_stream)

    def _end_half_closed_stream(self) -> None:
        if self._state is _STREAM:
            self.eof_received()

    def _probe_soon(self, seconds: float) -> None:
        asyncio.get_running_loop().call_later(seconds, self._probe, 2 * seconds)

    def _probe(self, next_seconds: float) -> None:
        """Finds out whether a client has half-closed or left, if its read could still be dropped.

        Both look the same until something is sent. A closed socket then answers with a reset,
        which fails the next write.
        """
        if self._state is not _HANDLING or self._head is None or self._is_write():
            return
        is_queued = self.ticket is not None and self.ticket.is_waiting
        if (is_queued or self._head.method == b"GET") and self._send_byte_early():
            self._probe_soon(next_seconds)

    def data_received(self, data: bytes) -> None:
        state = self._state
        if state is _HEAD and not (self._buffer or self.write_paused):
            try:
                if self._serve_at_once(data):
                    return
            except Exception:
                self._fail()
                return
        elif state is _CLOSING:
            return
        self._buffer += data
        self._progress_bytes += len(data)
        if state is _HEAD or state is _BODY:
            self._process_buffer()
        elif self._input_arrived is not None:
            self._input_arrived.set()
        if self._buffer or self._has_reservation or self._state is _BODY:
            if (
                len(self._buffer) > MAX_READ_AHEAD_BYTES
                and not self._expects_input
                and self._transport is not None
            ):
                self._transport.pause_reading()
            self._update_reservation()

    def _serve_at_once(self, data: bytes) -> bool:
        """Serves `data` if it is exactly one request, and such a head has been parsed before."""
        handler = self._handler
        repeater = handler.repeater
        end = self._repeated_end
        if repeater and end and data.endswith(end) and (response := repeater.answer(data, end)):
            self._state = _HANDLING
            self._after_post = False
            self._send_success(response)
            return True
        lines, blank_line, body = data.partition(b"\r\n\r\n")
        raw = lines + blank_line
        cached = self._head_cache.get(raw) or handler.route_like_cached(raw, self._secure)
        if cached is None or cached[0].fields.length != len(body):
            return False
        self._head, self._route = cached
        if repeater and not (body or self._is_first_request):
            self._repeated_end = repeater.repeatable_end(*cached) or end
        self._serve(body)
        return True

    @property
    def _expects_input(self) -> bool:
        """Returns whether the connection cannot make progress until the client sends more."""
        return self._state in (_HEAD, _BODY) and not self.write_paused

    def _update_reservation(self) -> None:
        """Reports the buffered bytes, and the client's timeout if any, to the memory budget."""
        transport = self._transport
        if transport is None:
            return
        size = len(self._buffer) + self._request_bytes + self._response_bytes
        server_bytes = self._request_bytes
        if self._buffer and self._state is _HANDLING and self._awaits_handler():
            # Otherwise pipelined requests could cause the congestion that the first one waits out.
            server_bytes += len(self._buffer)
        if self._state is _BODY and self._body is not None and self._head is not None:
            size += self._head.memory_bytes + len(self._body.data)
        if self.write_paused:
            size += transport.get_write_buffer_size()
        timeout = None
        if self._has_left:
            timeout = DEADLINE_SECONDS
        elif self._expects_input and self._state is _BODY:
            timeout = BODY_TIMEOUT_SECONDS
        elif self._expects_input and self._buffer:
            timeout = HEAD_TIMEOUT_SECONDS
        # Every piece of a body restarts the timeout. A head has one deadline for all its pieces.
        restart = self._state is _BODY or not self._scanned
        progressed = self._progress_bytes >= LARGE_WRITE_BYTES
        if progressed:
            self._progress_bytes = 0
        self._has_reservation = self._limiter.memory.reserve(
            self,
            size,
            timeout,
            restart_timeout=restart,
            server_bytes=server_bytes,
            progressed=progressed,
            address=self.address,
        )

    def _awaits_handler(self) -> bool:
        """Returns whether the response has yet to begin, and will not take forever to do so."""
        has_begun = self._response_bytes or self._has_written
        return not (has_begun or self._handler.may_wait_forever(self._route))

    def _process_buffer(self) -> None:
        """Parses and serves the buffered requests until one is incomplete or has to wait."""
        if self._processing:
            # A handler responded synchronously. The loop below, further up the stack, continues.
            return
        self._processing = True
        try:
            for _ in range(MAX_REQUESTS_PER_ITERATION):
                if not self._next_request():
                    return
                if not self._buffer and self._state is not _BODY:
                    return
            asyncio.get_running_loop().call_soon(self._process_buffer)
        except BadRequest as error:
            self._close_gracefully(error.to_bytes())
        except Exception:
            self._fail()
        finally:
            self._processing = False

    def _fail(self) -> None:
        """Logs an unexpected exception and drops the connection."""
        log.exception("a request failed")
        self.abort()

    def _next_request(self) -> bool:
        """Parses one head or body. Returns False if no progress is possible now."""
        transport = self._transport
        if transport is None or transport.is_closing() or self.write_paused:
            return False
        if self._state is _HEAD:
            return self._read_head()
        return self._state is _BODY and self._read_body()

    def _read_head(self) -> bool:
        """Parses a head, and serves the request if its body has arrived too."""
        buffer = self._buffer
        handler = self._handler
        if self._after_post and buffer.startswith((b"\r", b"\n")):
            # Some old clients send a line ending after a POST that Content-Length does not count.
            del buffer[: len(buffer) - len(buffer.lstrip(b"\r\n"))]
        if self._is_first_request and buffer.startswith(b"PRI "):  # This may be HTTP/2's preface.
            if buffer.startswith(PREFACE):
                make_protocol = handler.http2_factory or Http2Connection
                self._upgrade(make_protocol(self._limiter, handler))
                return False
            if PREFACE.startswith(buffer) and not self._eof:
                return False  # The rest of the preface may still arrive.
        end = find_head_end(buffer, self._scanned, first=self._is_first_request) if buffer else 0
        if not end:
            if self._eof:
                # Like etcd, send nothing if not even the connection's first line is complete.
                is_silent = not buffer or (self._is_first_request and b"\n" not in buffer)
                raise Hangup if is_silent else BadRequest("400 Bad Request")
            self._scanned = len(buffer)
            return False
        self._scanned = 0
        raw = bytes(buffer[:end])
        head, route = self._head_cache.get(raw) or handler.parse_and_route(raw, self._secure)
        self._head = head
        self._route = route
        if self._has_left and not self._is_write():
            self._route = route = _SKIPPED
        length = head.fields.length
        if length is not None and end + length <= len(buffer) and not head.fields.expectation:
            body = bytes(buffer[end : end + length])
            del buffer[: end + length]
            self._serve(body)
            return True
        del buffer[:end]
        if length is None and not isinstance(route, Response) and handler.is_duplex(head, route):
            self._serve_duplex(head)
            return True
        capacity = handler.body_capacity(head, route)
        is_large = capacity and length is not None and length > LARGE_WRITE_BYTES
        if is_large and (rejection := self._overload_response()):
            # A flood would fill the memory with bodies that are stored only to be rejected.
            self._route = rejection
            capacity = 0
        self._body = BodyReader(length, capacity)
        self._state = _BODY
        if head.expects_continue:
            # If the body is not needed, the client gets the final response instead of a 100.
            self._must_close = not capacity
            if capacity and self._transport is not None:
                self._transport.write(CONTINUE)
        return True

    @property
    def limiter(self) -> ConnectionLimiter:
        """Returns the limiter that counts this connection, also after an upgrade."""
        return self._limiter

    def switch_protocols(self, headers: Headers, protocol: UpgradedProtocol) -> bool:
        """Responds with a 101 and hands the connection over. Returns False if it has ended."""
        transport = self._transport
        if transport is None or transport.is_closing() or self._eof:
            self.abort()
            return False
        self.on_disconnect = None
        transport.write(b"HTTP/1.1 101 Switching Protocols\r\n%b\r\n" % header_block(headers))
        self._upgrade(protocol)
        if self.write_paused:
            protocol.pause_writing()
        return True

    def _upgrade(self, protocol: UpgradedProtocol) -> None:
        """Hands the transport, the buffered bytes and the limiter's slot over to `protocol`."""
        transport = self._transport
        assert transport is not None
        self._limiter.replace(self, protocol)
        if self.ticket is not None:
            self.ticket.release()
        self._request_bytes = 0
        self._state = _CLOSING
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        protocol.data_received(bytes(self._buffer))
        self._buffer.clear()

    def _read_body(self) -> bool:
        """Reads body bytes, and serves the request once no more of them will be read."""
        body = self._body
        assert body is not None
        if not (self._must_close or body.complete):
            self._feed(body)
            if body.error is not None:
                self._must_close = body.chunked or body.full
            elif body.full and body.overflow + (body.remaining or 0) >= MAX_DISCARDED_BYTES:
                # Keeping the connection is not worth discarding this much. But a client that is
                # rejected must get the status, and a reset would not tell it that it may retry.
                self._must_close = not (body.complete or self._route is TOO_MANY_REQUESTS)
            if not (self._must_close or body.complete or body.error):
                return body.has_more_chunks
        self._body = None
        if self._head is not None:
            self._serve(bytes(body.data) if body.error is None else BrokenBody(body.error))
        elif self._must_close:
            self._close_gracefully(b"")
        else:
            self._finish()
        return True

    def _feed(self, body: BodyReader) -> None:
        """Passes the buffered bytes to `body`, and then the end of the input if that has come."""
        body.feed(self._buffer)
        if self._eof and not (body.complete or body.has_more_chunks or body.error):
            body.feed_eof()

    def _serve_duplex(self, head: Head) -> None:
        """Serves a request whose chunked body the handler reads part by part."""
        self._state = _HANDLING
        self._is_first_request = False
        self._after_post = head.method == b"POST"
        if head.memory_bytes > LARGE_CALL_BYTES:
            if rejection := self._overload_response():
                self._must_close = True
                self._handler.reject(head, rejection, b"", self)
                return
            self._request_bytes = head.memory_bytes
            self._update_reservation()
        if head.expects_continue and self._transport is not None:
            self._transport.write(CONTINUE)
        self._input_arrived = asyncio.Event()
        # The handler takes the data as soon as it is decoded, so the read-ahead limits it.
        self._body = BodyReader(None, sys.maxsize)
        read_part = partial(self._read_part, self._body, self._input_arrived)
        self._handler.serve_duplex(head, self._route, read_part, self)

    async def _read_part(self, body: BodyReader, input_arrived: asyncio.Event) -> bytes:
        """Implements `ReadPart` for a duplex request."""
        while not (body.data or body.complete):
            if body.error is not None:
                raise BrokenBodyError(body.error)
            if body.has_more_chunks:
                await asyncio.sleep(0)
            if input_arrived is not self._input_arrived:
                break  # The response has ended.
            input_arrived.clear()
            self._feed(body)
            if body.error is not None:
                self._must_close = True
            if not self.disconnected and len(self._buffer) <= MAX_READ_AHEAD_BYTES:
                cast(asyncio.Transport, self._transport).resume_reading()
            self._update_reservation()
            if body.complete:
                self._input_arrived = None
                self._body = None
            elif not (body.data or body.has_more_chunks or body.error):
                await input_arrived.wait()
        part = bytes(body.data)
        body.data.clear()
        return part

    def _discard_rest(self, body: BodyReader) -> None:
        """Starts to skip the body of a duplex request whose response has ended."""
        self._input_arrived = None
        body.data.clear()
        body.limit = 0
        self._state = _BODY
        self._update_reservation()

    def _serve(self, body: bytes | BrokenBody) -> None:
        head = self._head
        route = self._route
        assert head is not None
        self._state = _HANDLING
        self._is_first_request = False
        self._after_post = head.method == b"POST"
        size = head.memory_bytes + len(body) if type(body) is bytes else head.memory_bytes
        if size > LARGE_CALL_BYTES:
            route = self._overload_response() or route
            self._request_bytes = size
            self._update_reservation()
        if type(route) is not Response:
            self._submit(head, body)
        elif route is _SKIPPED:
            self.respond(route)
        else:
            self._handler.reject(head, route, body, self)

    def _overload_response(self) -> Response | None:
        return self._handler.overload_response(self._limiter.memory, self._flow, self.address)

    def _submit(self, head: Head, body: bytes | BrokenBody) -> None:
        """Serves a request if its client's time slice and window allow it, or else queues it."""
        flow = self._flow
        if flow.client.slice_left <= 0:
            flow.client.defer(partial(self._resume, self._submit, head, body))
            return
        started = clocks.monotonic()
        data = body if type(body) is bytes else b""
        self.ticket = ticket = self._handler.take_ticket(head, self._route, data, flow, started)
        if ticket is not None and ticket.is_waiting:
            start = partial(self._resume, self._handler.serve, head, self._route, body, self)
            ticket.wait(start, self._time_out)
            return
        self._handler.serve(head, self._route, body, self)
        flow.spend(clocks.monotonic() - started)

    def _time_out(self) -> None:
        """Closes the connection, so that a late response is not taken for the next request's."""
        self._must_close = True
        self._cancel()
        self._handler.time_out(self._head, self._route, self)

    def _resume(self, step: Callable[..., None], *arguments: object) -> None:
        """Continues with a request that has waited, unless it has been dropped."""
        if self._transport is None or self._state is _CLOSING:
            return
        try:
            step(*arguments)
        except Exception:
            self._fail()

    def _finish(self) -> None:
        self.ticket = None
        self._has_written = False
        self._request_bytes = 0
        self._head = None
        self._route = None
        self.on_disconnect = None
        self._state = _HEAD
        if self._body is not None:
            self._discard_rest(self._body)
        transport = self._transport
        if transport is None:
            return
        if self._buffer:
            if not transport.is_closing():
                transport.resume_reading()
            self._process_buffer()
        elif self._eof:
            transport.close()
        if self._has_reservation:
            self._update_reservation()

    def _close_gracefully(self, data: bytes) -> None:
        """Writes `data`, half-closes the connection, and closes it after LINGER_SECONDS.

        Closing a socket with unread input makes the kernel send a reset, which can destroy the
        response before the client has read it. A client that has itself asked for the close sends
        nothing more, so its connection closes at once.
        """
        transport = self._transport
        if transport is None:
            return
        has_asked = self._head is not None and not self._head.fields.keep_alive
        may_send_more = data or self._buffer or self._body or self._must_close or self._after_post
        if data and not transport.is_closing():
            transport.write(data)
        self._head = None
        self._body = None
        self.on_disconnect = None
        self._buffer.clear()
        self._route = None
        self._request_bytes = 0
        self._state = _CLOSING
        if self._has_reservation or self.write_paused or self._has_left:
            self._update_reservation()
        is_silent = self._eof or (has_asked and not may_send_more)
        if is_silent or transport.is_closing() or not transport.can_write_eof():
            transport.close()
            return
        transport.write_eof()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, transport.close)
