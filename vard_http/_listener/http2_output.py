"""Builds an HTTP/2 server's frames, subject to flow control (RFC 9113 5.2)."""

from collections import OrderedDict, deque
from typing import Final, NamedTuple

import msgspec

from vard_http._listener import http2_frames
from vard_http._listener.hpack import Encoder, Field
from vard_http._listener.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    MAX_FRAME_BYTES,
)

BANDWIDTH_PROBE: Final = bytes([2, 4, 16, 16, 9, 14, 7, 7])
"""grpc-go sends a PING with this payload after every response, unless one is outstanding.

Each costs both sides a write, so delaying the acknowledgement makes small calls cheaper.
"""


class Stream(msgspec.Struct, eq=False, gc=False):
    """Holds the state of one request and its response."""

    id: int
    window: int
    """The client accepts this many more bytes on the stream."""
    ended: bool = False
    """True if the client has sent the whole request."""
    response_started: bool = False
    received: int = 0
    """Counts the DATA bytes received since the stream's last WINDOW_UPDATE."""
    throttled: bool = False
    """True while WINDOW_UPDATE frames are withheld, to apply backpressure to the client."""
    unsent_bytes: int = 0
    unread_seconds: float = 0.0
    """The connection adds up how long the client has left the window closed on unsent data."""
    queue: deque[_QueueItem] | tuple[()] = ()
    """Holds what flow control has delayed. Most streams never need a deque."""
    cancelled: bool = False
    """True if the client has reset the stream. Its earlier events may not be handled yet."""


_QUEUE_ITEM_OVERHEAD_BYTES: Final = 200
"""Estimates the memory of a queue item beyond its data, so that small items count too."""


class _QueueItem(NamedTuple):
    """Holds data or header fields that wait to be sent. `last` ends the stream."""

    data: bytes | memoryview
    fields: tuple[Field, ...] | None
    last: bool


