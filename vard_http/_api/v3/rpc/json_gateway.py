"""Serves the v3 methods as JSON over HTTP, like etcd's gRPC gateway (v3 contract 7).

A unary call has one JSON object in each direction. For a streaming call, the request body is a
sequence of JSON objects, and the response has one line for each message. Both may be in
progress at once. `services.catalog` lists the URL paths.
"""

import asyncio
import sys
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from itertools import islice
from typing import Final, cast

from vard_http._api.v3.rpc.calls import (
    NO_SUFFIXES,
    Call,
    CallTrace,
    LocalCall,
    Method,
    Offload,
    Streaming,
    parse_grpc_timeout,
)
from vard_http._api.v3.rpc.grpc_wire import OK_CODE
from vard_http._api.v3.rpc.json_errors import error_line, gateway_error, method_error, stream_error
from vard_http._api.v3.rpc.json_lines import result_line
from vard_http._api.v3.rpc.json_requests import RequestReader
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._api.v3.rpc.metrics import UNEXPORTED, CallCounters
from vard_http._api.v3.rpc.request_sizes import (
    MIN_EXPANDING_BYTES,
    OPERATION_BYTES,
    expansion_of,
    metadata_size,
)
from vard_http._config.claim import DEFAULT_CLAIM, Claim
from vard_http._gocompat.gojson import GoJsonError
from vard_http._listener.body import ReadPart
from vard_http._listener.departure import NO_DEPARTURE, Departure
from vard_http._listener.fairness.queues import Ticket
from vard_http._listener.http1_writer import MAX_UNCHECKED_CHUNK_BYTES
from vard_http._listener.memory import (
    CALL_OVERHEAD_BYTES,
    LARGE_CALL_BYTES,
    MemoryBudget,
    Reservation,
)
from vard_http._listener.responses import ChunkStart, Response, SuccessResponse, header_block
from vard_http._protobuf import jsonpb, plain_json, protojson
from vard_http._protobuf.jsonpb import skip_whitespace, to_json
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http._util import clocks

MAX_COMMAS_PER_REQUEST: Final = 50_000
"""Counting commas cheaply limits the number of JSON values, which cost more than their bytes."""

_OFFLOADED_VALUES: Final = 8192
"""A Txn has no such limit. With more commas and braces than this, it is parsed in a thread."""

_DEADLINE_EXCEEDED: Final = errors.Status(errors.DEADLINE_EXCEEDED, errors.DEADLINE.text)

_MAX_UNREAD_BYTES: Final = 256 << 10
"""A stream is busy while this many response bytes wait for the client."""

_MAX_REQUESTS_PER_BURST: Final = 64
"""A stream yields to the event loop after this many requests."""

_LARGE_RESPONSE_BYTES: Final = 64 << 10
"""A larger response is sent only if the memory budget of all clients allows it."""

_JSON: Final = (b"Content-Type", b"application/json")
SUCCESS_HEADERS: Final = header_block((_JSON, (b"Grpc-Metadata-Content-Type", b"application/grpc")))

_METADATA_PREFIX: Final = b"grpc-metadata-"


