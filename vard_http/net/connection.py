"""One HTTP/1 connection, from its first byte to its last: bytes in, whole checked requests out.

Every connection of every port that speaks HTTP is one of these from beginning to end, so all its
requests are read by the same rules, whatever they ask. What is asked, and what the answer is, is
the `Site`'s affair. The connection is in one of these states:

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

The site sees no more of a connection than `Reply` (`site.py`), so that one of another protocol can
stand in this one's place. Which protocol it is shows before the first request.
"""

import asyncio
import enum
from collections.abc import Callable
from typing import Any, Final, cast

import structlog

from vard_http.net.body import Body, BrokenBody
from vard_http.net.handler import PIECE_BYTES, Reply, Site, pour
from vard_http.net.http1 import MAX_DISCARDED, BadRequest, Head, find_head
from vard_http.net.http2 import PREFACE
from vard_http.net.limits import Crowd, Successor
from vard_http.net.render import CONTINUE, LAST_CHUNK, chunk, render, render_stream, render_success
from vard_http.net.responses import Answer, Success
from vard_http.net.tls import caller_names

log = structlog.get_logger("wire")

MAX_AHEAD: Final = 256 << 10
"""Bytes of later requests that are taken in while one is being answered."""

LARGE: Final = 64 << 10
"""Bytes; a client that reads takes fewer at once."""

MAX_SMALL: Final = 1 << 20
"""Bytes of a stream's part that a client who has read all gets in any case."""

BURST: Final = 64
"""Requests of one connection that are answered before others get their turn."""

HEAD_SECONDS: Final = 30.0
"""For a whole head, from its first byte on; etcd waits for ever."""

BODY_SECONDS: Final = 60.0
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


