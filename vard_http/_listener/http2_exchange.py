"""Serves one HTTP request on an HTTP/2 stream, through the `RequestHandler` of HTTP/1.

The request's fields are rewritten as an HTTP/1.1 head and given to the same parser, so both
protocols have the same validation, routes and limits, and a handler cannot distinguish them. Where
HTTP/1 closes the connection, HTTP/2 ends only the stream.
"""

import asyncio
import re
from collections.abc import Callable
from typing import Any, Final, Protocol

from vard_http._listener.charges import Charge
from vard_http._listener.departure import DEADLINE_SECONDS, RecordedDeparture
from vard_http._listener.fairness.queues import Flow, Ticket
from vard_http._listener.handler import TOO_MANY_REQUESTS, WRITE_SLICE_BYTES, RequestHandler
from vard_http._listener.hpack import Field
from vard_http._listener.http1 import BadRequest, Hangup, Head
from vard_http._listener.http2 import Connection
from vard_http._listener.http2_frames import (
    CONNECTION_HEADERS,
    INTERNAL_ERROR,
    PROTOCOL_ERROR,
    Http2Head,
)
from vard_http._listener.http2_output import Stream
from vard_http._listener.http2_stalls import Stalls
from vard_http._listener.memory import CALL_OVERHEAD_BYTES, LARGE_CALL_BYTES, MemoryBudget
from vard_http._listener.responses import Response, header_pairs
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("wire")

PAUSE_WRITING_BYTES: Final = 256 << 10
"""A client counts as slow once flow control delays this much of a stream.

On HTTP/1 the kernel's buffers absorb a burst of that size.
"""

MAX_DISCARDED_BYTES: Final = 32 << 20
"""The response waits for the end of a body that announces at most this many unneeded bytes.

An earlier response resets the stream, and some versions of curl then drop the response.
"""

_PLAIN_TEXT: Final = ((b"Content-Type", b"text/plain; charset=utf-8"),)

_LINE_BREAK = re.compile(rb"[\r\n]")
_NOT_IN_NAME = re.compile(rb"[\s:]")


class ExchangeConnection(Protocol):
    """Lists what an exchange needs from its connection. `Http2Connection` documents these names."""

    address: str
    certificate_names: tuple[bytes, ...]
    secure: bool
    http2: Connection
    flow: Flow
    memory: MemoryBudget
    stalls: Stalls
    held_bytes: int
    incomplete_bytes: int

    @property
    def is_full(self) -> bool: ...

    @property
    def is_far_behind(self) -> bool: ...

    @property
    def transport_backlog(self) -> int: ...

    def get_extra_info(self, name: str) -> Any: ...

    def blocks(self, stream: Stream) -> bool: ...

    def flush_soon(self, size: int = 0) -> None: ...

    def postpone(self, stream: Stream, execute: Callable[[], object]) -> None: ...

    def remove_call(self, stream: Stream) -> None: ...


def http1_head(head: Http2Head) -> bytes:
    """Returns the HTTP/1.1 head that is equivalent to `head`.

    Raises Hangup if a field contains a delimiter of HTTP/1, with which it could forge another.
    """
    fields = list(head.fields)
    if head.authority:  # It takes precedence over Host (RFC 9113 8.3.1).
        fields = [(b"host", head.authority), *(field for field in fields if field[0] != b"host")]
    elif all(name != b"host" for name, _ in fields):
        fields.append((b"host", b""))
    lines = [b"%b %b HTTP/1.1" % (head.method, head.path), *(b"%b: %b" % each for each in fields)]
    if any(map(_LINE_BREAK.search, lines)) or any(_NOT_IN_NAME.search(name) for name, _ in fields):
        raise Hangup
    return b"\r\n".join(lines) + b"\r\n\r\n"