async def handle_request(
    method: Method,
    headers: Mapping[bytes, bytes],
    body: bytes,
    peer: str,
    names: tuple[bytes, ...] = (),
    *,
    memory: MemoryBudget | None = None,
    claim: Claim = DEFAULT_CLAIM,
    counters: CallCounters = UNEXPORTED,
    certificate_names: tuple[bytes, ...] = (),
    ticket: Ticket | None = None,
    read_part: ReadPart | None = None,
    max_request_bytes: int = sys.maxsize,
    departure: Departure = NO_DEPARTURE,
) -> Response:
    """Calls `method` with the JSON in `body`, and returns the HTTP response.

    Header names must be in lower case. `names` authenticate the caller as a certificate's common
    names would. `memory` is the budget of all clients. A caller in this process omits it, and then
    receives even a large response in one piece. `certificate_names` only describe the client.

    A stream takes further requests from `read_part`, each of at most `max_request_bytes`.
    """
    offload = _offload_for(method, body)
    try:
        text = "" if offload else request_text(body)
    except StatusError as error:
        return gateway_error(claim, error)
    metadata = metadata_of(headers)
    try:
        timeout = _timeout_seconds(headers)
        if isinstance(method, Streaming):
            stream = JsonStream(
                method, metadata, peer, names, memory or MemoryBudget(), claim, counters
            )
            stream.trace.certificate_names = certificate_names
            stream.trace.departure = departure
            if read_part is not None:
                stream.receive_from(read_part, max_request_bytes)
            if timeout is not None:
                stream.end_after(timeout)
            return await stream.begin(text)
        request, _ = parse_request(claim, method.request_type, text)
    except GoJsonError as error:
        lacks_code = isinstance(method, Streaming) and not claim.json_errors_are_statuses
        code = errors.UNKNOWN if lacks_code else errors.INVALID_ARGUMENT
        return gateway_error(claim, StatusError(code, str(error)))
    except StatusError as error:
        return stream_error(claim, error)  # An interceptor has rejected the stream.
    del text  # The call may wait for long.
    call = LocalCall(metadata, peer, names)
    counters.record_start(metadata)
    trace = call.trace
    trace.started_at = trace.received_at
    trace.ticket = ticket
    trace.departure = departure
    trace.request = request
    trace.request_bytes = len(body)
    trace.certificate_names = certificate_names
    code = errors.CANCELED
    is_streamed = False
    # The connection counts the body, but does not know what it is decoded into.
    expansion = expansion_of(request) if len(body) >= MIN_EXPANDING_BYTES else 0
    if offload is not None:
        expansion = OPERATION_BYTES * body.count(b"{") // 2  # An operation is two objects.
    reservation = None
    if memory is not None and expansion > LARGE_CALL_BYTES:
        reservation = Reservation()
        memory.reserve(reservation, expansion, None, server_bytes=expansion)
    try:
        if timeout is not None and ticket is not None and ticket.waited_seconds:
            timeout -= ticket.waited_seconds
            if timeout <= 0:
                raise TimeoutError
        if offload is None:
            method.handle(call, request)
        else:
            offload(call, partial(_parse_body, claim, method.request_type, body), method.handle)
        if timeout is None:  # Skipping asyncio.timeout saves time in the common case.
            message = await call.response
        else:
            async with asyncio.timeout(timeout):
                message = await call.response
        code = OK_CODE
        trace.responded_at = clocks.monotonic()
        if isinstance(message, LargeResponse):
            if memory is not None:
                is_streamed = True
                return streamed_response(call, message, memory, counters)
            response_body = await asyncio.to_thread(to_json, await message.read_all())
        else:
            response_body = to_json(message)
        trace.response_bytes = len(response_body)
    except TimeoutError:
        code = errors.DEADLINE_EXCEEDED
        return gateway_error(claim, _DEADLINE_EXCEEDED.error())
    except StatusError as error:
        code = error.code
        error.__traceback__ = None  # It refers to this frame, whose call refers to the error.
        return method_error(claim, error)
    finally:
        if not is_streamed:
            counters.record_end(call, code)
        if call.on_close is not None:
            call.on_close()
            call.on_close = None
        if memory is not None and reservation is not None:
            memory.release(reservation)
        if code != OK_CODE:
            call.abandon()
            if memory is not None:
                charge_abandoned(call, memory, len(body) + expansion)
    return SuccessResponse(200, SUCCESS_HEADERS, response_body)


def charge_abandoned(call: Call, memory: MemoryBudget, request_bytes: int) -> None:
    size = CALL_OVERHEAD_BYTES + metadata_size(call.metadata) + request_bytes
    call.trace.charge = memory.abandoned.add(size)


def streamed_response(
    call: LocalCall, response: LargeResponse, memory: MemoryBudget, counters: CallCounters
) -> Response:
    call.trace.response_bytes = response.size
    lines = _stream_and_record(call, response, memory, counters)
    return Response(200, SUCCESS_HEADERS, lines=lines, finite=True)


async def _stream_and_record(
    call: LocalCall, response: LargeResponse, memory: MemoryBudget, counters: CallCounters
) -> AsyncIterator[bytes]:
    """Yields the large response of a unary call, which ends only when that has been sent."""
    call.trace.large_response = response
    code = errors.CANCELED
    try:
        async with aclosing(_stream_json(response, memory, call.peer)) as chunks:
            async for chunk in chunks:
                yield chunk
                del chunk
        code = OK_CODE
    except StatusError as error:
        code = error.code
        raise
    finally:
        counters.record_end(call, code)


