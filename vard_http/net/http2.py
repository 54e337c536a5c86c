"""The server's side of an HTTP/2 connection, without I/O (RFC 9113).

`receive` takes what the client sent and tells what it means; answers go into `output`, which also
has the bytes to write. After Http2Error the output ends with a GOAWAY, and the connection is to be
closed.

A stream is in one of these states; ids only rise, so no other state has to be remembered:

| state       | is when                       | the client may send  | the server may send |
| ----------- | ----------------------------- | -------------------- | ------------------- |
| idle        | its id is higher than any yet | HEADERS              | nothing             |
| open        | it is in `output.streams`     | DATA, trailers, RST  | HEADERS, DATA, RST  |
| half closed | so, and `ended`               | RST, WINDOW_UPDATE   | HEADERS, DATA, RST  |
| closed      | any other                     | what was under way:  | nothing             |
|             |                               | counted, and dropped |                     |

What a client can make the server hold: a header block of `MAX_HEADER_BLOCK_BYTES` bytes in at most
`MAX_CONTINUATIONS` frames, `MAX_STREAMS` streams, and per stream what its window allows. Answers
wait while the client's windows are closed; whoever makes them looks at `output.unsent`. Who opens
streams only to reset them, or changes the windows of all streams again and again, is sent away.
"""

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from vard_http.net import http2_frames
from vard_http.net.hpack import Field, HpackError
from vard_http.net.http2_frames import DATA, END_HEADERS, END_STREAM, HEADERS, MAX_FRAME_BYTES
from vard_http.net.http2_output import Output, Stream

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

MAX_STREAMS: Final = 10_000
MAX_HEADER_BLOCK_BYTES: Final = 64 << 10
MAX_CONTINUATIONS: Final = 8
MAX_RESETS: Final = 1000
"""By how many more requests may be reset than answered."""

MAX_WINDOW_CHANGES: Final = 100
"""How often the initial window may change, which concerns all streams."""

_FRAME_HEADER: Final = struct.Struct(">BHHI")
"""Of a frame: its length in two parts, type and flags together, its stream."""

_COMPLETE_HEADERS_FRAME: Final = HEADERS << 8 | END_HEADERS
_FINAL_DATA_FRAME: Final = DATA << 8 | END_STREAM
"""Most requests are these two frames."""

_FRAME_HEADER_BYTES: Final = _FRAME_HEADER.size
_MAX_WINDOW_BYTES: Final = (1 << 31) - 1
_WINDOW_UPDATE_THRESHOLD_BYTES: Final = http2_frames.DEFAULT_WINDOW_BYTES // 2
_VALID_MAX_FRAME_SIZES: Final = range(MAX_FRAME_BYTES, 1 << 24)
"""Of the largest frame, as the client may set it."""


class Http2Error(Exception):
    """The connection is over."""


class RequestReceived(msgspec.Struct, gc=False):
    """A request begins.

    `apart` is the value of the field that is told apart from the head. `body` is all of the body if
    it came together with the head: then nothing follows.
    """

    stream: Stream
    head: http2_frames.Http2Head
    varying_value: bytes | None
    body: bytes | None = None


class DataReceived(NamedTuple):
    """A part of a request's body."""

    stream: Stream
    data: bytes


class StreamEnded(NamedTuple):
    """A request is complete."""

    stream: Stream


class StreamReset(NamedTuple):
    """The client wants no answer any more."""

    stream: Stream


class StreamDrained(NamedTuple):
    """Nothing waits any more for the client to take it."""

    stream: Stream


Event = RequestReceived | DataReceived | StreamEnded | StreamReset | StreamDrained


class _PartialBlock(NamedTuple):
    """A block of headers that goes on in CONTINUATION frames."""

    stream: int
    flags: int
    parts: list[bytes]