class Http2Exchange:
    """Collects the body of one request, passes it to the handler, and implements `ResponseWriter`.

    The exchange is closed once its response is complete, though flow control may still delay parts
    of that, or once either side has reset the stream. A complete write is executed even then.
    """

    def __init__(
        self, connection: ExchangeConnection, stream: Stream, handler: RequestHandler
    ) -> None:
        self.address = connection.address
        self.peer_names = connection.certificate_names if handler.client_cert_auth else ()
        self.on_disconnect: Callable[[], object] | None = None
        self.ticket: Ticket | None = None
        self.departure = RecordedDeparture()
        self._connection = connection
        self._output = connection.http2.output
        self._stream = stream
        self._handler = handler
        self._closed = False
        self._resumed: asyncio.Future[None] | None = None

        # The request.
        self._head: Head | None = None
        self._route: Any = None
        self._body = bytearray()
        self._body_capacity = 0
        """This many bytes of the body are kept, and the others only counted."""
        self._received_bytes = 0
        self._receiving = False
        self._awaits_response = False
        """True from the end of the request until the response begins."""
        self._is_postponed = False
        self._input_arrived: asyncio.Event | None = None
        """Exists only for a duplex request."""
        self._charge: Charge | None = None
        self._deadline: asyncio.TimerHandle | None = None
        """Exists while a write goes on after the exchange has closed."""

        # This exchange's shares of the connection's counters of the same names.
        self._held_bytes = 0
        self._incomplete_bytes = 0

    # The request.

    def start(self, request: Http2Head) -> None:
        """Routes the request. Its body follows through `receive` and `half_close`."""
        try:
            self._route_request(http1_head(request))
        except Hangup:
            self._reset(PROTOCOL_ERROR)
        except BadRequest as error:
            self.respond(Response(error.status, _PLAIN_TEXT, error.body.encode(), cors=False))
        except Exception:
            self._fail()
        else:
            self._expect_body()

    def _route_request(self, raw: bytes) -> None:
        handler = self._handler
        secure = self._connection.secure
        head, route = handler.head_cache[secure].get(raw) or handler.parse_and_route(raw, secure)
        self._head = head
        self._route = route
        self._hold(head.memory_bytes, waits_for_client=False)
        self._body_capacity = handler.body_capacity(head, route)

    def _expect_body(self) -> None:
        """Starts waiting for the body, unless the client would send one that is not needed."""
        assert self._head is not None
        self._receiving = True
        if self._head.fields.expectation and not self._stream.ended:
            if not self._body_capacity:
                self._stop_receiving()
                return
            self._output.send_headers(self._stream, (b":status", b"100"))
        if self._is_duplex():
            self._serve_duplex()
        else:
            self.receive(b"")

    def _is_duplex(self) -> bool:
        assert self._head is not None
        return (
            b"content-length" not in self._head.fields.headers
            and type(self._route) is not Response
            and self._handler.is_duplex(self._head, self._route)
        )

    def _serve_duplex(self) -> None:
        assert self._head is not None
        if self._held_bytes > LARGE_CALL_BYTES and self._is_memory_short():
            self._reject_for_memory()
            return
        self._input_arrived = asyncio.Event()
        self._handler.serve_duplex(self._head, self._route, self._read_part, self)

    async def _read_part(self) -> bytes:
        """Implements `ReadPart` for a duplex request."""
        assert self._input_arrived is not None
        while self._receiving and not self._body:
            self._connection.http2.unthrottle(self._stream)
            self._connection.flush_soon()
            self._input_arrived.clear()
            await self._input_arrived.wait()
        part = bytes(self._body)
        self._body.clear()
        self._hold(-len(part), waits_for_client=False)
        return part

    def _is_memory_short(self) -> bool:
        return self._connection.memory.rejects_large_request(
            is_held_back=self._connection.flow.client.is_held_back, address=self.address
        )

    def _reject_for_memory(self) -> None:
        assert self._head is not None
        self._receiving = False
        self._body.clear()
        self._handler.reject(self._head, TOO_MANY_REQUESTS, b"", self)

    def receive(self, data: bytes) -> None:
        """Adds bytes to the body. Those beyond its capacity are discarded."""
        if not self._receiving:
            return
        if self._input_arrived is not None:
            # Flow control limits what the handler has not read yet.
            self._stream.throttled = True
            self._body += data
            self._hold(len(data), waits_for_client=False)
            self._input_arrived.set()
            return
        kept = data[: self._body_capacity - len(self._body)]
        self._body += kept
        self._received_bytes += len(data)
        self._hold(len(kept), waits_for_client=True)
        if self._held_bytes > LARGE_CALL_BYTES and self._is_memory_short():
            self._reject_for_memory()
        elif self._stream.ended:
            pass  # `half_close` follows.
        elif len(self._body) == self._body_capacity and not self._ends_soon():
            self._stop_receiving()
        else:
            self._connection.stalls.bodies[self._stream] = 0.0

    def _ends_soon(self) -> bool:
        """Returns whether Content-Length promises an end of the body that is worth waiting for."""
        assert self._head is not None
        length = self._head.fields.length
        if not length:
            return False
        return self._received_bytes <= length <= self._body_capacity + MAX_DISCARDED_BYTES

    def half_close(self) -> None:
        """Handles the end of the body."""
        if not self._receiving:
            return
        assert self._head is not None
        fields = self._head.fields
        if self._input_arrived is not None:
            self._receiving = False
            self._input_arrived.set()
        elif b"content-length" in fields.headers and fields.length != self._received_bytes:
            self._reset(PROTOCOL_ERROR)  # The request is malformed (RFC 9113 8.1.1).
        else:
            self._stop_receiving()

    def _stop_receiving(self) -> None:
        self._receiving = False
        self._connection.stalls.bodies.pop(self._stream, None)
        self._connection.incomplete_bytes -= self._incomplete_bytes
        self._incomplete_bytes = 0
        self._awaits_response = True
        self._submit()

    def _submit(self) -> None:
        """Executes the complete request, now or in its turn."""
        if self._connection.is_full and not self._closed:
            # The client is not reading its responses, so no more are produced for now.
            self._release_ticket()
            self._is_postponed = True
            self._connection.postpone(self._stream, self._resubmit)
            return
        if self.ticket is None and type(self._route) is not Response:
            assert self._head is not None
            flow = self._connection.flow
            now = clocks.monotonic()
            self.ticket = self._handler.take_ticket(self._head, self._route, self._body, flow, now)
            if self.ticket is not None and self.ticket.is_waiting:
                self.ticket.wait(self._submit, self._time_out)
                return
        self._execute()

    def _resubmit(self) -> None:
        self._is_postponed = False
        self._submit()

    def _time_out(self) -> None:
        cancel = self.on_disconnect
        self.on_disconnect = None
        if cancel is not None:
            cancel()
        self._handler.time_out(self._head, self._route, self)

    def _release_ticket(self) -> None:
        if self.ticket is not None:
            self.ticket.release()
            self.ticket = None

    def _execute(self) -> None:
        """Passes the complete request to the handler."""
        if self._closed and self._deadline is None:
            return
        assert self._head is not None
        body = bytes(self._body)
        self._body.clear()
        try:
            if type(self._route) is Response:
                self._handler.reject(self._head, self._route, body, self)
            else:
                self._handler.serve(self._head, self._route, body, self)
        except Exception:
            self._fail()

    # Backpressure and memory.

    @property
    def write_paused(self) -> bool:
        return self._stream.unsent_bytes > PAUSE_WRITING_BYTES or self._connection.is_far_behind

    @property
    def unsent_bytes(self) -> int:
        return self._stream.unsent_bytes + self._connection.transport_backlog

    @property
    def under_memory_pressure(self) -> bool:
        memory = self._connection.memory
        return memory.under_pressure and not memory.spares(self.address)

    @property
    def disconnected(self) -> bool:
        return self._closed

    def get_extra_info(self, name: str) -> Any:
        return self._connection.get_extra_info(name)

    async def drained(self) -> None:
        stream = self._stream
        while not self._closed and (stream.unsent_bytes or self._connection.blocks(stream)):
            self._resumed = asyncio.get_running_loop().create_future()
            await self._resumed

    def resume(self) -> None:
        """Wakes the task that waits in `drained`."""
        if self._resumed is not None and not self._resumed.done():
            self._resumed.set_result(None)

    def _hold(self, size: int, *, waits_for_client: bool) -> None:
        """Adds `size`, which may be negative, to the bytes held in memory for the client."""
        self._held_bytes += size
        self._connection.held_bytes += size
        if waits_for_client:
            self._incomplete_bytes += size
            self._connection.incomplete_bytes += size

    # The response.

    def respond(self, response: Response) -> None:
        if self._closed:
            self._end_departed_write()
            return
        if response.lines is not None:
            self._handler.stream(response, self)
            return
        self._awaits_response = False
        self._release_ticket()
        body = response.body
        is_long = len(body) > WRITE_SLICE_BYTES
        if is_long and self._refuses(len(body)):
            self.respond(TOO_MANY_REQUESTS)
            return
        block = response.block
        if response.sniffed_type:
            block += b"Content-Type: %b\r\n" % response.sniffed_type
        has_length = response.status != 204 and (body or not self._is_head_request)
        if has_length and b"Content-Length: " not in block:
            block += b"Content-Length: %d\r\n" % len(body)
        fields = self._fields(response.status, block, cors=response.cors)
        if not body or self._is_head_request:
            self._output.send_headers(self._stream, *fields, last=True)
            self._finish()
            return
        self._output.send_headers(self._stream, *fields)
        if is_long:
            self._hold(self._connection.memory.counted_bytes(len(body)), waits_for_client=True)
            self._connection.flush_soon(len(body))
            self._handler.spawn(self._send_in_slices(memoryview(body)), self)
        else:
            self.end(bytes(body))

    def _refuses(self, size: int) -> bool:
        if self._head is None or self._is_head_request:
            return False
        memory = self._connection.memory
        return self._handler.refuses_response(self._head, self._route, size, memory, self.address)

    async def _send_in_slices(self, body: memoryview) -> None:
        """Sends a long body as fast as the client reads it, so that other streams continue."""
        for start in range(0, len(body), WRITE_SLICE_BYTES):
            self._send_data(bytes(body[start : start + WRITE_SLICE_BYTES]))
            await self.drained()
            await asyncio.sleep(0)  # `drained` does not yield if the client keeps up.
        self.end()

    def begin(self, response: Response) -> None:
        if not self._closed:
            self._awaits_response = False
            self._release_ticket()
            fields = self._fields(response.status, response.block, cors=response.cors)
            self._output.send_headers(self._stream, *fields, last=self._is_head_request)
            self._connection.flush_soon()
        if self._closed or self._is_head_request:
            # Nobody waits for the body. The handler may have set `on_disconnect` only just now.
            self._close()

    def send(self, part: bytes) -> None:
        is_large = len(part) > PAUSE_WRITING_BYTES or self.write_paused
        if is_large and not self._connection.memory.can_reserve(
            len(part), low_priority=True, address=self.address
        ):
            # The remaining memory is for responses to requests, which rank above streams.
            self.abort()
        elif part:
            self._send_data(part)

    def end(self, part: bytes = b"") -> None:
        if not self._closed:
            self._send_data(part, last=True)
            self._finish()

    def abort(self) -> None:
        self._reset(INTERNAL_ERROR)

    @property
    def _is_head_request(self) -> bool:
        return self._head is not None and self._head.method == b"HEAD"

    def _fields(self, status: int, block: bytes, *, cors: bool) -> list[Field]:
        """Returns the fields of a response that has the HTTP/1 header lines in `block`."""
        if cors and self._head is not None:
            block = self._handler.cors.header_lines(self._head.fields.origin) + block
        fields = [(name.lower(), value) for name, value in header_pairs(block)]
        if all(name != b"date" for name, _ in fields):
            fields.append((b"date", self._handler.clock.date()))
        end_to_end = (field for field in fields if field[0] not in CONNECTION_HEADERS)
        return [(b":status", b"%d" % status), *end_to_end]

    def _send_data(self, data: bytes, *, last: bool = False) -> None:
        if not self._closed:
            self._output.send_data(self._stream, data, last=last)
            self._connection.flush_soon(len(data))

    # The end of the exchange.

    def _finish(self) -> None:
        """Closes the exchange after a complete response."""
        self.on_disconnect = None
        self._close()
        self._connection.flush_soon()

    def _fail(self) -> None:
        """Logs an unexpected exception and resets the stream."""
        log.exception("a request failed")
        self.abort()

    def _reset(self, code: int) -> None:
        if not self._closed:
            self._output.reset(self._stream, code)
            self._close()
            self._connection.flush_soon()

    def close(self) -> None:
        """Handles a reset of the stream, or the loss of the connection."""
        self.departure.record()
        if self._closed or not self._is_pending_write():
            self._close()
            return
        loop = asyncio.get_running_loop()
        self._deadline = loop.call_later(DEADLINE_SECONDS, self._close)
        self._leave_connection()
        if self._is_postponed:
            loop.call_soon(self._resubmit)

    def _is_pending_write(self) -> bool:
        """Returns whether a complete write awaits its response, and memory allows it to go on.

        A reset frees its stream, so nothing but the memory budget limits the number of such writes.
        """
        return (
            self._awaits_response
            and self._head is not None
            and type(self._route) is not Response
            and self._handler.is_write(self._head, self._route)
            and self._connection.memory.can_reserve(0, low_priority=True, address=self.address)
        )

    def _end_departed_write(self) -> None:
        """Ends a write that has gone on without its client, if this is one."""
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None
            self.on_disconnect = None
            self._release_ticket()

    def _close(self) -> None:
        """Releases the exchange's resources, and notifies a handler that has not finished."""
        if self.on_disconnect is not None:
            # As on HTTP/1, this happens later, because the handler itself may be the caller.
            asyncio.get_running_loop().call_soon(self.on_disconnect)
            self.on_disconnect = None
        if self._closed:
            self._end_departed_write()
            return
        if self.ticket is not None:
            self.ticket.abandon()
        self._body.clear()
        self._leave_connection()

    def _leave_connection(self) -> None:
        self._closed = True
        self._receiving = False
        if self._input_arrived is not None:
            self._input_arrived.set()
        self._connection.remove_call(self._stream)
        if not self._stream.response_started:
            size = CALL_OVERHEAD_BYTES + self._held_bytes - self._incomplete_bytes
            self._charge = self._connection.memory.abandoned.add(size)
        self._connection.held_bytes -= self._held_bytes
        self._connection.incomplete_bytes -= self._incomplete_bytes
        self.resume()
