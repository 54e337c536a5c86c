"""A call over gRPC: the messages of its stream, and its status."""

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Final, cast
from urllib.parse import quote

import msgspec

from vard_http.net.hpack import Field
from vard_http.net.http2_output import Stream
from vard_http.v3.mvcc.errors import (
    CANCELED,
    INTERNAL,
    RESOURCE_EXHAUSTED,
    TOO_MANY_REQUESTS,
    StatusError,
)
from vard_http.v3.pb.protobuf import DecodeError, Message, decode, encode
from vard_http.v3.rpc.calls import NO_SUFFIXES, Method, StreamHandler, Streaming, Unary, status_of
from vard_http.v3.rpc.grpc_queue import MESSAGE_PREFIX_BYTES, ResponseQueue
from vard_http.v3.rpc.metrics import CallCounters
from vard_http.v3.rpc.streaming import LargeResponse

if TYPE_CHECKING:
    from vard_http.v3.rpc.grpc_connection import GrpcConnection

MAX_MESSAGES_PER_BURST: Final = 32
"""Messages of one stream that are seen to before the time is looked at."""

LARGE_MESSAGE_BYTES: Final = 64 << 10
"""Bytes of a message for which there has to be room among what waits for all clients."""

_PRINTABLE: Final = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")

RESPONSE_HEADERS: Final = ((b":status", b"200"), (b"content-type", b"application/grpc"))
OK_TRAILERS: Final = ((b"grpc-status", b"0"), (b"grpc-message", b""))

FastHandler = Callable[["GrpcCall", bytes], bool]
"""Gets an encoded request before its method does, and returns whether it has seen to it."""


class CallRoute(msgspec.Struct):
    """What a request's head says to gRPC; `headers` are those of the answer.

    There is no short way, `quick` or that of `reads`, for who shows a token or asks for a leader.
    """

    method: Method | None
    metadata: Mapping[bytes, bytes]
    headers: tuple[Field, Field]
    error: StatusError | None
    counters: CallCounters
    fast_handler: FastHandler | None = None
    is_fast_range: bool = False


