"""The server side of an HTTP/2 connection, without I/O (RFC 9113).

`Connection.receive` parses the client's bytes into events. The caller puts responses into
`Connection.output` and takes the bytes to write from there. After an Http2Error the output ends
with a GOAWAY frame, and the caller must close the connection.

Stream ids only increase, so the state of a stream follows from its id and `output.streams`:

| state       | condition                        | the client may send  | the server may send |
| ----------- | -------------------------------- | -------------------- | ------------------- |
| idle        | its id exceeds all earlier ids   | HEADERS              | nothing             |
| open        | it is in `output.streams`        | DATA, trailers, RST  | HEADERS, DATA, RST  |
| half closed | the same, and it has `ended`     | RST, WINDOW_UPDATE   | HEADERS, DATA, RST  |
| closed      | anything else                    | frames in flight,    | nothing             |
|             |                                  | counted and dropped  |                     |

A client can make the server buffer one header block (MAX_HEADER_BLOCK_BYTES in MAX_CONTINUATIONS
frames), `max_streams` streams, and a window of data per stream. Responses are queued while the
client's windows are closed, so their producers must watch `output.unsent_bytes`. A client that
opens streams only to reset them while `limits_cancellations` is set, or floods many streams with
changes of their window, is disconnected.
"""

import dataclasses
import struct
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from vard_http._listener import http2_frames
from vard_http._listener.hpack import Field, HpackError
from vard_http._listener.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    MAX_FRAME_BYTES,
)
from vard_http._listener.http2_output import Output, Stream

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

STREAM_WINDOW_BYTES: Final = 2 << 20
"""A client may send this much on a stream in one round trip. The default largest request fits."""

CONNECTION_WINDOW_BYTES: Final = 4 << 20
"""A client may send this much on all streams in one round trip, unless memory is short."""

MAX_STREAMS: Final = 10_000
"""A client may have this many streams open, unless the connection is given another limit."""

MAX_HEADER_BLOCK_BYTES: Final = 64 << 10
MAX_CONTINUATIONS: Final = 8
MAX_RESETS: Final = 1000
"""Resets may outnumber completed responses by this much, which limits "rapid reset" attacks."""

MAX_WINDOW_CHANGES_PER_READ: Final = 50_000
"""Limits the work of one read. A new initial window size changes the window of every stream."""

_FRAME_HEADER: Final = struct.Struct(">BHHI")
"""Unpacks the length's high byte, its low two bytes, the type and flags, and the stream id."""

_COMPLETE_HEADERS_FRAME: Final = HEADERS << 8 | END_HEADERS
_FINAL_DATA_FRAME: Final = DATA << 8 | END_STREAM
"""Most requests consist of these two frames. The type and the flags are compared in one step."""

_FRAME_HEADER_BYTES: Final = _FRAME_HEADER.size
_STREAM_ID_MASK: Final = 0x7FFFFFFF  # The highest bit is reserved.
_PRIORITY_BYTES: Final = 5
_SETTING_BYTES: Final = 6
_PING_BYTES: Final = 8
_RST_STREAM_BYTES: Final = 4
_WINDOW_UPDATE_BYTES: Final = 4
_MAX_WINDOW_BYTES: Final = (1 << 31) - 1
_WINDOW_UPDATE_THRESHOLD_BYTES: Final = http2_frames.DEFAULT_WINDOW_BYTES // 2
_CONNECTION_UPDATE_THRESHOLD_BYTES: Final = CONNECTION_WINDOW_BYTES // 16
"""The connection's window is not refilled sooner, because each WINDOW_UPDATE may cost a write."""
_EXTRA_WINDOW_BYTES: Final = CONNECTION_WINDOW_BYTES - http2_frames.DEFAULT_WINDOW_BYTES
_VALID_MAX_FRAME_SIZES: Final = range(MAX_FRAME_BYTES, 1 << 24)
"""A client may set SETTINGS_MAX_FRAME_SIZE to these values."""


class Http2Error(Exception):
    """Reports a connection error. The GOAWAY frame for it is already in the output."""


class RequestReceived(msgspec.Struct, gc=False):
    """Reports the headers of a new request.

    `varying_value` is the value of the connection's `varying_field`, which is blank in `head`. If
    the whole body arrived with the headers, it is in `body`, and no DataReceived or StreamEnded
    follows.
    """

    stream: Stream
    head: http2_frames.Http2Head
    varying_value: bytes | None
    body: bytes | None = None