class Output:
    """Collects the frames for one client. `take` returns those that are ready to be written.

    A stream with a non-empty `queue` waits for its own window or, if it is in `_blocked`, for the
    connection's. Header fields are queued unencoded, because HPACK blocks must be sent in the order
    in which they are encoded.
    """

    def __init__(self, headers: tuple[Field, ...], trailers: tuple[Field, ...]) -> None:
        """Starts without streams or frames.

        `headers` and `trailers` are the fields that most responses have.
        """
        self.streams: dict[int, Stream] = {}
        """Holds the streams whose response is not complete, by id."""
        self.unsent_bytes = 0
        """Counts the queued bytes of all streams, including the overhead of each item."""
        self.completed_responses = 0
        self.sent_parts = 0
        """Counts the header blocks and pieces of data sent, as a measure of progress."""
        self._encoder = Encoder((*headers, *trailers))
        self._common_fields = headers, trailers
        self._unary_template: tuple[bytes, bytes, bytes, bytes] | None = None
        """Holds the frames of the common headers and trailers, each cut around the stream id."""
        self.window = http2_frames.DEFAULT_WINDOW_BYTES
        self.frames: list[bytes | memoryview] = []
        """Holds the frames that are ready to be written. A frame may consist of several items."""
        self.pongs: list[bytes] = []
        """Holds the PING acknowledgements that `take` has not released yet."""
        self._blocked: OrderedDict[int, Stream] = OrderedDict()

    def take(self, *, with_pongs: bool = False) -> bytes:
        """Removes and returns the bytes to write, including PING acknowledgements if `with_pongs`.

        They are also included whenever data is queued, because the client may use their timing to
        size its windows.
        """
        if self.pongs and (with_pongs or self.unsent_bytes):
            self.frames += self.pongs
            self.pongs = []
        frames = self.frames
        self.frames = []
        return b"".join(frames)

    def pong(self, payload: bytes) -> None:
        """Acknowledges a PING. For a single BANDWIDTH_PROBE, `take` decides when that is sent."""
        may_wait = payload == BANDWIDTH_PROBE and not self.pongs
        pong = http2_frames.frame(http2_frames.PING, http2_frames.ACK, 0, payload)
        (self.pongs if may_wait else self.frames).append(pong)

    def add(self, kind: int, flags: int, stream: int, payload: bytes | memoryview) -> None:
        """Appends a frame to the output, bypassing flow control."""
        self.frames.append(http2_frames.frame(kind, flags, stream, payload))

    def send_headers(self, stream: Stream, *fields: Field, last: bool = False) -> None:
        """Sends headers or, with `last`, the trailers that end the response."""
        stream.response_started = True
        if stream.queue:
            self._enqueue(stream, _QueueItem(b"", fields, last))
        else:
            self._send_fields(stream, fields, last)

    def send_data(self, stream: Stream, data: bytes | memoryview, *, last: bool = False) -> None:
        """Sends as much of `data` as the windows allow, and queues the rest."""
        if stream.id not in self.streams:
            return
        size = len(data)
        fits = size <= MAX_FRAME_BYTES and size <= self.window and size <= stream.window
        if fits and not (last or stream.queue):
            # This is the fast path for the messages of a stream, such as watch events.
            self.sent_parts += 1
            self.window -= size
            stream.window -= size
            self.frames += (http2_frames.header(DATA, 0, stream.id, size), data)
            return
        if not stream.queue:
            rest = self._send_what_fits(stream, data, last)
            if not rest:
                return
            data = rest
        self._enqueue(stream, _QueueItem(data, None, last))

    def send_unary_response(self, stream: Stream, data: bytes) -> bool:
        """Sends `data` between the common headers and trailers. This is the fast path.

        Returns False and sends nothing if that cannot be the whole response or would have to wait.
        """
        size = len(data)
        template = self._unary_template or self._build_unary_template()
        if template is None or size > MAX_FRAME_BYTES or size > self.window or size > stream.window:
            return False
        if stream.response_started or not stream.ended or self.streams.pop(stream.id, None) is None:
            return False
        headers_start, headers, trailers_start, trailers = template
        # The response is three frames: HEADERS, DATA, HEADERS. Each has five bytes of length, type
        # and flags before its stream id, so joining the parts with the id completes all three.
        # The DATA frame's type and flags are zero, which leaves `size << 16`.
        parts = headers_start, headers + (size << 16).to_bytes(5), data + trailers_start, trailers
        self.frames.append(stream.id.to_bytes(4).join(parts))
        self.sent_parts += 1
        self.completed_responses += 1
        self.window -= size
        return True

    def _build_unary_template(self) -> tuple[bytes, bytes, bytes, bytes] | None:
        """Returns the template, or None until the encoding of the common fields is stable."""
        headers, trailers = map(self._encoder.cached_blocks.get, self._common_fields)
        if headers is not None and trailers is not None:
            first = http2_frames.frame(HEADERS, END_HEADERS, 0, headers)
            last = http2_frames.frame(HEADERS, END_HEADERS | END_STREAM, 0, trailers)
            # Keep the five bytes of each frame header that precede the stream id.
            self._unary_template = first[:5], headers, last[:5], trailers
        return self._unary_template

    def limit_table(self, size: int) -> None:
        """Applies the client's SETTINGS_HEADER_TABLE_SIZE."""
        self._encoder.limit_table_size(size)
        self._unary_template = None

    def reset(self, stream: Stream, code: int = http2_frames.CANCEL) -> None:
        """Sends RST_STREAM and drops the stream's queued data."""
        if stream.id in self.streams:
            self.add(http2_frames.RST_STREAM, 0, stream.id, code.to_bytes(4, "big"))
            self.close(stream)

    def close(self, stream: Stream) -> None:
        """Forgets a stream and drops its queued data."""
        del self.streams[stream.id]
        self._blocked.pop(stream.id, None)
        self.unsent_bytes -= stream.unsent_bytes
        stream.unsent_bytes = 0
        stream.queue = ()

    def grow_window(self, credit: int) -> list[Stream]:
        """Adds `credit` to the connection's window. Returns the streams whose queue it emptied."""
        self.window += credit
        drained = []
        while self._blocked and self.window > 0:
            _, stream = self._blocked.popitem(last=False)
            if self.flush_stream(stream):
                drained.append(stream)
        return drained

    def flush_stream(self, stream: Stream) -> bool:
        """Sends what the windows allow. Returns True if the stream is open with an empty queue."""
        stream.unread_seconds = 0.0
        while stream.queue:
            item = stream.queue[0]
            if item.fields is not None:
                stream.queue.popleft()
                self._add_unsent(stream, -_QUEUE_ITEM_OVERHEAD_BYTES)
                self._send_fields(stream, item.fields, item.last)
                continue
            rest = self._send_what_fits(stream, item.data, item.last)
            if stream.id not in self.streams:
                return False
            self._add_unsent(stream, len(rest) - len(item.data))
            if rest:
                stream.queue[0] = item._replace(data=rest)
                return False
            stream.queue.popleft()
            self._add_unsent(stream, -_QUEUE_ITEM_OVERHEAD_BYTES)
        return stream.id in self.streams

    def _enqueue(self, stream: Stream, item: _QueueItem) -> None:
        if not stream.queue:
            stream.queue = deque()
        stream.queue.append(item)
        self._add_unsent(stream, len(item.data) + _QUEUE_ITEM_OVERHEAD_BYTES)

    def _add_unsent(self, stream: Stream, size: int) -> None:
        stream.unsent_bytes += size
        self.unsent_bytes += size

    def _send_fields(self, stream: Stream, fields: tuple[Field, ...], last: bool) -> None:
        if stream.id not in self.streams:
            return
        self.sent_parts += 1
        block = self._encoder.encode(fields)
        kind = HEADERS
        flags = END_STREAM if last else 0
        while len(block) > MAX_FRAME_BYTES:
            self.add(kind, flags, stream.id, block[:MAX_FRAME_BYTES])
            kind = http2_frames.CONTINUATION
            flags = 0
            block = block[MAX_FRAME_BYTES:]
        self.add(kind, flags | END_HEADERS, stream.id, block)
        if last:
            self._complete(stream)

    def _send_what_fits(
        self, stream: Stream, data: bytes | memoryview, last: bool
    ) -> bytes | memoryview:
        """Sends as much of `data` as the windows allow, and returns the rest.

        The rest is a memoryview, so a client with a tiny window does not cause repeated copies.
        It is copied once it has halved, because a view keeps what was sent in memory too.
        """
        size = max(0, min(len(data), self.window, stream.window))
        if size < len(data):
            last = False
            if stream.window > size:
                # The connection's window is the limit, not the stream's.
                self._blocked[stream.id] = stream
            if not size:
                return data
        self.sent_parts += 1
        self.window -= size
        stream.window -= size
        view = memoryview(data)
        self._add_data(stream, view[:size], END_STREAM if last else 0)
        if last:
            self._complete(stream)
        rest = view[size:]
        return bytes(rest) if 2 * len(rest) <= len(memoryview(view.obj)) else rest

    def _add_data(self, stream: Stream, data: memoryview, last_flags: int) -> None:
        """Appends DATA frames. Their payloads are not copied until `take` joins all frames."""
        start = 0
        if len(data) > MAX_FRAME_BYTES:
            full_header = http2_frames.header(DATA, 0, stream.id, MAX_FRAME_BYTES)
            while len(data) - start > MAX_FRAME_BYTES:
                self.frames += (full_header, data[start : start + MAX_FRAME_BYTES])
                start += MAX_FRAME_BYTES
        rest = data[start:]
        self.frames += (http2_frames.header(DATA, last_flags, stream.id, len(rest)), rest)

    def _complete(self, stream: Stream) -> None:
        """Closes a stream whose response is sent, and tells the client to stop sending on it."""
        self.completed_responses += 1
        if stream.ended:
            self.close(stream)
        else:
            self.reset(stream, http2_frames.NO_ERROR)
