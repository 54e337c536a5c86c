"""One HTTP/1 connection, from its first byte to its last: bytes in, whole checked requests out.

Every connection of every port that speaks HTTP is one of these from beginning to end, so all its
requests are read by the same rules, whatever they ask. What is asked, and what the answer is, is
the `RequestHandler`'s affair. The connection is in one of these states:

| state    | what there is                        | bytes that come     | what ends it             |
| -------- | -------------------------------------| ------------------- | ------------------------ |
| HEAD     | no request, or the beginning of one  | are read            | the head is whole        |
| BODY     | a checked head                       | are read            | the body is whole        |
| ANSWER   | a whole request that the site has    | wait, up to a limit | `respond`, or `begin`    |
| STREAM   | an answer that has begun             | wait, up to a limit | `end`, or the client's   |
| FAREWELL | an answer behind which nothing comes | are thrown away     | the client has read it   |

The head of a request without a body that is wanted may be answered before the body is there; it is
read and thrown away if it is short, and otherwise the connection ends with the answer.

Never may happen: that the site has two requests of one connection; that it sees a part of one, or
one that breaks the rules; that an answer is written after the connection is lost, or before the one
to an earlier request; that a client makes us keep bytes, or wait for him, without a limit
(`memory.py`); that one connection has all the turns (BURST).

The site sees no more of a connection than `ResponseWriter` (`site.py`), so that one of another
protocol can
stand in this one's place. Which protocol it is shows before the first request.
"""

import asyncio
import enum
from collections.abc import Callable
from typing import Any, Final, cast

import structlog

from vard_http.net.body import BodyReader, BrokenBody
from vard_http.net.handler import WRITE_SLICE_BYTES, RequestHandler, ResponseWriter, write_in_slices
from vard_http.net.http1 import MAX_DISCARDED_BYTES, BadRequest, Head, find_head_end
from vard_http.net.http2 import PREFACE
from vard_http.net.limits import ConnectionLimiter, UpgradedProtocol
from vard_http.net.render import CONTINUE, LAST_CHUNK, chunk, render, render_stream, render_success
from vard_http.net.responses import Response, SuccessResponse
from vard_http.net.tls import peer_common_names

log = structlog.get_logger("wire")

MAX_READ_AHEAD_BYTES: Final = 256 << 10
"""Bytes of later requests that are taken in while one is being answered."""

LARGE_WRITE_BYTES: Final = 64 << 10
"""Bytes; a client that reads takes fewer at once."""

MAX_UNCHECKED_CHUNK_BYTES: Final = 1 << 20
"""Bytes of a stream's part that a client who has read all gets in any case."""

MAX_REQUESTS_PER_ITERATION: Final = 64
"""Requests of one connection that are answered before others get their turn."""

HEAD_TIMEOUT_SECONDS: Final = 30.0
"""For a whole head, from its first byte on; etcd waits for ever."""

BODY_TIMEOUT_SECONDS: Final = 60.0
"""Between two pieces of a body."""

LINGER_SECONDS: Final = 0.5


class State(enum.Enum):
    """See above."""

    HEAD = enum.auto()
    BODY = enum.auto()
    ANSWER = enum.auto()
    STREAM = enum.auto()
    FAREWELL = enum.auto()


_HEAD, _BODY, _ANSWER, _STREAM, _FAREWELL = State