class DataReceived(NamedTuple):
    """Reports a part of a request's body."""

    stream: Stream
    data: bytes


class StreamEnded(NamedTuple):
    """Reports that the client has sent the whole request."""

    stream: Stream


class StreamReset(NamedTuple):
    """Reports that the stream was reset, so that no response is needed."""

    stream: Stream


class StreamDrained(NamedTuple):
    """Reports that flow control has let all queued data of the stream through."""

    stream: Stream


Event = RequestReceived | DataReceived | StreamEnded | StreamReset | StreamDrained


class _PartialBlock(NamedTuple):
    """Collects a header block that continues in CONTINUATION frames."""

    stream: int
    flags: int
    parts: list[bytes]


class Connection:
    """Tracks the streams and the flow control of one client's HTTP/2 connection."""

    def __init__(
        self,
        common_fields: tuple[tuple[Field, ...], tuple[Field, ...]] = ((), ()),
        varying_field: bytes = b"",
        read: http2_frames.ReadHead = http2_frames.read_head,
        max_streams: int = MAX_STREAMS,
    ) -> None:
        """Creates the connection and queues the server's SETTINGS frame.

        `common_fields` holds the headers and the trailers of most responses. `varying_field` and
        `read` are passed to `http2_frames.HeadCache`.
        """
        self.output = Output(*common_fields)
        self.pings = 0
        """Counts the PING frames received. The caller may reset it."""
        self.narrow_window = False
        """The caller sets this to let the connection's window shrink to HTTP/2's default size."""
        self.limits_cancellations: Callable[[], bool] = lambda: True
        """Says whether a RST_STREAM counts towards MAX_RESETS. A client's errors always do."""
        self._max_streams = max_streams
        self._varying_field = varying_field
        self._buffer = b""
        self._preface_received = False
        self._last_stream = 0
        self._resets = 0
        self._initial_window = http2_frames.DEFAULT_WINDOW_BYTES
        self._window_changes = 0
        """Counts the stream windows that SETTINGS frames have changed in this `receive` call."""
        self._received = 0
        """Counts the DATA bytes received that no WINDOW_UPDATE has returned to the client."""
        self._heads = http2_frames.HeadCache(MAX_HEADER_BLOCK_BYTES, varying_field, read)
        self._block: _PartialBlock | None = None
        self._events: list[Event] = []
        self._awaiting_body: dict[int, RequestReceived] = {}
        """Maps stream ids to the events of this `receive` call that can still get a `body`."""
        settings = {
            http2_frames.MAX_CONCURRENT_STREAMS: max_streams,
            http2_frames.INITIAL_WINDOW_SIZE: STREAM_WINDOW_BYTES,
            http2_frames.MAX_HEADER_LIST_SIZE: MAX_HEADER_BLOCK_BYTES,
        }
        payload = b"".join([struct.pack(">HI", *setting) for setting in settings.items()])
        self.output.add(http2_frames.SETTINGS, 0, 0, payload)
        self.output.add(http2_frames.WINDOW_UPDATE, 0, 0, _EXTRA_WINDOW_BYTES.to_bytes(4, "big"))

    def receive(self, data: bytes) -> list[Event]:
        """Parses bytes from the client and returns the resulting events. Raises Http2Error."""
        if self._buffer:
            data = self._buffer + data
        position = 0
        if not self._preface_received:
            if not PREFACE.startswith(data[: len(PREFACE)]):
                raise self._fail(http2_frames.PROTOCOL_ERROR, "no HTTP/2 preface")
            if len(data) < len(PREFACE):
                self._buffer = data
                return []
            self._preface_received = True
            position = len(PREFACE)
        size = len(data)
        unpack = _FRAME_HEADER.unpack_from
        awaiting_body = self._awaiting_body
        while (start := position + _FRAME_HEADER_BYTES) <= size:
            # `kind` has the frame's type in its high byte and the flags in its low byte.
            length_high, length, kind, stream_id = unpack(data, position)
            if length_high or length > MAX_FRAME_BYTES:
                raise self._fail(http2_frames.FRAME_SIZE_ERROR, "frame too large")
            end = start + length
            if end > size:
                break  # The rest of the frame has not arrived.
            position = end
            if self._block is not None and kind >> 8 != http2_frames.CONTINUATION:
                raise self._fail(http2_frames.PROTOCOL_ERROR, "header block interrupted")
            if kind == _COMPLETE_HEADERS_FRAME:
                self._on_block(END_HEADERS, stream_id & _STREAM_ID_MASK, data[start:end])
            elif (
                kind == _FINAL_DATA_FRAME
                and (request := awaiting_body.pop(stream_id, None)) is not None
            ):
                # Fast path: the whole body came with the headers, so one event is enough.
                request.body = data[start:end]
                request.stream.ended = True
                self._received += length
            elif (handle := _HANDLERS.get(kind >> 8)) is not None:
                handle(self, kind & 0xFF, stream_id & _STREAM_ID_MASK, data[start:end])
        self._buffer = data[position:]
        if self._received >= _CONNECTION_UPDATE_THRESHOLD_BYTES:
            self._refill_connection_window()
        self._window_changes = 0
        events = self._events
        self._events = []
        awaiting_body.clear()
        return events

    @property
    def partial_bytes(self) -> int:
        """Returns how much has arrived of an incomplete frame and header block."""
        if self._block is None:
            return len(self._buffer)
        return len(self._buffer) + _FRAME_HEADER_BYTES + sum(map(len, self._block.parts))

    @property
    def partial_head(self) -> int | None:
        """Returns the id of the stream whose header block is incomplete, if there is one."""
        if self._block is not None:
            return self._block.stream
        if len(self._buffer) < _FRAME_HEADER_BYTES:
            return None
        _, _, kind, stream_id = _FRAME_HEADER.unpack_from(self._buffer)
        return stream_id & _STREAM_ID_MASK if kind >> 8 == HEADERS else None

    def _refill_connection_window(self) -> None:
        credit = self._received - (_EXTRA_WINDOW_BYTES if self.narrow_window else 0)
        if credit >= _WINDOW_UPDATE_THRESHOLD_BYTES:
            self.output.add(http2_frames.WINDOW_UPDATE, 0, 0, credit.to_bytes(4, "big"))
            self._received -= credit

    def complete_head(self, request: RequestReceived) -> http2_frames.Http2Head:
        """Returns the head of `request` with the value of the varying field filled in."""
        if request.varying_value is None:
            return request.head
        blank = (self._varying_field, b"")
        filled = (self._varying_field, request.varying_value)
        fields = [filled if field == blank else field for field in request.head.fields]
        return dataclasses.replace(request.head, fields=fields)

    def go_away(self, code: int, reason: str) -> None:
        """Sends a GOAWAY frame, which tells the client to open no more streams."""
        payload = struct.pack(">II", self._last_stream, code) + reason.encode()
        self.output.add(http2_frames.GOAWAY, 0, 0, payload)

    def unthrottle(self, stream: Stream) -> None:
        """Resumes sending WINDOW_UPDATE frames for a stream that was `throttled`."""
        stream.throttled = False
        if not stream.ended and stream.id in self.output.streams:
            self._send_window_update(stream)

    def _fail(self, code: int, reason: str) -> Http2Error:
        """Sends a GOAWAY frame and returns the exception for the caller to raise."""
        self.go_away(code, reason)
        return Http2Error(reason)

    def _abort(self, stream: Stream, code: int) -> None:
        """Resets a stream after a client's error. This counts as a reset by the client."""
        self._count_reset(stream)
        self.output.reset(stream, code)
        self._events.append(StreamReset(stream))

    # The following methods handle one frame type each.

    def _on_data(self, flags: int, stream_id: int, payload: bytes) -> None:
        self._received += len(payload)
        stream = self.output.streams.get(stream_id)
        if stream is None:
            if stream_id > self._last_stream or not stream_id:
                raise self._fail(http2_frames.PROTOCOL_ERROR, "DATA on an idle stream")
            return
        stream.received += len(payload)
        if stream.ended:
            self._abort(stream, http2_frames.STREAM_CLOSED)
            return
        if flags & http2_frames.PADDED:
            payload = self._strip_padding(payload)
        self._awaiting_body.pop(stream_id, None)
        stream.ended = bool(flags & END_STREAM)
        if payload:
            self._events.append(DataReceived(stream, payload))
        if stream.ended:
            self._events.append(StreamEnded(stream))
        elif not stream.throttled:
            self._send_window_update(stream)
        elif stream.received > STREAM_WINDOW_BYTES:
            self._abort(stream, http2_frames.FLOW_CONTROL_ERROR)

    def _send_window_update(self, stream: Stream) -> None:
        if stream.received >= _WINDOW_UPDATE_THRESHOLD_BYTES:
            self.output.add(
                http2_frames.WINDOW_UPDATE, 0, stream.id, stream.received.to_bytes(4, "big")
            )
            stream.received = 0

    def _strip_padding(self, payload: bytes) -> bytes:
        """Removes the first byte, which gives the length of the padding, and the padding."""
        if not payload or payload[0] >= len(payload):
            raise self._fail(http2_frames.PROTOCOL_ERROR, "more padding than payload")
        return payload[1 : len(payload) - payload[0]]

    def _on_headers(self, flags: int, stream_id: int, payload: bytes) -> None:
        if flags & http2_frames.PADDED:
            payload = self._strip_padding(payload)
        if flags & http2_frames.WITH_PRIORITY:  # Priorities are ignored.
            if len(payload) < _PRIORITY_BYTES:
                raise self._fail(http2_frames.FRAME_SIZE_ERROR, "HEADERS too short for a priority")
            payload = payload[_PRIORITY_BYTES:]
        if flags & END_HEADERS:
            self._on_block(flags, stream_id, payload)
        else:
            self._block = _PartialBlock(stream_id, flags, [payload])

    def _on_continuation(self, flags: int, stream_id: int, payload: bytes) -> None:
        block = self._block
        if block is None or block.stream != stream_id:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "unexpected CONTINUATION")
        block.parts.append(payload)
        if (
            len(block.parts) > MAX_CONTINUATIONS
            or sum(map(len, block.parts)) > MAX_HEADER_BLOCK_BYTES
        ):
            raise self._fail(http2_frames.ENHANCE_YOUR_CALM, "header block too large")
        if flags & END_HEADERS:
            self._block = None
            self._on_block(block.flags, stream_id, b"".join(block.parts))

    def _on_block(self, flags: int, stream_id: int, block: bytes) -> None:
        """Handles a complete header block: a new request, or trailers, whose fields are ignored."""
        try:
            head, varying_value = self._heads[block]
        except HpackError as error:
            raise self._fail(http2_frames.COMPRESSION_ERROR, str(error)) from error
        # Even ids are reserved for streams that the server opens.
        if not stream_id & 1:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "even stream id")
        streams = self.output.streams
        if stream_id > self._last_stream:
            self._last_stream = stream_id
            stream = streams[stream_id] = Stream(stream_id, self._initial_window)
            if head is None or not head.path:
                self.output.reset(stream, http2_frames.PROTOCOL_ERROR)
                return
            if len(streams) > self._max_streams:
                self.output.reset(stream, http2_frames.REFUSED_STREAM)
                return
            request = RequestReceived(stream, head, varying_value)
            self._events.append(request)
            if not flags & END_STREAM:
                self._awaiting_body[stream_id] = request
                return
        elif stream_id not in streams:
            return  # The block was in flight when the stream was closed.
        else:
            stream = streams[stream_id]
            # A second block must be trailers, which end a stream that is still open.
            if stream.ended or not flags & END_STREAM:
                self._abort(stream, http2_frames.PROTOCOL_ERROR)
                return
        stream.ended = True
        self._events.append(StreamEnded(stream))

    def _count_reset(self, stream: Stream) -> None:
        if not stream.response_started:
            self._resets += 1
            if self._resets - self.output.completed_responses > MAX_RESETS:
                raise self._fail(http2_frames.ENHANCE_YOUR_CALM, "too many resets")

    def _on_reset(self, _: int, stream_id: int, payload: bytes) -> None:
        if len(payload) != _RST_STREAM_BYTES:
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "RST_STREAM of the wrong size")
        if stream_id > self._last_stream or not stream_id:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "RST_STREAM on an idle stream")
        if (stream := self.output.streams.get(stream_id)) is not None:
            if self.limits_cancellations():
                self._count_reset(stream)
            stream.cancelled = True
            self.output.close(stream)
            self._events.append(StreamReset(stream))

    def _on_settings(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id or len(payload) % _SETTING_BYTES or (flags & http2_frames.ACK and payload):
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "malformed settings")
        if flags & http2_frames.ACK:
            return
        changed = dict(struct.iter_unpack(">HI", payload))
        if (
            changed.get(http2_frames.ENABLE_PUSH, 0) > 1
            or changed.get(http2_frames.MAX_FRAME_SIZE, MAX_FRAME_BYTES)
            not in _VALID_MAX_FRAME_SIZES
        ):
            raise self._fail(http2_frames.PROTOCOL_ERROR, "setting out of range")
        # gRPC's C library fails a stream that uses a larger window before the acknowledgement.
        self.output.add(http2_frames.SETTINGS, http2_frames.ACK, 0, b"")
        if http2_frames.HEADER_TABLE_SIZE in changed:
            self.output.limit_table(changed[http2_frames.HEADER_TABLE_SIZE])
        if http2_frames.INITIAL_WINDOW_SIZE in changed:
            self._change_windows(changed[http2_frames.INITIAL_WINDOW_SIZE])

    def _change_windows(self, size: int) -> None:
        """Applies a new initial window size, which also changes the windows of open streams."""
        if self._window_changes > MAX_WINDOW_CHANGES_PER_READ:
            raise self._fail(http2_frames.ENHANCE_YOUR_CALM, "too many changes of the window size")
        streams = list(self.output.streams.values())
        self._window_changes += len(streams)
        change = size - self._initial_window
        if max([size, *(stream.window + change for stream in streams)]) > _MAX_WINDOW_BYTES:
            raise self._fail(http2_frames.FLOW_CONTROL_ERROR, "window too large")
        self._initial_window = size
        for stream in streams:
            self._grow_stream_window(stream, change)

    def _grow_stream_window(self, stream: Stream, credit: int) -> None:
        before = stream.window
        stream.window += credit
        if stream.queue and before <= 0 < stream.window and self.output.flush_stream(stream):
            self._events.append(StreamDrained(stream))

    def _on_ping(self, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id or len(payload) != _PING_BYTES:
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "malformed ping")
        if not flags & http2_frames.ACK:
            self.pings += 1
            self.output.pong(payload)

    def _on_window_update(self, _: int, stream_id: int, payload: bytes) -> None:
        if len(payload) != _WINDOW_UPDATE_BYTES:
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "WINDOW_UPDATE of the wrong size")
        credit = int.from_bytes(payload, "big") & _MAX_WINDOW_BYTES
        if not credit:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "WINDOW_UPDATE of zero")
        if not stream_id:
            if self.output.window + credit > _MAX_WINDOW_BYTES:
                raise self._fail(http2_frames.FLOW_CONTROL_ERROR, "window too large")
            if drained := self.output.grow_window(credit):
                self._events += map(StreamDrained, drained)
            return
        if stream_id > self._last_stream:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "WINDOW_UPDATE on an idle stream")
        if (stream := self.output.streams.get(stream_id)) is not None:
            if stream.window + credit > _MAX_WINDOW_BYTES:
                self._abort(stream, http2_frames.FLOW_CONTROL_ERROR)
            else:
                self._grow_stream_window(stream, credit)

    def _on_push_promise(self, _: int, __: int, ___: bytes) -> None:
        raise self._fail(http2_frames.PROTOCOL_ERROR, "PUSH_PROMISE from a client")

    def _on_priority(self, _: int, stream_id: int, payload: bytes) -> None:
        """Validates a PRIORITY frame and ignores it."""
        if not stream_id or len(payload) != _PRIORITY_BYTES:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "malformed PRIORITY")

    def _on_go_away(self, _: int, stream_id: int, __: bytes) -> None:
        """Validates a GOAWAY frame. The client will close the connection itself."""
        if stream_id:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "malformed GOAWAY")


_HANDLERS: Final[dict[int, Callable[[Connection, int, int, bytes], None]]] = {
    DATA: Connection._on_data,
    HEADERS: Connection._on_headers,
    http2_frames.PRIORITY: Connection._on_priority,
    http2_frames.RST_STREAM: Connection._on_reset,
    http2_frames.SETTINGS: Connection._on_settings,
    http2_frames.PUSH_PROMISE: Connection._on_push_promise,
    http2_frames.PING: Connection._on_ping,
    http2_frames.GOAWAY: Connection._on_go_away,
    http2_frames.WINDOW_UPDATE: Connection._on_window_update,
    http2_frames.CONTINUATION: Connection._on_continuation,
}
"""Maps frame types to their handlers. Frames of other types are ignored."""