class GrpcCall(msgspec.Struct, eq=False):
    """A call over gRPC; see calls.Call."""

    _connection: "GrpcConnection"
    _stream: Stream
    _route: CallRoute
    closed: bool = False
    on_close: Callable[[], object] | None = None
    _message: bytes | None = None
    """The request of a method that takes one, until all of it is here."""
    _handler: StreamHandler | None = None
    _buffer: bytearray | None = None
    """A part of a message."""
    _held_bytes: int = 0
    _paused: bool = False
    """Whether the receiver takes no requests for now; they stay in `_buffer`."""
    _end_pending: bool = False
    """Whether the client has half-closed behind the requests in `_buffer`."""
    _incomplete_bytes: int = 0
    """Of the bytes that are kept, those of a request whose end the client has still to send."""
    _queue: ResponseQueue | None = None
    _waits_for_memory: bool = False

    @property
    def metadata(self) -> Mapping[bytes, bytes]:
        return self._route.metadata

    @property
    def peer(self) -> str:
        return self._connection.peer

    @property
    def certificate_names(self) -> tuple[bytes, ...]:
        return self._connection.certificate_names

    @property
    def busy(self) -> bool:
        return bool(self._queue) or self._is_blocked()

    def _is_blocked(self) -> bool:
        """Tell whether nothing more may be written; `resume` is called when that ends."""
        return (
            self._stream.unsent_bytes > 0
            or self._waits_for_memory
            or self._connection.blocks(self._stream)
        )

    def can_send(self, size: int) -> bool:
        return not self._queue and self.can_write(size)

    def can_write(self, size: int) -> bool:
        """See grpc_queue.Sink."""
        if self._is_blocked():
            return False
        memory = self._connection.memory
        if size > LARGE_MESSAGE_BYTES and memory.congested:
            self._waits_for_memory = True
            memory.when_uncongested(self._memory_freed)
            return False
        return True

    def _memory_freed(self) -> None:
        self._waits_for_memory = False
        if not self.closed:
            self.resume()

    # What the service sends.

    def send(self, response: Message, suffixes: Sequence[bytes] = NO_SUFFIXES) -> None:
        if self.closed:
            return
        message = encode(response)
        wholes = [message + ending for ending in suffixes]
        data = b"".join([len(whole).to_bytes(MESSAGE_PREFIX_BYTES) + whole for whole in wholes])
        self._route.counters.sent_bytes += len(data) - MESSAGE_PREFIX_BYTES * len(wholes)
        self._route.counters.sent += len(wholes)
        if self._queue:
            self._queue.add(data)
        else:
            self.write(data)

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        if self.closed:
            response.close()
            return
        self._route.counters.sent_bytes += response.size
        self._route.counters.sent += not last
        if self._queue is None:
            self._queue = ResponseQueue(self, response.slices)
        self._queue.add(response, last=last)

    def write(self, data: bytes) -> None:
        """See grpc_queue.Sink."""
        output = self._connection.http2.output
        if not self._stream.response_started:
            output.send_headers(self._stream, *self._route.headers)
        output.send_data(self._stream, data)
        self._connection.flush_soon(len(data))

    def hold(self, size: int) -> None:
        """See grpc_queue.Sink."""
        self._connection.held_bytes += size

    def respond(self, response: Message) -> None:
        self.respond_encoded(encode(response))

    def respond_encoded(self, message: bytes) -> None:
        """As `answer`."""
        if self.closed:
            return
        size = len(message)
        connection, meaning, stream = self._connection, self._route, self._stream
        if size > LARGE_MESSAGE_BYTES and not connection.memory.can_reserve(size):
            self.end(TOO_MANY_REQUESTS.error())
            return
        meaning.counters.sent_bytes += size
        message, output = size.to_bytes(MESSAGE_PREFIX_BYTES) + message, connection.http2.output
        if meaning.headers != RESPONSE_HEADERS or not output.send_unary_response(stream, message):
            output.send_headers(stream, *meaning.headers)
            output.send_data(stream, message)
            output.send_headers(stream, *OK_TRAILERS, last=True)
        self.close(0)
        connection.flush_soon(size)

    def end(self, error: StatusError | None = None) -> None:
        if self.closed:
            return
        status: tuple[Field, ...] = OK_TRAILERS if error is None else _error_trailers(error)
        if not self._stream.response_started:
            status = (*self._route.headers, *status)
        self._connection.http2.output.send_headers(self._stream, *status, last=True)
        self._connection.flush_soon()
        self.close(0 if error is None else error.code)

    # What the client sends.

    def begin(self, body: bytes | None) -> bool:
        """Do what can be done at once; `body` is all that the client sends, if that is here.

        False if that has to be read as a stream.
        """
        meaning, connection = self._route, self._connection
        if type(meaning.method) is Streaming:
            try:
                self._handler = meaning.method.open(self)
            except Exception as error:
                self._fail(error)
            return body is None
        if body is None:
            return True
        message = body[MESSAGE_PREFIX_BYTES:]
        size = len(message)
        if (
            body[:MESSAGE_PREFIX_BYTES] != size.to_bytes(MESSAGE_PREFIX_BYTES)
            or size > connection.max_message_bytes
        ):
            return False
        self._message, self._held_bytes = message, size
        meaning.counters.received_bytes += size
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
        """Take in a part of the requests."""
        if self._buffer is None:
            self._buffer = bytearray()
        self._buffer += data
        if self._read_messages(self._buffer) and self._stream.throttled:
            # Only now: an earlier window update would let requests come faster than they go.
            self._connection.http2.unthrottle(self._stream)
            if self._end_pending:
                self.half_close()
        if not self.closed:
            size = len(self._buffer) + len(self._message or b"")
            self._connection.held_bytes += size - self._held_bytes
            self._held_bytes = size
            self._set_incomplete_bytes(size)
            if size and self._connection.is_overloaded:
                self.end(TOO_MANY_REQUESTS.error())

    def _set_incomplete_bytes(self, size: int) -> None:
        self._connection.incomplete_bytes += size - self._incomplete_bytes
        self._incomplete_bytes = size

    def _read_messages(self, buffer: bytearray) -> bool:
        """Pass on whole messages; return whether the call waits for more from the client."""
        most = self._connection.max_message_bytes
        for number in itertools.count():
            if self._paused or self.closed:
                break
            if len(buffer) < MESSAGE_PREFIX_BYTES:
                return True
            if number == MAX_MESSAGES_PER_BURST:
                self._connection.requeue_stream(self._stream)
                break
            size = int.from_bytes(buffer[1:MESSAGE_PREFIX_BYTES], "big")
            if size > most:
                text = f"grpc: received message larger than max ({size} vs. {most})"
                self.end(StatusError(RESOURCE_EXHAUSTED, text))
                break
            if len(buffer) < MESSAGE_PREFIX_BYTES + size:
                return True
            if buffer[0]:
                text = "grpc: compressed flag set with identity or empty encoding"
                self.end(StatusError(INTERNAL, text))
                break
            message = bytes(buffer[MESSAGE_PREFIX_BYTES : MESSAGE_PREFIX_BYTES + size])
            del buffer[: MESSAGE_PREFIX_BYTES + size]
            self._route.counters.received += 1
            self._route.counters.received_bytes += size
            if self._handler is None:
                self._message = message
            else:
                try:
                    self._handler.receive(decode(self._handler.request_type, message))
                except Exception as error:
                    self._fail(error)
        return False

    def half_close(self) -> None:
        """The client has sent all: now a single request is carried out, or as soon as it can be."""
        if self.closed:
            return
        if self._stream.throttled:
            self._end_pending = True
            return
        if self._incomplete_bytes:
            self._set_incomplete_bytes(0)
        if self._handler is None and self._connection.is_full:
            if self._connection.is_overloaded:
                self.end(TOO_MANY_REQUESTS.error())
            else:
                self._connection.postpone(self)
            return
        quick = self._route.fast_handler
        if quick is not None and self._message is not None and quick(self, self._message):
            return
        try:
            if self._handler is not None:
                self._handler.half_close()
            elif self._message is None:
                raise StatusError(INTERNAL, "unexpected EOF")
            else:
                method = cast(Unary, self._route.method)
                method.handle(self, decode(method.request_type, self._message))
        except Exception as error:
            self._fail(error)

    def resume(self) -> None:
        """The client may take responses again."""
        if self._queue:
            self._queue.resume()
        elif self._handler is not None and not self.busy:
            self._handler.resume()

    def close(self, code: int = CANCELED) -> None:
        """The call is over, however that came; `code` is what the client was told, if it was."""
        if self.closed:
            return
        self.closed = True
        connection = self._connection
        del connection.calls[self._stream.id]
        connection.held_bytes -= self._held_bytes
        connection.incomplete_bytes -= self._incomplete_bytes
        if self._queue is not None:
            self._queue.close()
        connection.server.deadlines.pop(self, None)
        self._route.counters.handled[code] += 1
        if self._handler is not None:
            self._handler.close()
        if self.on_close is not None:
            self.on_close()

    def _fail(self, error: Exception) -> None:
        """End with what went wrong while a request was seen to."""
        if isinstance(error, DecodeError):
            error = StatusError(INTERNAL, f"grpc: error unmarshalling request: {error}")
        self.end(status_of(error))


def _error_trailers(error: StatusError) -> tuple[Field, Field]:
    """The trailers for an error; its text is percent-encoded but for printable ASCII."""
    text = quote(error.text, safe=_PRINTABLE).encode()
    return (b"grpc-status", b"%d" % error.code), (b"grpc-message", text)