class Connection:
    """One client's connection."""

    def __init__(
        self,
        common_fields: tuple[tuple[Field, ...], tuple[Field, ...]] = ((), ()),
        varying_field: bytes = b"",
        read: http2_frames.ReadHead = http2_frames.read_head,
    ) -> None:
        """`common_fields` are the headers and trailers of most answers; the rest is for
        `frames.Heads`."""
        self.output = Output(*common_fields)
        self.pings = 0
        """PINGs received."""
        self._buffer = b""
        self._preface_received = False
        self._last_stream = 0
        self._resets = 0
        self._initial_window = http2_frames.DEFAULT_WINDOW_BYTES
        self._window_changes = 0
        self._received = 0
        """Bytes of all streams since the client last got leave to send more."""
        self._heads = http2_frames.HeadCache(MAX_HEADER_BLOCK_BYTES, varying_field, read)
        self._block: _PartialBlock | None = None
        self._events: list[Event] = []
        self._awaiting_body: dict[int, RequestReceived] = {}
        """By stream: those of `_events` without any of their body."""
        streams = struct.pack(">HI", http2_frames.MAX_CONCURRENT_STREAMS, MAX_STREAMS)
        block = struct.pack(">HI", http2_frames.MAX_HEADER_LIST_SIZE, MAX_HEADER_BLOCK_BYTES)
        self.output.add(http2_frames.SETTINGS, 0, 0, streams + block)

    def receive(self, data: bytes) -> list[Event]:
        """Take in what the client sent. Raises Http2Error."""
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
        size, unpack, opened = len(data), _FRAME_HEADER.unpack_from, self._awaiting_body
        while (start := position + _FRAME_HEADER_BYTES) <= size:
            huge, length, kind, number = unpack(data, position)
            if huge or length > MAX_FRAME_BYTES:
                raise self._fail(http2_frames.FRAME_SIZE_ERROR, "too large a frame")
            if (end := start + length) > size:
                break
            position = end
            if self._block is not None and kind >> 8 != http2_frames.CONTINUATION:
                raise self._fail(http2_frames.PROTOCOL_ERROR, "a header block was interrupted")
            if kind == _COMPLETE_HEADERS_FRAME:
                self._on_block(END_HEADERS, number & 0x7FFFFFFF, data[start:end])
            elif kind == _FINAL_DATA_FRAME and (request := opened.pop(number, None)) is not None:
                request.body = data[start:end]
                request.stream.ended = True
                self._received += length
            elif (handle := _HANDLERS.get(kind >> 8)) is not None:
                handle(self, kind & 0xFF, number & 0x7FFFFFFF, data[start:end])
        self._buffer = data[position:]
        if self._received >= _WINDOW_UPDATE_THRESHOLD_BYTES:
            self.output.add(http2_frames.WINDOW_UPDATE, 0, 0, self._received.to_bytes(4, "big"))
            self._received = 0
        events, self._events = self._events, []
        opened.clear()
        return events

    def go_away(self, code: int, reason: str) -> None:
        """Tell the client to open no more streams here, and why."""
        payload = struct.pack(">II", self._last_stream, code) + reason.encode()
        self.output.add(http2_frames.GOAWAY, 0, 0, payload)

    def unthrottle(self, stream: Stream) -> None:
        """Let the client send on a stream that was `throttled`."""
        stream.throttled = False
        if not stream.ended and stream.id in self.output.streams:
            self._send_window_update(stream)

    def _fail(self, code: int, reason: str) -> Http2Error:
        self.go_away(code, reason)
        return Http2Error(reason)

    def _abort(self, stream: Stream, code: int) -> None:
        """End a stream for the client's mistake, which counts as if it had done so itself."""
        self._count_reset(stream)
        self.output.reset(stream, code)
        self._events.append(StreamReset(stream))

    # Frames by their type; `number` is that of the stream.

    def _on_data(self, flags: int, number: int, payload: bytes) -> None:
        self._received += len(payload)
        stream = self.output.streams.get(number)
        if stream is None:
            if number > self._last_stream or not number:
                raise self._fail(http2_frames.PROTOCOL_ERROR, "data on an idle stream")
            return
        stream.received += len(payload)
        if stream.ended:
            self._abort(stream, http2_frames.STREAM_CLOSED)
            return
        if flags & http2_frames.PADDED:
            payload = self._strip_padding(payload)
        self._awaiting_body.pop(number, None)
        stream.ended = bool(flags & END_STREAM)
        if payload:
            self._events.append(DataReceived(stream, payload))
        if stream.ended:
            self._events.append(StreamEnded(stream))
        elif not stream.throttled:
            self._send_window_update(stream)
        elif stream.received > http2_frames.DEFAULT_WINDOW_BYTES:
            self._abort(stream, http2_frames.FLOW_CONTROL_ERROR)

    def _send_window_update(self, stream: Stream) -> None:
        if stream.received >= _WINDOW_UPDATE_THRESHOLD_BYTES:
            self.output.add(
                http2_frames.WINDOW_UPDATE, 0, stream.id, stream.received.to_bytes(4, "big")
            )
            stream.received = 0

    def _strip_padding(self, payload: bytes) -> bytes:
        if not payload or payload[0] >= len(payload):
            raise self._fail(http2_frames.PROTOCOL_ERROR, "more padding than payload")
        return payload[1 : len(payload) - payload[0]]

    def _on_headers(self, flags: int, number: int, payload: bytes) -> None:
        if flags & http2_frames.PADDED:
            payload = self._strip_padding(payload)
        if flags & http2_frames.WITH_PRIORITY:  # which is not heeded
            if len(payload) < 5:
                raise self._fail(http2_frames.FRAME_SIZE_ERROR, "headers without their priority")
            payload = payload[5:]
        if flags & END_HEADERS:
            self._on_block(flags, number, payload)
        else:
            self._block = _PartialBlock(number, flags, [payload])

    def _on_continuation(self, flags: int, number: int, payload: bytes) -> None:
        block = self._block
        if block is None or block.stream != number:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a header block without beginning")
        block.parts.append(payload)
        if (
            len(block.parts) > MAX_CONTINUATIONS
            or sum(map(len, block.parts)) > MAX_HEADER_BLOCK_BYTES
        ):
            raise self._fail(http2_frames.ENHANCE_YOUR_CALM, "too large a header block")
        if flags & END_HEADERS:
            self._block = None
            self._on_block(block.flags, number, b"".join(block.parts))

    def _on_block(self, flags: int, number: int, block: bytes) -> None:
        """A whole block of headers: a new request, or trailers, which say nothing here."""
        try:
            head, apart = self._heads[block]
        except HpackError as error:
            raise self._fail(http2_frames.COMPRESSION_ERROR, str(error)) from error
        if not number & 1:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a stream with a server's number")
        streams = self.output.streams
        if number > self._last_stream:
            self._last_stream = number
            stream = streams[number] = Stream(number, self._initial_window)
            if head is None or not head.path:
                self.output.reset(stream, http2_frames.PROTOCOL_ERROR)
                return
            if len(streams) > MAX_STREAMS:
                self.output.reset(stream, http2_frames.REFUSED_STREAM)
                return
            opened = RequestReceived(stream, head, apart)
            self._events.append(opened)
            if not flags & END_STREAM:
                self._awaiting_body[number] = opened
                return
        elif number not in streams:
            return
        elif (stream := streams[number]).ended or not flags & END_STREAM:
            self._abort(stream, http2_frames.PROTOCOL_ERROR)
            return
        stream.ended = True
        self._events.append(StreamEnded(stream))

    def _count_reset(self, stream: Stream) -> None:
        if not stream.response_started:
            self._resets += 1
            if self._resets - self.output.completed_responses > MAX_RESETS:
                raise self._fail(http2_frames.ENHANCE_YOUR_CALM, "too many resets")

    def _on_reset(self, _: int, number: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "a reset of another size")
        if number > self._last_stream or not number:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a reset of an idle stream")
        if (stream := self.output.streams.get(number)) is not None:
            self._count_reset(stream)
            self.output.close(stream)
            self._events.append(StreamReset(stream))

    def _on_settings(self, flags: int, number: int, payload: bytes) -> None:
        if number or len(payload) % 6 or (flags & http2_frames.ACK and payload):
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "malformed settings")
        if flags & http2_frames.ACK:
            return
        changed = dict(struct.iter_unpack(">HI", payload))
        if (
            changed.get(http2_frames.ENABLE_PUSH, 0) > 1
            or changed.get(http2_frames.MAX_FRAME_SIZE, MAX_FRAME_BYTES)
            not in _VALID_MAX_FRAME_SIZES
        ):
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a setting out of range")
        if http2_frames.HEADER_TABLE_SIZE in changed:
            self.output.limit_table(changed[http2_frames.HEADER_TABLE_SIZE])
        if http2_frames.INITIAL_WINDOW_SIZE in changed:
            self._change_windows(changed[http2_frames.INITIAL_WINDOW_SIZE])
        self.output.add(http2_frames.SETTINGS, http2_frames.ACK, 0, b"")

    def _change_windows(self, size: int) -> None:
        """A new initial window counts for open streams too."""
        self._window_changes += 1
        if size > _MAX_WINDOW_BYTES or self._window_changes > MAX_WINDOW_CHANGES:
            raise self._fail(http2_frames.FLOW_CONTROL_ERROR, "too large a window, or too many")
        change = size - self._initial_window
        self._initial_window = size
        for stream in list(self.output.streams.values()):
            self._grow_stream_window(stream, change)

    def _grow_stream_window(self, stream: Stream, credit: int) -> None:
        before = stream.window
        stream.window += credit
        if stream.queue and before <= 0 < stream.window and self.output.flush_stream(stream):
            self._events.append(StreamDrained(stream))

    def _on_ping(self, flags: int, number: int, payload: bytes) -> None:
        if number or len(payload) != 8:
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "malformed ping")
        if not flags & http2_frames.ACK:
            self.pings += 1
            self.output.pong(payload)

    def _on_window_update(self, _: int, number: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise self._fail(http2_frames.FRAME_SIZE_ERROR, "a window update of another size")
        credit = int.from_bytes(payload, "big") & _MAX_WINDOW_BYTES
        if not credit:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a window update of nothing")
        if not number:
            if self.output.window + credit > _MAX_WINDOW_BYTES:
                raise self._fail(http2_frames.FLOW_CONTROL_ERROR, "a window out of range")
            if released := self.output.grow_window(credit):
                self._events += map(StreamDrained, released)
            return
        if number > self._last_stream:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a window update of an idle stream")
        if (stream := self.output.streams.get(number)) is not None:
            if stream.window + credit > _MAX_WINDOW_BYTES:
                self._abort(stream, http2_frames.FLOW_CONTROL_ERROR)
            else:
                self._grow_stream_window(stream, credit)

    def _on_push_promise(self, _: int, __: int, ___: bytes) -> None:
        raise self._fail(http2_frames.PROTOCOL_ERROR, "a client cannot push")

    def _on_priority(self, _: int, number: int, payload: bytes) -> None:
        """It is not heeded."""
        if not number or len(payload) != 5:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a malformed priority")

    def _on_go_away(self, _: int, number: int, __: bytes) -> None:
        """The client closes the connection by itself."""
        if number:
            raise self._fail(http2_frames.PROTOCOL_ERROR, "a malformed goodbye")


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
"""Frames of other types say nothing that matters here."""
