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
from vard_http.v3.rpc.calls import ALONE, Method, Receiver, Streaming, Unary, status_of
from vard_http.v3.rpc.grpc_queue import PREFIX, ResponseQueue
from vard_http.v3.rpc.metrics import Calls
from vard_http.v3.rpc.streaming import LargeResponse

if TYPE_CHECKING:
    from vard_http.v3.rpc.grpc_connection import Grpc

BURST: Final = 32
"""Messages of one stream that are seen to before the time is looked at."""

LARGE: Final = 64 << 10
"""Bytes of a message for which there has to be room among what waits for all clients."""

_PRINTABLE: Final = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")

HEADERS: Final = ((b":status", b"200"), (b"content-type", b"application/grpc"))
OK: Final = ((b"grpc-status", b"0"), (b"grpc-message", b""))

Quick = Callable[["GrpcCall", bytes], bool]
"""Gets an encoded request before its method does, and returns whether it has seen to it."""


class Meaning(msgspec.Struct):
    """What a request's head says to gRPC; `headers` are those of the answer.

    There is no short way, `quick` or that of `reads`, for who shows a token or asks for a leader.
    """

    method: Method | None
    metadata: Mapping[bytes, bytes]
    headers: tuple[Field, Field]
    refusal: StatusError | None
    counted: Calls
    quick: Quick | None = None
    reads: bool = False