async def _stream_json(
    response: LargeResponse, memory: MemoryBudget, address: str, *, as_line: bool = False
) -> AsyncGenerator[bytes]:
    """Yields a large response in parts, reading it as memory allows. Raises StatusError.

    A line of a stream is one HTTP chunk, as in etcd, because clients such as etcd3gw parse each
    chunk by itself. A chunk begins with its size, so the line is encoded twice.
    """
    try:
        suffix = b"}\n" if as_line else b""
        if as_line:
            yield ChunkStart(b'{"result":', await response.json_size() + len(suffix))
        parts = _unless_congested(response.json(suffix=suffix), memory, address)
        while (part := await response.slices.next_part(parts)) is not None:
            for start in range(0, len(part), MAX_UNCHECKED_CHUNK_BYTES):
                yield part[start : start + MAX_UNCHECKED_CHUNK_BYTES]
            del part
            await memory.uncongested(address)
    finally:
        response.close()


def _unless_congested(
    parts: Iterator[bytes | Pause], memory: MemoryBudget, address: str
) -> Iterator[bytes | Pause]:
    """Yields `parts`, but an empty part instead of reading on while memory is congested."""
    while True:
        part = b"" if memory.delays(address) else next(parts, None)
        if part is None:
            return
        yield part


def metadata_of(headers: Mapping[bytes, bytes]) -> Mapping[bytes, bytes]:
    """Returns the gRPC metadata in the Grpc-Metadata-*, Authorization and User-Agent headers."""
    metadata = {
        name.removeprefix(_METADATA_PREFIX): value
        for name, value in headers.items()
        if name.startswith(_METADATA_PREFIX)
    }
    for name in (b"authorization", b"user-agent"):
        if name in headers:
            metadata[name] = headers[name]
    return metadata


def _timeout_seconds(headers: Mapping[bytes, bytes]) -> float | None:
    """Returns the value of the Grpc-Timeout header, if there is one. Raises GoJsonError."""
    text = headers.get(b"grpc-timeout")
    try:
        return None if text is None else parse_grpc_timeout(text)
    except ValueError as error:
        raise GoJsonError(str(error)) from None


def _offload_for(method: Method, body: bytes) -> Offload | None:
    """Returns how to parse `body` outside the event loop, if that is needed and possible."""
    if isinstance(method, Streaming) or method.offload is None:
        return None
    return method.offload if body.count(b",") + body.count(b"{") > _OFFLOADED_VALUES else None


def _parse_body(claim: Claim, request_type: type[Message], body: bytes) -> Message:
    try:
        request, _ = parse_request(claim, request_type, body.decode("utf-8", "surrogateescape"))
    except GoJsonError as error:
        raise StatusError(errors.INVALID_ARGUMENT, str(error)) from None
    return request


def request_text(body: bytes) -> str:
    """Decodes the JSON of a request. Raises StatusError if parsing it would take too long."""
    if body.count(b",") > MAX_COMMAS_PER_REQUEST:
        raise StatusError(errors.RESOURCE_EXHAUSTED, "too many values in a request")
    return body.decode("utf-8", "surrogateescape")


def parse_request(
    claim: Claim, request_type: type[Message], text: str, start: int = 0
) -> tuple[Message, int]:
    """Parses the request at `start`, and returns it with its end. Raises GoJsonError."""
    parse = protojson.parse if claim.parses_json_as_protojson else jsonpb.parse
    return plain_json.parse(request_type, text, start) or parse(request_type, text, start)


