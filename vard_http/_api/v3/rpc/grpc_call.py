"""Runs one gRPC call on an HTTP/2 stream.

A `GrpcCall` splits the incoming bytes into messages and passes them to the method. It frames the
responses, applies backpressure in both directions, and finally sends the status.
"""

import itertools
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

import msgspec

from vard_http._api.v3.rpc.calls import (
    NO_SUFFIXES,
    Call,
    CallTrace,
    Method,
    StreamHandler,
    Streaming,
    Unary,
    status_of,
)
from vard_http._api.v3.rpc.grpc_queue import ResponseQueue
from vard_http._api.v3.rpc.grpc_series import Series
from vard_http._api.v3.rpc.grpc_wire import (
    MESSAGE_PREFIX_BYTES,
    OK_CODE,
    OK_TRAILERS,
    RESPONSE_HEADERS,
    compress_messages,
    decompress,
    error_trailers,
)
from vard_http._api.v3.rpc.lanes import range_lane, txn_lane
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._api.v3.rpc.metrics import CallCounters
from vard_http._api.v3.rpc.request_sizes import MIN_EXPANDING_BYTES, expansion_of
from vard_http._listener.fairness import costs
from vard_http._listener.fairness.lanes import WRITE
from vard_http._listener.fairness.queues import Flow
from vard_http._listener.hpack import Field
from vard_http._listener.http2 import Connection
from vard_http._listener.http2_output import Stream
from vard_http._listener.http2_stalls import Stalls
from vard_http._listener.memory import CALL_OVERHEAD_BYTES, LARGE_CALL_BYTES, MemoryBudget
from vard_http._protobuf.messages import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from vard_http._protobuf.protobuf import DecodeError, Message, TooManyFields, decode, encode
from vard_http._statemachine.mvcc.errors import (
    CANCELED,
    DEADLINE_EXCEEDED,
    INTERNAL,
    RESOURCE_EXHAUSTED,
    TIMED_OUT,
    TOO_MANY_REQUESTS,
    StatusError,
)
from vard_http._util import clocks

MAX_MESSAGES_PER_BURST: Final = 32
"""After this many messages a stream yields to its connection, which checks its time budget."""

MAX_FIELDS: Final = 32_768
"""Decoding this many fields takes about 30 ms. Only a Txn has a use for more."""

LARGE_MESSAGE_BYTES: Final = 64 << 10
"""A larger message is sent only if the memory budget of all clients allows it."""

_WRITES: Final = (PutRequest, DeleteRangeRequest, TxnRequest)
"""These have been executed, so their response is not refused. A much larger one is streamed."""

_ABANDONED_CODES: Final = (CANCELED, DEADLINE_EXCEEDED)


class CallRoute(msgspec.Struct):
    """Holds what follows from a request's headers. Requests with equal headers share one route."""

    method: Method | None
    metadata: Mapping[bytes, bytes]
    headers: tuple[Field, ...]
    """The response starts with these headers."""
    error: StatusError | None
    """If this is set, the call is rejected with it."""
    counters: CallCounters
    api_version: str
    gzip: bool = False
    """True if the client compresses its messages. The responses are then compressed too."""
    metadata_bytes: int = 0
    """0 for ordinary metadata, which CALL_OVERHEAD_BYTES covers."""


class CallConnection(Protocol):
    """Lists what a call needs from its connection. `GrpcConnection` documents these names."""

    address: str
    certificate_names: tuple[bytes, ...]
    http2: Connection
    flow: Flow
    has_user: bool
    memory: MemoryBudget
    max_message_bytes: int
    held_bytes: int
    incomplete_bytes: int
    stalls: Stalls
    deadlines: dict[GrpcCall, float]

    @property
    def is_full(self) -> bool: ...

    def identify(self, user: str) -> None: ...

    def remove_call(self, stream: Stream) -> None: ...

    def blocks(self, stream: Stream) -> bool: ...

    def flush_soon(self, size: int = 0) -> None: ...

    def postpone(self, stream: Stream, execute: Callable[[], object]) -> None: ...

    def requeue_stream(self, stream: Stream) -> None: ...

    def resume_requests(self, stream: Stream) -> None: ...