class Http1Connection(asyncio.Protocol, Reply):
    """One client's connection, one of the `crowd` if that lets it in."""

    def __init__(self, site: Site, crowd: Crowd) -> None:
        self.address = ""
        self.peer_names: tuple[bytes, ...] = ()
        self.slow = False
        self.gone: Callable[[], object] | None = None
        self._site = site
        self._crowd = crowd
        self._transport: asyncio.Transport | None = None
        self._secure = False
        self._state = _HEAD
        self._buffer = bytearray()
        self._scanned = 0
        self._first = True
        self._after_post = False
        self._head: Head | None = None
        self._place: Any = None
        self._body: Body | None = None
        self._close = False
        self._drained: asyncio.Future[None] | None = None
        self._holds = False
        self._working = False
        self._eof = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._secure = transport.get_extra_info("sslcontext") is not None
        self._known = self._site.known[self._secure]
        name = transport.get_extra_info("peername")
        self.address = str(name[0]) if isinstance(name, tuple) else ""
        if self._secure and self._site.by_certificate:
            self.peer_names = caller_names(transport)
        if not self._crowd.enter(self):
            self.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._crowd.leave(self)
        self._crowd.memory.release(self)
        self._tell_drained()
        self._cancel()

    def pause_writing(self) -> None:
        self.slow = True
        self._note_held()

    def resume_writing(self) -> None:
        self.slow = False
        if self._state in (_HEAD, _BODY) and self._transport is not None:
            self._transport.resume_reading()
        self._tell_drained()
        self._work()
        self._note_held()

    def eof_received(self) -> bool:
        """The client sends no more, but may still read, unless this is TLS."""
        self._eof = True
        if self._state is _STREAM and self.gone is not None:
            self._cancel()
            self.end()
        elif self._state is _BODY and self._body is not None:
            self._body.cut()
            self._work()
        elif self._state is _HEAD and (b"\n" in self._buffer if self._first else self._buffer):
            self._say_farewell(BadRequest("400 Bad Request").to_bytes())
        return self._state not in (_HEAD, _BODY) and not self._secure

    def abort(self) -> None:
        """Close at once, whatever is under way."""
        if self._transport is not None:
            self._transport.abort()

    # What comes in.

    def data_received(self, data: bytes) -> None:
        state = self._state
        if state is _HEAD and not (self._buffer or self.slow):
            # Most requests come whole, one at a time, and with a head that was read before.
            end = data.find(b"\r\n\r\n") + 4
            known = self._known.get(data[:end])
            if known is not None and known[0].fields.length == len(data) - end:
                self._head, self._place = known
                try:
                    self._serve(data[end:])
                except Exception:
                    self._fail()
                return
        elif state is _FAREWELL:
            return
        self._buffer += data
        if state is _HEAD or state is _BODY:
            self._work()
        if self._buffer or self._holds or self._state is _BODY:
            if len(self._buffer) > MAX_AHEAD and not self._reads and self._transport is not None:
                self._transport.pause_reading()
            self._note_held()

    @property
    def _reads(self) -> bool:
        """Whether it is the client's turn to send."""
        return self._state in (_HEAD, _BODY) and not self.slow

    def _note_held(self) -> None:
        """Tell the crowd what is kept for this client, and until when he has to go on."""
        transport, body = self._transport, self._body
        if transport is None:
            return
        size = len(self._buffer) + (len(body.data) if body is not None else 0)
        size += transport.get_write_buffer_size() if self.slow else 0
        patience = None
        if self._reads and self._state is _BODY:
            patience = BODY_SECONDS
        elif self._reads and self._buffer:
            patience = HEAD_SECONDS
        anew = self._state is _BODY or not self._scanned
        self._holds = self._crowd.memory.hold(self, size, patience, anew=anew)

    def _work(self) -> None:
        """Read and serve the requests that are in the buffer, as far as they go."""
        if self._working:
            return
        self._working = True
        try:
            for _ in range(BURST):
                if not self._next_request():
                    return
                if not self._buffer and self._state is not _BODY:
                    return
            asyncio.get_running_loop().call_soon(self._work)
        except BadRequest as error:
            self._say_farewell(error.to_bytes())
        except Exception:
            self._fail()
        finally:
            self._working = False

    def _fail(self) -> None:
        """Give up after an error of ours."""
        log.exception("a request failed")
        self.abort()

    def _next_request(self) -> bool:
        """Read and serve one request; False if there is nothing to do for now."""
        transport = self._transport
        if transport is None or transport.is_closing() or self.slow:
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
        if self._first and buffer.startswith(b"PRI ") and self._site.http2 is not None:
            if buffer.startswith(PREFACE):
                self._hand_over(self._site.http2(self._crowd))
                return False
            if PREFACE.startswith(buffer):
                return False
        end = find_head(buffer, self._scanned, first=self._first) if buffer else 0
        if not end:
            self._scanned = len(buffer)
            return False
        self._scanned = 0
        text = bytes(buffer[:end])
        head, place = self._known.get(text) or self._site.understand(text, self._secure)
        self._head, self._place = head, place
        length = head.fields.length
        if length is not None and end + length <= len(buffer) and not head.fields.expectation:
            body = bytes(buffer[end : end + length])
            del buffer[: end + length]
            self._serve(body)
            return True
        del buffer[:end]
        wanted = 0 if isinstance(place, Answer) else self._site.wants(head, place)
        self._body = Body(length, wanted + 1 if wanted else 0)
        self._state = _BODY
        if head.expects_continue:
            # A client that waits for leave to send a body nobody wants is answered, and left.
            self._close = not wanted
            if wanted and self._transport is not None:
                self._transport.write(CONTINUE)
        return True

    def _hand_over(self, protocol: Successor) -> None:
        """Another protocol is spoken here; its connection stays one of the crowd."""
        transport = self._transport
        assert transport is not None
        self._crowd.replace(self, protocol)
        self._state = _FAREWELL
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        protocol.data_received(bytes(self._buffer))
        self._buffer.clear()

    def _read_body(self) -> bool:
        """Serve the request if its body is here, or as much of it as will be read."""
        body = self._body
        assert body is not None
        if not (self._close or body.complete):
            body.feed(self._buffer)
            if body.error is not None:
                self._close = body.chunked or body.full
            elif body.full and body.overflow + (body.left or 0) >= MAX_DISCARDED:
                self._close = not body.complete
            if not (self._close or body.complete or body.error):
                return body.more
        self._body = None
        self._serve(bytes(body.data) if body.error is None else BrokenBody(body.error))
        return True

    def _serve(self, body: bytes | BrokenBody) -> None:
        head, place = self._head, self._place
        assert head is not None
        self._state = _ANSWER
        self._first = False
        self._after_post = head.method == b"POST"
        if type(place) is Answer:
            self.respond(place)
        else:
            self._site.serve(head, place, body, self)

    # What goes out: Reply.

    @property
    def unsent(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport is not None else 0

    @property
    def crowded(self) -> bool:
        return self._crowd.memory.crowded

    @property
    def lost(self) -> bool:
        return self._transport is None or self._transport.is_closing()

    def respond(self, answer: Answer) -> None:
        head, transport, site = self._head, self._transport, self._site
        if transport is None or transport.is_closing() or head is None:
            return
        cors, date = site.cors.block(head.fields.origin), site.clock.date()
        if type(answer) is Success and head.usual and not self._close and len(answer.body) < LARGE:
            whole = render_success(answer, cors, date)
            if self._buffer or not self._crowd.outbox.takes(id(self), self._hand_out, whole):
                self._hand_out(whole)
            return
        keep_alive = head.fields.keep_alive and not self._close
        parts, stays = render(answer, head, cors, date, keep_alive=keep_alive)
        if len(parts[1]) > PIECE_BYTES:
            site.work(pour(parts, self, stays=stays), self)
            return
        self.write(b"".join(parts))
        self.done(stays=stays)

    def _hand_out(self, whole: bytes) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(whole)
            self._finish()

    def begin(self, block: bytes, *, cors: bool = True) -> None:
        head, transport, site = self._head, self._transport, self._site
        if transport is None or head is None:
            self._cancel()
            return
        self._state = _STREAM
        allowed, date = site.cors.block(head.fields.origin) if cors else b"", site.clock.date()
        keep_alive = head.fields.keep_alive and not self._close
        transport.write(render_stream(head, block, allowed, date, keep_alive=keep_alive))

    def send(self, part: bytes) -> None:
        if self._head is None:
            return
        weighed = len(part) > (LARGE if self.slow else MAX_SMALL)
        if weighed and not self._crowd.memory.has_room(len(part), spare=True):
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
        self.done(stays=head.minor > 0 and head.fields.keep_alive)

    def write(self, data: bytes | memoryview) -> None:
        transport = self._transport
        if transport is None or transport.is_closing():
            return
        if len(data) > LARGE and not self._crowd.memory.has_room(len(data)):
            transport.abort()
            return
        transport.write(data)
        if self.slow:
            self._note_held()

    def done(self, *, stays: bool) -> None:
        if stays and not self._close:
            self._finish()
        else:
            self._say_farewell(b"")

    async def drained(self) -> None:
        if self.slow and self._transport is not None:
            self._drained = asyncio.get_running_loop().create_future()
            await self._drained

    def _tell_drained(self) -> None:
        drained, self._drained = self._drained, None
        if drained is not None and not drained.done():
            drained.set_result(None)

    def _cancel(self) -> None:
        """The client has had enough of the answer."""
        gone, self.gone = self.gone, None
        if gone is not None:
            gone()

    def _finish(self) -> None:
        """The answer is out: on to the next request."""
        self._head = self._place = self.gone = None
        self._state = _HEAD
        transport = self._transport
        if transport is None:
            return
        if self._buffer:
            transport.resume_reading()
            self._work()
        elif self._eof:
            transport.close()
        if self._holds:
            self._note_held()

    def _say_farewell(self, data: bytes) -> None:
        """Close, but let the client read first.

        Bytes of his that nobody has read would make the kernel reset the connection, and take our
        answer away from him.
        """
        transport = self._transport
        if transport is None:
            return
        if data:
            transport.write(data)
        self._head = self._body = self.gone = None
        self._buffer.clear()
        self._state = _FAREWELL
        if self._eof or not transport.can_write_eof():
            transport.close()
            return
        transport.write_eof()
        asyncio.get_running_loop().call_later(LINGER_SECONDS, transport.close)