class JsonStream:
    """Implements `calls.Call` for a streaming method, whose responses become lines of JSON."""

    def __init__(
        self,
        method: Streaming,
        metadata: Mapping[bytes, bytes],
        peer: str,
        certificate_names: tuple[bytes, ...],
        memory: MemoryBudget,
        claim: Claim,
        counters: CallCounters,
    ) -> None:
        self.metadata = metadata
        self.peer = peer
        self.certificate_names = certificate_names
        self.on_close: Callable[[], object] | None = None
        self.on_delivered: Callable[[], object] | None = None
        """If this is set, it is called in place of the half-close, and `feed` may follow."""
        self.trace = CallTrace(clocks.monotonic())
        self.closed = False
        self._memory = memory
        self._claim = claim
        self._lines: deque[bytes | LargeResponse] = deque()
        self._unread_bytes = 0
        self._large_responses = 0
        """The stream is busy until these have been sent."""
        self._text_bytes = 0
        self._request_bytes = 0
        """The memory of the largest request so far, which the method may keep until the end."""
        self._is_accounted = False
        self._error: StatusError | None = None
        self._changed = asyncio.Event()
        self._requests: Iterator[Message] | None = None
        """The handler has not received these yet. It is None once it has received all."""
        self._receiving: asyncio.Task[None] | None = None
        """Feeds the requests of a body that is still arriving."""
        self._deadline: asyncio.TimerHandle | None = None
        self._has_invalid_request = False
        self._paused = False
        self._waits_for_memory = False
        self._handler = method.open(self)
        self._counters = counters
        counters.record_start(metadata)

    @property
    def busy(self) -> bool:
        is_behind = self._unread_bytes >= _MAX_UNREAD_BYTES or self._large_responses > 0
        return is_behind or self._waits_for_memory

    def can_send(self, size: int) -> bool:
        if not self.busy and size > _LARGE_RESPONSE_BYTES and self._memory.delays(self.peer):
            self._waits_for_memory = True
            self._memory.when_uncongested(self._memory_freed)
        return not self.busy

    def _memory_freed(self) -> None:
        self._waits_for_memory = False
        self._changed.set()

    def pause_requests(self, paused: bool) -> None:
        if self._paused and not paused:
            self._changed.set()
        self._paused = paused

    def send(
        self, response: Message, suffixes: Sequence[bytes] = NO_SUFFIXES, encoded: bytes = b""
    ) -> None:
        if self.closed:
            return
        self._counters.sent += len(suffixes)
        for suffix in suffixes:
            line = result_line(response, suffix)
            self._lines.append(line)
            self._unread_bytes += len(line)
            self.trace.response_bytes += len(line)
        self._account()
        self._changed.set()

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        if self.closed:
            response.close()
            return
        self._counters.sent += 1
        self.trace.response_bytes += response.size
        self._lines.append(response)
        self._large_responses += 1
        self.closed = last
        self._changed.set()

    def respond(self, response: Message) -> None:
        self.send(response)
        self.end()

    def end(self, error: StatusError | None = None) -> None:
        self.closed = True
        # The original's traceback may refer to this call, which would make a cycle.
        self._error = None if error is None else error.status.error()
        self._changed.set()

    def end_after(self, seconds: float) -> None:
        """Sets the call's deadline."""
        self._deadline = asyncio.get_running_loop().call_later(seconds, self._time_out)

    def _time_out(self) -> None:
        if not self.closed:
            self.end(_DEADLINE_EXCEEDED.error())

    def abort(self) -> None:
        """Drops the unread responses and ends the call. The memory budget calls this."""
        self._release()
        self.end(errors.TOO_MANY_REQUESTS.error())

    def _account(self, *, progressed: bool = False) -> None:
        size = self._unread_bytes + self._request_bytes
        if self._is_accounted or size > LARGE_CALL_BYTES:
            self._is_accounted = self._memory.reserve(
                self,
                size,
                None,
                server_bytes=self._request_bytes,
                progressed=progressed,
                address=self.peer,
            )

    def _keep_request(self, size: int) -> None:
        if (
            size > LARGE_CALL_BYTES
            and self._memory.saturated
            and not self._memory.spares(self.peer)
        ):
            self.end(errors.TOO_MANY_REQUESTS.error())
        elif size > max(LARGE_CALL_BYTES, self._request_bytes):
            self._request_bytes = size
            self._account()

    def feed(self, text: str) -> None:
        """Sets the requests to deliver next. All earlier ones must have been delivered."""
        if self.closed:
            return
        self._text_bytes = len(text)
        self._keep_request(len(text))
        self.trace.request_bytes += len(text)
        self._requests = self._parse_requests(text)
        self._changed.set()

    def _parse_requests(self, text: str) -> Iterator[Message]:
        """Yields the requests in `text`.

        As in etcd, an invalid first request of a body raises GoJsonError, but a later one just ends
        the requests.
        """
        is_first = self._receiving is None or not self.trace.request_count
        request_type = self._handler.request_type
        position = skip_whitespace(text, 0)
        while position < len(text):
            try:
                request, position = parse_request(self._claim, request_type, text, position)
            except GoJsonError:
                if is_first:
                    raise
                self._has_invalid_request = True
                return
            yield request
            is_first = False
            position = skip_whitespace(text, position)

    def receive_from(self, read_part: ReadPart, max_request_bytes: int) -> None:
        """Feeds each request of a body as soon as it has arrived. Call it before `begin`."""
        reader = RequestReader(read_part, max_request_bytes, self._memory, self.peer, self.abort)
        delivered = asyncio.Event()
        self.on_delivered = delivered.set
        self._receiving = asyncio.create_task(self._receive(reader, delivered))

    async def _receive(self, reader: RequestReader, delivered: asyncio.Event) -> None:
        try:
            await delivered.wait()
            async with aclosing(reader.texts()) as texts:
                async for text in texts:
                    delivered.clear()
                    self.feed(request_text(text))
                    del text  # An idle stream must not keep its last request.
                    await delivered.wait()
                    if self._has_invalid_request:
                        break
            self._handler.half_close()
        except StatusError as error:
            self.end(error)

    async def begin(self, text: str) -> Response:
        """Delivers requests until a response decides the HTTP status. Raises GoJsonError."""
        self.feed(text)
        try:
            while not (self._lines or self.closed):
                await self._advance()
        except BaseException:
            self._close()
            raise
        if self._lines:
            return Response(200, SUCCESS_HEADERS, lines=self._body())
        self._close()
        if self._error is None:
            return Response(200, (_JSON,))
        return stream_error(self._claim, self._error)

    async def _advance(self) -> None:
        """Delivers more requests, or waits for the handler.

        It is called only when all responses so far have been sent, which is the backpressure on
        requests.
        """
        self._changed.clear()
        if self._requests is None or self._paused:
            self._handler.resume()
            await self._changed.wait()
            return
        requests = list(islice(self._requests, _MAX_REQUESTS_PER_BURST))
        self._counters.received += len(requests)
        self.trace.request_count += len(requests)
        for request in requests:
            self._keep_request(self._text_bytes + expansion_of(request))
            if not self.closed:
                self._handler.receive(request)
        if len(requests) == _MAX_REQUESTS_PER_BURST:
            await asyncio.sleep(0)
        else:
            self._requests = None
            (self.on_delivered or self._handler.half_close)()

    async def _body(self) -> AsyncIterator[bytes]:
        """Yields the response body until the call ends."""
        try:
            while self._lines or not self.closed:
                if not self._lines:
                    await self._advance()
                elif isinstance(self._lines[0], bytes):
                    yield self._take_line()
                else:
                    large = cast(LargeResponse, self._lines.popleft())
                    parts = _stream_json(large, self._memory, self.peer, as_line=True)
                    async with aclosing(parts):
                        async for part in parts:
                            yield part
                    del large, part  # An idle stream must not keep its last response.
                    self._large_responses -= 1
            if self._error is not None:
                yield error_line(self._claim, self._error)
        finally:
            self._close()

    def _take_line(self) -> bytes:
        line = cast(bytes, self._lines.popleft())
        self._unread_bytes -= len(line)
        self._account(progressed=True)
        return line

    def _close(self) -> None:
        final_code = OK_CODE if self._error is None else self._error.code
        code = final_code if self.closed else errors.CANCELED
        self._counters.record_end(self, code)
        self.closed = True
        self._requests = None
        if self._deadline is not None:
            self._deadline.cancel()
        if self._receiving is not None:
            self._receiving.cancel()
            self._receiving = None  # A cancelled task keeps its frames, which refer to this call.
        self._handler.close()
        del self._handler  # It refers back to this call.
        self._release()
        charge_abandoned(self, self._memory, self._request_bytes)

    def _release(self) -> None:
        self._memory.release(self)
        self._memory.stop_waiting(self._memory_freed)
        for line in self._lines:
            if isinstance(line, LargeResponse):
                line.close()
        self._lines.clear()
        self._unread_bytes = 0