class GrpcCall(msgspec.Struct, eq=False):
    """A call over gRPC; see calls.Call."""

    _connection: "Grpc"
    _stream: Stream
    _meaning: Meaning
    over: bool = False
    when_over: Callable[[], object] | None = None
    _message: bytes | None = None
    """The request of a method that takes one, until all of it is here."""
    _receiver: Receiver | None = None
    _buffer: bytearray | None = None
    """A part of a message."""
    _kept: int = 0
    _paused: bool = False
    """Whether the receiver takes no requests for now; they stay in `_buffer`."""
    _end_pending: bool = False
    """Whether the client has half-closed behind the requests in `_buffer`."""
    _unfinished: int = 0
    """Of the bytes that are kept, those of a request whose end the client has still to send."""
    _queue: ResponseQueue | None = None
    _waits_for_memory: bool = False

    @property
    def metadata(self) -> Mapping[bytes, bytes]:
        return self._meaning.metadata

    @property
    def peer(self) -> str:
        return self._connection.peer

    @property
    def names(self) -> tuple[bytes, ...]:
        return self._connection.names

    @property
    def busy(self) -> bool:
        return bool(self._queue) or self._is_blocked()

    def _is_blocked(self) -> bool:
        """Tell whether nothing more may be written; `resume` is called when that ends."""
        return (
            self._stream.unsent > 0
            or self._waits_for_memory
            or self._connection.blocks(self._stream)
        )

    def takes(self, size: int) -> bool:
        return not self._queue and self.has_room(size)

    def has_room(self, size: int) -> bool:
        """See grpc_queue.Sink."""
        if self._is_blocked():
            return False
        memory = self._connection.memory
        if size > LARGE and memory.congested:
            self._waits_for_memory = True
            memory.when_uncongested(self._memory_freed)
            return False
        return True

    def _memory_freed(self) -> None:
        self._waits_for_memory = False
        if not self.over:
            self.resume()

    # What the service sends.

    def send(self, response: Message, endings: Sequence[bytes] = ALONE) -> None:
        if self.over:
            return
        message = encode(response)
        wholes = [message + ending for ending in endings]
        data = b"".join([len(whole).to_bytes(PREFIX) + whole for whole in wholes])
        self._meaning.counted.sent_bytes += len(data) - PREFIX * len(wholes)
        self._meaning.counted.sent += len(wholes)
        if self._queue:
            self._queue.add(data)
        else:
            self.write(data)

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        if self.over:
            response.close()
            return
        self._meaning.counted.sent_bytes += response.size
        self._meaning.counted.sent += not last
        if self._queue is None:
            self._queue = ResponseQueue(self, response.slices)
        self._queue.add(response, last=last)

    def write(self, data: bytes) -> None:
        """See grpc_queue.Sink."""
        output = self._connection.http2.output
        if not self._stream.answered:
            output.send_headers(self._stream, *self._meaning.headers)
        output.send_data(self._stream, data)
        self._connection.flush_soon(len(data))

    def hold(self, size: int) -> None:
        """See grpc_queue.Sink."""
        self._connection.kept += size

    def answer(self, response: Message) -> None:
        self.answer_encoded(encode(response))

    def answer_encoded(self, message: bytes) -> None:
        """As `answer`."""
        if self.over:
            return
        size = len(message)
        connection, meaning, stream = self._connection, self._meaning, self._stream
        if size > LARGE and not connection.memory.has_room(size):
            self.end(TOO_MANY_REQUESTS.error())
            return
        meaning.counted.sent_bytes += size
        message, output = size.to_bytes(PREFIX) + message, connection.http2.output
        if meaning.headers != HEADERS or not output.send_usual(stream, message):
            output.send_headers(stream, *meaning.headers)
            output.send_data(stream, message)
            output.send_headers(stream, *OK, last=True)
        self.close(0)
        connection.flush_soon(size)

    def end(self, error: StatusError | None = None) -> None:
        if self.over:
            return
        status: tuple[Field, ...] = OK if error is None else _status(error)
        if not self._stream.answered:
            status = (*self._meaning.headers, *status)
        self._connection.http2.output.send_headers(self._stream, *status, last=True)
        self._connection.flush_soon()
        self.close(0 if error is None else error.code)

    # What the client sends.

    def begin(self, body: bytes | None) -> bool:
        """Do what can be done at once; `body` is all that the client sends, if that is here.

        False if that has to be read as a stream.
        """
        meaning, connection = self._meaning, self._connection
        if type(meaning.method) is Streaming:
            try:
                self._receiver = meaning.method.open(self)
            except Exception as error:
                self._fail(error)
            return body is None
        if body is None:
            return True
        message = body[PREFIX:]
        size = len(message)
        if body[:PREFIX] != size.to_bytes(PREFIX) or size > connection.max_message:
            return False
        self._message, self._kept = message, size
        meaning.counted.received_bytes += size
        connection.kept += size
        self.half_close()
        return True

    def pause_requests(self, paused: bool) -> None:
        if paused == self._paused or self.over:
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
        if not self.over:
            size = len(self._buffer) + len(self._message or b"")
            self._connection.kept += size - self._kept
            self._kept = size
            self._note_unfinished(size)
            if size and self._connection.is_overloaded:
                self.end(TOO_MANY_REQUESTS.error())

    def _note_unfinished(self, size: int) -> None:
        self._connection.unfinished += size - self._unfinished
        self._unfinished = size

    def _read_messages(self, buffer: bytearray) -> bool:
        """Pass on whole messages; return whether the call waits for more from the client."""
        most = self._connection.max_message
        for number in itertools.count():
            if self._paused or self.over:
                break
            if len(buffer) < PREFIX:
                return True
            if number == BURST:
                self._connection.come_back(self._stream)
                break
            size = int.from_bytes(buffer[1:PREFIX], "big")
            if size > most:
                text = f"grpc: received message larger than max ({size} vs. {most})"
                self.end(StatusError(RESOURCE_EXHAUSTED, text))
                break
            if len(buffer) < PREFIX + size:
                return True
            if buffer[0]:
                text = "grpc: compressed flag set with identity or empty encoding"
                self.end(StatusError(INTERNAL, text))
                break
            message = bytes(buffer[PREFIX : PREFIX + size])
            del buffer[: PREFIX + size]
            self._meaning.counted.received += 1
            self._meaning.counted.received_bytes += size
            if self._receiver is None:
                self._message = message
            else:
                try:
                    self._receiver.receive(decode(self._receiver.request, message))
                except Exception as error:
                    self._fail(error)
        return False

    def half_close(self) -> None:
        """The client has sent all: now a single request is carried out, or as soon as it can be."""
        if self.over:
            return
        if self._stream.throttled:
            self._end_pending = True
            return
        if self._unfinished:
            self._note_unfinished(0)
        if self._receiver is None and self._connection.is_full:
            if self._connection.is_overloaded:
                self.end(TOO_MANY_REQUESTS.error())
            else:
                self._connection.postpone(self)
            return
        quick = self._meaning.quick
        if quick is not None and self._message is not None and quick(self, self._message):
            return
        try:
            if self._receiver is not None:
                self._receiver.half_close()
            elif self._message is None:
                raise StatusError(INTERNAL, "unexpected EOF")
            else:
                method = cast(Unary, self._meaning.method)
                method.handle(self, decode(method.request, self._message))
        except Exception as error:
            self._fail(error)

    def resume(self) -> None:
        """The client may take responses again."""
        if self._queue:
            self._queue.resume()
        elif self._receiver is not None and not self.busy:
            self._receiver.resume()

    def close(self, code: int = CANCELED) -> None:
        """The call is over, however that came; `code` is what the client was told, if it was."""
        if self.over:
            return
        self.over = True
        connection = self._connection
        del connection.calls[self._stream.id]
        connection.kept -= self._kept
        connection.unfinished -= self._unfinished
        if self._queue is not None:
            self._queue.close()
        connection.server.deadlines.pop(self, None)
        self._meaning.counted.handled[code] += 1
        if self._receiver is not None:
            self._receiver.close()
        if self.when_over is not None:
            self.when_over()

    def _fail(self, error: Exception) -> None:
        """End with what went wrong while a request was seen to."""
        if isinstance(error, DecodeError):
            error = StatusError(INTERNAL, f"grpc: error unmarshalling request: {error}")
        self.end(status_of(error))


def _status(error: StatusError) -> tuple[Field, Field]:
    """The trailers for an error; its text is percent-encoded but for printable ASCII."""
    text = quote(error.text, safe=_PRINTABLE).encode()
    return (b"grpc-status", b"%d" % error.code), (b"grpc-message", text)