class Http1Connection(asyncio.Protocol, ResponseWriter):
    """One client's connection, one of the `crowd` if that lets it in."""

    def __init__(self, handler: RequestHandler, limiter: ConnectionLimiter) -> None:
        self.address = ""
        self.peer_names: tuple[bytes, ...] = ()
        self.write_paused = False
        self.on_disconnect: Callable[[], object] | None = None
        self._handler = handler
        self._limiter = limiter
        self._transport: asyncio.Transport | None = None
        self._secure = False
        self._state = _HEAD
        self._buffer = bytearray()
        self._scanned = 0
        self._is_first_request = True
        self._after_post = False
        self._head: Head | None = None
        self._route: Any = None
        self._body: BodyReader | None = None
        self._must_close = False
        self._drained: asyncio.Future[None] | None = None
        self._has_reservation = False
        self._processing = False
        self._eof = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._secure = transport.get_extra_info("sslcontext") is not None
        self._head_cache = self._handler.head_cache[self._secure]
        name = transport.get_extra_info("peername")
        self.address = str(name[0]) if isinstance(name, tuple) else ""
        if self._secure and self._handler.client_cert_auth:
            self.peer_names = peer_common_names(transport)
        if not self._limiter.admit(self):
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._limiter.remove(self)
        self._limiter.memory.release(self)
        self._notify_drained()
        self._cancel()

    def pause_writing(self) -> None:
        self.write_paused = True
        self._update_reservation()

    def resume_writing(self) -> None:
        self.write_paused = False
        if self._state in (_HEAD, _BODY) and self._transport is not None:
            self._transport.resume_reading()
        self._notify_drained()
        self._process_buffer()
        self._update_reservation()

    def eof_received(self) -> bool:
        """The client sends no more, but may still read, unless this is TLS."""
        self._eof = True
        if self._state is _STREAM and self.on_disconnect is not None:
            self._cancel()
            self.end()
        elif self._state is _BODY and self._body is not None:
            self._body.feed_eof()
            self._process_buffer()
        elif self._state is _HEAD and (
            b"\n" in self._buffer if self._is_first_request else self._buffer
        ):
            self._close_gracefully(BadRequest("400 Bad Request").to_bytes())
        return self._state not in (_HEAD, _BODY) and not self._secure

    def abort(self) -> None:
        """Close at once, whatever is under way."""
        if self._transport is not None:
            self._transport.abort()

    # What comes in.

    def data_received(self, data: bytes) -> None:
        state = self._state
        if state is _HEAD and not (self._buffer or self.write_paused):
            # Most requests come whole, one at a time, and with a head that was read before.
            end = data.find(b"\r\n\r\n") + 4
            known = self._head_cache.get(data[:end])
            if known is not None and known[0].fields.length == len(data) - end:
                self._head, self._route = known
                try:
                    self._serve(data[end:])
                except Exception:
                    self._fail()
                return
        elif state is _FAREWELL:
            return
        self._buffer += data
        if state is _HEAD or state is _BODY:
            self._process_buffer()
        if self._buffer or self._has_reservation or self._state is _BODY:
            if (
                len(self._buffer) > MAX_READ_AHEAD_BYTES
                and not self._expects_input
                and self._transport is not None
            ):
                self._transport.pause_reading()
            self._update_reservation()

    @property
    def _expects_input(self) -> bool:
        """Whether it is the client's turn to send."""
        return self._state in (_HEAD, _BODY) and not self.write_paused

    def _update_reservation(self) -> None:
        """Tell the crowd what is kept for this client, and until when he has to go on."""
        transport, body = self._transport, self._body
        if transport is None:
            return
        size = len(self._buffer) + (len(body.data) if body is not None else 0)
        size += transport.get_write_buffer_size() if self.write_paused else 0
        patience = None
        if self._expects_input and self._state is _BODY:
            patience = BODY_TIMEOUT_SECONDS
        elif self._expects_input and self._buffer:
            patience = HEAD_TIMEOUT_SECONDS
        anew = self._state is _BODY or not self._scanned
        self._has_reservation = self._limiter.memory.reserve(
            self, size, patience, restart_timeout=anew
        )

    def _process_buffer(self) -> None:
        """Read and serve the requests that are in the buffer, as far as they go."""
        if self._processing:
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
        """Give up after an error of ours."""
        log.exception("a request failed")
        self.abort()

    def _next_request(self) -> bool:
        """Read and serve one request; False if there is nothing to do for now."""
        transport = self._transport
        if transport is None or transport.is_closing() or self.write_paused:
            return False
        if self._state is _HEAD:
            return self._read_head()
        return self._state is _BODY and self._read_body()

    def _read_head(self) -> bool:
        """Read a head, and serve the request if its body is here too."""
        buffer = self._buffer
        if self._after_post and buffer.startswith((b"\r", b"\n")):
            # Some old clients send a line end more than they announced.
            del buffer[: len(buffer) - len(buffer.lstrip(b"\r\n"))]
        if (
            self._is_first_request
            and buffer.startswith(b"PRI ")
            and self._handler.http2_factory is not None
        ):
            if buffer.startswith(PREFACE):
                self._upgrade(self._handler.http2_factory(self._limiter))
                return False
            if PREFACE.startswith(buffer):
                return False
        end = find_head_end(buffer, self._scanned, first=self._is_first_request) if buffer else 0
        if not end:
            self._scanned = len(buffer)
            return False
        self._scanned = 0
        text = bytes(buffer[:end])
        head, place = self._head_cache.get(text) or self._handler.parse_and_route(
            text, self._secure
        )
        self._head, self._route = head, place
        length = head.fields.length
        if length is not None and end + length <= len(buffer) and not head.fields.expectation:
            body = bytes(buffer[end : end + length])
            del buffer[: end + length]
            self._serve(body)
            return True
        del buffer[:end]
        wanted = 0 if isinstance(place, Response) else self._handler.body_limit(head, place)
        self._body = BodyReader(length, wanted + 1 if wanted else 0)
        self._state = _BODY
        if head.expects_continue:
            # A client that waits for leave to send a body nobody wants is answered, and left.
            self._must_close = not wanted
            if wanted and self._transport is not None:
                self._transport.write(CONTINUE)
        return True

    def _upgrade(self, protocol: UpgradedProtocol) -> None:
        """Another protocol is spoken here; its connection stays one of the crowd."""
        transport = self._transport
        assert transport is not None
        self._limiter.replace(self, protocol)
        self._state = _FAREWELL
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        protocol.data_received(bytes(self._buffer))
        self._buffer.clear()

    def _read_body(self) -> bool:
        """Serve the request if its body is here, or as much of it as will be read."""
        body = self._body
        assert body is not None
        if not (self._must_close or body.complete):
            body.feed(self._buffer)
            if body.error is not None:
                self._must_close = body.chunked or body.full
            elif body.full and body.overflow + (body.remaining or 0) >= MAX_DISCARDED_BYTES:
                self._must_close = not body.complete
            if not (self._must_close or body.complete or body.error):
                return body.has_more_chunks
        self._body = None
        self._serve(bytes(body.data) if body.error is None else BrokenBody(body.error))
        return True

    def _serve(self, body: bytes | BrokenBody) -> None:
        head, place = self._head, self._route
        assert head is not None
        self._state = _ANSWER
        self._is_first_request = False
        self._after_post = head.method == b"POST"
        if type(place) is Response:
            self.respond(place)
        else:
            self._handler.serve(head, place, body, self)

    # What goes out: Reply.

    @property
    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    @property
    def under_memory_pressure(self) -> bool:
        return self._limiter.memory.under_pressure

    @property
    def disconnected(self) -> bool:
        return self._transport is None or self._transport.is_closing()

    def respond(self, response: Response) -> None:
        head, transport, site = self._head, self._transport, self._handler
        if transport is None or transport.is_closing() or head is None:
            return
        cors, date = site.cors.header_lines(head.fields.origin), site.clock.date()
        if (
            type(response) is SuccessResponse
            and head.is_simple
            and not self._must_close
            and len(response.body) < LARGE_WRITE_BYTES
        ):
            whole = render_success(response, cors, date)
            if self._buffer or not self._limiter.outbox.defer(id(self), self._write_success, whole):
                self._write_success(whole)
            return
        keep_alive = head.fields.keep_alive and not self._must_close
        parts, stays = render(response, head, cors, date, keep_alive=keep_alive)
        if len(parts[1]) > WRITE_SLICE_BYTES:
            site.spawn(write_in_slices(parts, self, keep_alive=stays), self)
            return
        self.write(b"".join(parts))
        self.finish_response(keep_alive=stays)

    def _write_success(self, whole: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(whole)
            self._finish()

    def begin(self, block: bytes, *, cors: bool = True) -> None:
        head, transport, site = self._head, self._transport, self._handler
        if transport is None or head is None:
            self._cancel()
            return
        self._state = _STREAM
        allowed, date = (
            site.cors.header_lines(head.fields.origin) if cors else b"",
            site.clock.date(),
        )
        keep_alive = head.fields.keep_alive and not self._must_close
        transport.write(render_stream(head, block, allowed, date, keep_alive=keep_alive))

    def send(self, part: bytes) -> None:
        if self._head is None:
            return
        weighed = len(part) > (
            LARGE_WRITE_BYTES if self.write_paused else MAX_UNCHECKED_CHUNK_BYTES
        )
        if weighed and not self._limiter.memory.can_reserve(len(part), low_priority=True):
            self.abort()  # answers to requests come first
            return
        self.write(chunk(part) if self._head.minor else part)

    def end(self, part: bytes = b"") -> None:
        head, transport = self._head, self._transport
        if transport is None or transport.is_closing() or head is None:
            return
        if head.minor:
            part = chunk(part) + LAST_CHUNK if part else LAST_CHUNK
        self.write(part)
        self.finish_response(keep_alive=head.minor > 0 and head.fields.keep_alive)

    def write(self, data: bytes | memoryview) -> None:
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if len(data) > LARGE_WRITE_BYTES and not self._limiter.memory.can_reserve(len(data)):
            transport.abort()
            return
        transport.write(data)
        if self.write_paused:
            self._update_reservation()

    def finish_response(self, *, keep_alive: bool) -> None:
        if keep_alive and not self._must_close:
            self._finish()
        else:
            self._close_gracefully(b"")

    async def drained(self) -> None:
        if self.write_paused and self._transport is not None:
            self._drained = asyncio.get_running_loop().create_future()
            await self._drained

    def _notify_drained(self) -> None:
        drained, self._drained = self._drained, None
        if drained is not None and not drained.done():
            drained.set_result(None)

    def _cancel(self) -> None:
        """The client has had enough of the answer."""
        gone, self.on_disconnect = self.on_disconnect, None
        if gone is not None:
            gone()

    def _finish(self) -> None:
        """The answer is out: on to the next request."""
        self._head = self._route = self.on_disconnect = None
        self._state = _HEAD
        transport = self._transport
        if transport is None:
            return
        if self._buffer:
            transport.resume_reading()
            self._process_buffer()
        elif self._eof:
            transport.close()
        if self._has_reservation:
            self._update_reservation()

    def _close_gracefully(self, data: bytes) -> None:
        """Close, but let the client read first.

        Bytes of his that nobody has read would make the kernel reset the connection, and take our
        answer away from him.
        """
        transport = self._transport
        if transport is None:
            return
        if data:
            transport.write(data)
        self._head = self._body = self.on_disconnect = None
        self._buffer.clear()
        self._state = _FAREWELL
        if self._eof or not transport.can_write_eof():
            transport.close()
            return
        transport.write_eof()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, transport.close)