class GrpcCall(msgspec.Struct, eq=False):
    """Implements `calls.Call` and `grpc_queue.Sink` for gRPC. It is a Struct for speed."""

    _connection: CallConnection
    _stream: Stream
    _route: CallRoute
    metadata: Mapping[bytes, bytes]
    peer: str
    trace: CallTrace
    closed: bool = False
    on_close: Callable[[], object] | None = None
    _message: bytes | None = None
    """The request of a unary method waits here until the client half-closes the stream."""
    _handler: StreamHandler | None = None
    """Only streaming methods have a handler."""
    _buffer: bytearray | None = None
    """These bytes have been received but not delivered as messages yet."""
    _request_bytes: int = 0
    """The memory of the largest request so far, which the method may keep until the end."""
    _held_bytes: int = 0
    """The call's share of the connection's `held_bytes`."""
    _incomplete_bytes: int = 0
    """The call's share of the connection's `incomplete_bytes`."""
    _paused: bool = False
    """While the handler has paused requests, they stay in `_buffer`."""
    _end_pending: bool = False
    """True if the client has half-closed while requests were waiting in `_buffer`."""
    _queue: ResponseQueue | None = None
    """This is created for the first large response, and is falsy while it is empty."""
    _waits_for_memory: bool = False

    @property
    def certificate_names(self) -> tuple[bytes, ...]:
        return self._connection.certificate_names

    # Backpressure on responses.

    @property
    def busy(self) -> bool:
        return bool(self._queue) or self._is_blocked()

    def _is_blocked(self) -> bool:
        """Returns whether writing must wait. If so, `resume` is called when it may continue."""
        return (
            self._stream.unsent_bytes > 0
            or self._waits_for_memory
            or (self._connection.is_full and self._connection.blocks(self._stream))
        )

    def can_send(self, size: int) -> bool:
        return not self._queue and self.can_write(size)

    def can_write(self, size: int) -> bool:
        """Returns whether part of a message of `size` bytes may be written now."""
        if self._is_blocked():
            return False
        memory = self._connection.memory
        is_large = size > LARGE_MESSAGE_BYTES or size > self._stream.window
        if is_large and memory.delays(self._connection.address):
            self._waits_for_memory = True
            memory.when_uncongested(self._memory_freed)
            return False
        return True

    def _memory_freed(self) -> None:
        self._waits_for_memory = False
        if not self.closed:
            self.resume()

    def resume(self) -> None:
        """Continues sending: first the queued responses, then new ones from the handler."""
        if self._queue:
            self._queue.resume()
        elif self._handler is not None and not self.busy:
            self._handler.resume()

    # Responses.

    def send(
        self, response: Message, suffixes: Sequence[bytes] = NO_SUFFIXES, encoded: bytes = b""
    ) -> None:
        if self.closed:
            return
        route = self._route
        shared = encoded or encode(response)
        parts: list[bytes] = []
        for suffix in suffixes:
            parts += ((len(shared) + len(suffix)).to_bytes(MESSAGE_PREFIX_BYTES), shared, suffix)
        data = b"".join(parts)
        size = len(data) - MESSAGE_PREFIX_BYTES * len(suffixes)
        if route.gzip:
            data = compress_messages([shared + suffix for suffix in suffixes])
        self._send_framed(data, len(suffixes), size)

    @property
    def is_compressed(self) -> bool:
        return self._route.gzip

    def send_series(self, series: Series, suffixes: tuple[bytes, ...]) -> None:
        """Sends each response of `series` once for each suffix, uncompressed and in one write."""
        if not self.closed:
            data = series.framed(suffixes)
            count = len(series.messages) * len(suffixes)
            self._send_framed(data, count, len(data) - MESSAGE_PREFIX_BYTES * count)

    def _send_framed(self, data: bytes, count: int, size: int) -> None:
        """Sends `count` messages, which have `size` bytes without framing and compression."""
        counters = self._route.counters
        counters.sent += count
        counters.sent_bytes += size
        self.trace.response_bytes += size
        if self._queue:
            self._queue.add(data)  # These must not overtake a large response.
        else:
            self.write(data)

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        if self.closed:
            response.close()
            return
        self._release_ticket()  # From here on, the call runs at its client's pace.
        self._route.counters.sent_bytes += response.size
        self.trace.response_bytes += response.size
        self.trace.responded_at = clocks.monotonic()
        if last:  # A unary response is counted by its status.
            self.trace.large_response = response
        else:
            self._route.counters.sent += 1
        if self._queue is None:
            self._queue = ResponseQueue(self, response.slices)
        self._queue.add(response, last=last)

    def write(self, data: bytes) -> None:
        """Sends bytes of the response body, after the headers if those are still due."""
        output = self._connection.http2.output
        if not self._stream.response_started:
            output.send_headers(self._stream, *self._route.headers)
        output.send_data(self._stream, data)
        self._connection.flush_soon(len(data))

    def hold(self, size: int) -> None:
        """Adds `size`, which may be negative, to the bytes held in memory for the client."""
        self._connection.held_bytes += size

    def respond(self, response: Message) -> None:
        if self.closed:
            return
        message = encode(response)
        size = len(message)
        connection = self._connection
        route = self._route
        stream = self._stream
        if (
            size > LARGE_MESSAGE_BYTES
            and not connection.memory.can_reserve(size, address=connection.address)
            and not isinstance(self.trace.request, _WRITES)
        ):
            self.end(TOO_MANY_REQUESTS.error())
            return
        route.counters.sent_bytes += size
        self.trace.response_bytes = size
        self.trace.responded_at = clocks.monotonic()
        body = size.to_bytes(MESSAGE_PREFIX_BYTES) + message
        output = connection.http2.output
        # send_unary_response writes all three frames in one step, but only with standard headers.
        if route.headers != RESPONSE_HEADERS or not output.send_unary_response(stream, body):
            output.send_headers(stream, *route.headers)
            output.send_data(stream, compress_messages([message]) if route.gzip else body)
            output.send_headers(stream, *OK_TRAILERS, last=True)
        self.close(OK_CODE)
        connection.flush_soon(size)

    def end(self, error: StatusError | None = None) -> None:
        if self.closed:
            return
        fields: tuple[Field, ...] = OK_TRAILERS if error is None else error_trailers(error)
        if not self._stream.response_started:
            fields = (*self._route.headers, *fields)  # gRPC calls this "Trailers-Only".
        self._connection.http2.output.send_headers(self._stream, *fields, last=True)
        self._connection.flush_soon()
        self.close(OK_CODE if error is None else error.code)

    # Requests.

    def begin(self, body: bytes | None) -> bool:
        """Starts the call. `body` is the complete request body, if it arrived with the headers.

        Returns False if `body` was not consumed, and must be passed to `receive`.
        """
        route = self._route
        connection = self._connection
        if route.metadata_bytes:
            if not self._admit(route.metadata_bytes):
                return True
            self._account()
        if type(route.method) is Streaming:
            try:
                self._handler = route.method.open(self)
            except Exception as error:
                self._fail(error)
            return body is None
        if body is None:
            connection.stalls.bodies[self._stream] = 0.0
            return True
        message = body[MESSAGE_PREFIX_BYTES:]
        size = len(message)
        is_one_message = body[:MESSAGE_PREFIX_BYTES] == size.to_bytes(MESSAGE_PREFIX_BYTES)
        if not is_one_message or size > connection.max_message_bytes:
            return False  # `receive` handles every unusual body and reports the errors.
        self._message = message
        self._request_bytes = size
        self._held_bytes += size
        route.counters.received_bytes += size
        self.trace.request_bytes = size
        connection.held_bytes += size
        self.half_close()
        return True

    def pause_requests(self, paused: bool) -> None:
        if paused == self._paused or self.closed:
            return
        self._paused = paused
        if paused:
            self._stream.throttled = True
        else:
            self._connection.resume_requests(self._stream)

    def receive(self, data: bytes) -> None:
        """Buffers bytes of the request body, and delivers the messages that are complete."""
        if self._handler is not None and not (self._buffer or self._stream.throttled):
            # Most parts of a stream are one small, uncompressed message, which needs no buffer.
            size = len(data) - MESSAGE_PREFIX_BYTES
            if (
                int.from_bytes(data[:MESSAGE_PREFIX_BYTES])
                == size
                <= self._connection.max_message_bytes
            ):
                self._deliver(data[MESSAGE_PREFIX_BYTES:])
                return
        if self._buffer is None:
            self._buffer = bytearray()
        self._buffer += data
        lacks_data = self._deliver_messages(self._buffer)
        if lacks_data and self._stream.throttled:
            # The window reopens only once the buffer is drained. Otherwise requests could arrive
            # faster than they are handled.
            self._connection.http2.unthrottle(self._stream)
            if self._end_pending:
                self.half_close()
        if self.closed or (lacks_data and not self._admit(len(self._buffer))):
            return
        is_incomplete = self._handler is None or (lacks_data and bool(self._buffer))
        self._account()
        self._await_client(is_incomplete)

    def _admit(self, size: int) -> bool:
        """Returns whether the call may hold `size` bytes. If not, it ends the call."""
        if size > LARGE_CALL_BYTES:
            # A call whose turn has come is about to free its memory.
            has_started = self.trace.started_at > 0
            is_held_back = self._connection.flow.client.is_held_back and not has_started
            if self._connection.memory.rejects_large_request(
                is_held_back=is_held_back, address=self._connection.address
            ):
                self.end(TOO_MANY_REQUESTS.error())
        return not self.closed

    def _account(self) -> None:
        size = self._route.metadata_bytes + self._request_bytes + len(self._buffer or b"")
        self._connection.held_bytes += size - self._held_bytes
        self._held_bytes = size

    def _await_client(self, is_incomplete: bool) -> None:
        """Records whether the client owes the rest of a request, and restarts its timeout."""
        connection = self._connection
        size = self._held_bytes if is_incomplete else 0
        connection.incomplete_bytes += size - self._incomplete_bytes
        self._incomplete_bytes = size
        if is_incomplete:
            connection.stalls.bodies[self._stream] = 0.0
        else:
            connection.stalls.bodies.pop(self._stream, None)

    def _keep_request(self, size: int) -> bool:
        """Counts a request of `size` bytes. Returns False if that has ended the call."""
        if self._admit(size) and size > self._request_bytes:
            self._request_bytes = size
            self._account()
        return not self.closed

    def _deliver_messages(self, buffer: bytearray) -> bool:
        """Delivers complete messages, and returns whether it stopped for lack of data."""
        max_size = self._connection.max_message_bytes
        for delivered in itertools.count():
            if self._paused or self.closed:
                break
            if len(buffer) < MESSAGE_PREFIX_BYTES:
                return True
            if delivered == MAX_MESSAGES_PER_BURST:
                self._connection.requeue_stream(self._stream)
                break
            is_compressed = buffer[0]
            size = int.from_bytes(buffer[1:MESSAGE_PREFIX_BYTES], "big")
            if size > max_size:
                text = f"grpc: received message larger than max ({size} vs. {max_size})"
                self.end(StatusError(RESOURCE_EXHAUSTED, text))
                break
            end = MESSAGE_PREFIX_BYTES + size
            if len(buffer) < end:
                return True
            if is_compressed and delivered:
                # Decompressing can take milliseconds, so each message gets a burst of its own.
                self._connection.requeue_stream(self._stream)
                break
            message = bytes(memoryview(buffer)[MESSAGE_PREFIX_BYTES:end])
            del buffer[:end]
            if is_compressed:
                try:
                    message = decompress(message, max_size, gzip=self._route.gzip)
                except StatusError as error:
                    self.end(error)
                    break
            self._deliver(message)
        return False

    def _deliver(self, message: bytes) -> None:
        """Passes a request to the stream's handler, or keeps it for a unary method."""
        self._route.counters.received += 1
        self._route.counters.received_bytes += len(message)
        self.trace.request_count += 1
        self.trace.request_bytes += len(message)
        if self._handler is None:
            self._message = message
            self._keep_request(len(message))
            return
        try:
            request = decode(self._handler.request_type, message, MAX_FIELDS)
            size = len(message)
            if size < MIN_EXPANDING_BYTES or self._keep_request(size + expansion_of(request)):
                self._handler.receive(request)
        except Exception as error:
            self._fail(error)

    def half_close(self) -> None:
        """Handles the end of the request body. A unary request that has to wait returns here."""
        if self.closed:
            return
        if self._stream.throttled:
            self._end_pending = True  # The buffered requests come first.
            return
        if self._connection.stalls.bodies:
            self._await_client(False)
        if self._handler is None and self._connection.is_full:
            # The client is not reading its responses, so no more are produced for now.
            self._release_ticket()
            if self._admit(self._held_bytes):
                self._connection.postpone(self._stream, self.half_close)
            return
        message = self._message
        try:
            if self._handler is not None:
                self._handler.half_close()
            elif message is None:
                raise StatusError(INTERNAL, "unexpected EOF")
            else:
                method = self._route.method
                assert type(method) is Unary
                trace = self.trace
                now = clocks.monotonic()
                needs_ticket = trace.ticket is None and not method.is_exempt
                if needs_ticket and not self._take_ticket(method, message, now):
                    return
                trace.started_at = now
                self._message = None
                try:
                    trace.request = decode(method.request_type, message, MAX_FIELDS)
                except TooManyFields:
                    if method.offload is None:
                        raise
                    work = partial(_decode_unlimited, method.request_type, message)
                    method.offload(self, work, partial(self._handle_large, method))
                    return
                if len(message) < MIN_EXPANDING_BYTES:
                    method.handle(self, trace.request)
                else:
                    self._handle_large(method, self, trace.request)
        except Exception as error:
            self._fail(error)

    def _take_ticket(self, method: Unary, message: bytes, now: float) -> bool:
        """Returns whether the call may start. If not, it waits or has been rejected."""
        flow = self._connection.flow
        if method.request_type is RangeRequest:
            flow = flow.in_lane(range_lane(message))
        elif method.request_type is TxnRequest:
            flow = flow.in_lane(txn_lane(message))
        elif method.lane != WRITE:
            flow = flow.in_lane(method.lane)
        ticket = flow.request(costs.REQUEST + len(message) * costs.PER_BYTE, now)
        self.trace.ticket = ticket
        if ticket.is_waiting and self._admit(self._held_bytes):
            ticket.wait(self.half_close, self._time_out)
        return not ticket.is_waiting

    def _time_out(self) -> None:
        self.end(TIMED_OUT.error())

    def _release_ticket(self) -> None:
        if self.trace.ticket is not None:
            self.trace.ticket.release()
            self.trace.ticket = None

    def _handle_large(self, method: Unary, call: Call, request: Message) -> None:
        if self._keep_request(self._request_bytes + expansion_of(request)):
            method.handle(call, request)

    def close(self, code: int = CANCELED) -> None:
        """Ends every call: releases its resources, and reports it with the status `code`."""
        if self.closed:
            return
        self.closed = True
        connection = self._connection
        connection.remove_call(self._stream)
        connection.held_bytes -= self._held_bytes
        connection.incomplete_bytes -= self._incomplete_bytes
        connection.deadlines.pop(self, None)
        self._route.counters.record_end(self, code)
        trace = self.trace
        if trace.ticket is not None:
            if code in _ABANDONED_CODES:
                trace.ticket.abandon()
            else:
                trace.ticket.release()
        if trace.user and not connection.has_user:
            connection.identify(trace.user)
        if code != OK_CODE:
            size = CALL_OVERHEAD_BYTES + self._route.metadata_bytes + self._request_bytes
            trace.charge = connection.memory.abandoned.add(size)
        if self._buffer:
            self._buffer.clear()
        # Each of the following refers back to this call.
        if self._waits_for_memory:
            connection.memory.stop_waiting(self._memory_freed)
        if self._queue is not None:
            self._queue.close()
            self._queue = None
        if self._handler is not None:
            self._handler.close()
            self._handler = None
        if self.on_close is not None:
            self.on_close()
            self.on_close = None

    def _fail(self, error: Exception) -> None:
        """Ends the call with the status for an exception from the decoder or the method."""
        if isinstance(error, DecodeError):
            error = _undecodable(error)
        self.end(status_of(error))


def _decode_unlimited(request_type: type[Message], message: bytes) -> Message:
    try:
        return decode(request_type, message)
    except DecodeError as error:
        raise _undecodable(error) from None


def _undecodable(error: DecodeError) -> StatusError:
    return StatusError(INTERNAL, f"grpc: error unmarshalling request: {error}")
