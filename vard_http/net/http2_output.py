"""What an HTTP/2 server sends, as far as its client's windows allow (RFC 9113 5.2)."""

from collections import deque
from typing import Final, NamedTuple

import msgspec

from vard_http.net import http2_frames
from vard_http.net.hpack import Encoder, Field
from vard_http.net.http2_frames import DATA, END_HEADERS, END_STREAM, HEADERS, MAX_FRAME_BYTES


class Stream(msgspec.Struct, eq=False, gc=False):
    """A request and its answer.

    The client has sent all if it `ended`, and still takes `window` bytes. Since it last got leave
    to send more, it sent `received`. `answered` says whether the answer has begun.
    """

    id: int
    window: int
    ended: bool = False
    response_started: bool = False
    received: int = 0
    throttled: bool = False
    """Whether the client's window for this stream is left to run out."""
    unsent_bytes: int = 0
    queue: "deque[_QueueItem] | tuple[()]" = ()


_QUEUE_ITEM_OVERHEAD_BYTES: Final = 200
"""What a piece that waits takes beside its data: small ones count, too."""


class _QueueItem(NamedTuple):
    """What waits to be sent: data, or fields."""

    data: bytes | memoryview
    fields: tuple[Field, ...] | None
    last: bool


class Output:
    """The frames for one client; `take` has those that can leave.

    A stream whose data is `waiting` waits for its own window, or is in `_blocked` for that of the
    connection. Fields wait unencoded, since blocks have to leave in the order they are encoded.
    """

    def __init__(self, headers: tuple[Field, ...], trailers: tuple[Field, ...]) -> None:
        """Most answers have these `headers` and `trailers`."""
        self.streams: dict[int, Stream] = {}
        """Those whose answer is not complete."""
        self.unsent_bytes = 0
        """Bytes that wait for the client's leave, on all streams, and what they take with them."""
        self.completed_responses = 0
        """Complete answers so far."""
        self.sent_parts = 0
        """Parts of answers so far."""
        self._encoder = Encoder((*headers, *trailers))
        self._common_fields = headers, trailers
        self._unary_template: tuple[bytes, bytes, bytes, bytes] | None = None
        """Their two frames, each before and behind its stream's number, once they stay the same."""
        self.window = http2_frames.DEFAULT_WINDOW_BYTES
        self.frames: list[bytes] = []
        """What is to be written now."""
        self.pongs: list[bytes] = []
        """Answers to PINGs that wait until they are due."""
        self._blocked: deque[Stream] = deque()

    def take(self, *, with_pongs: bool = False) -> bytes:
        """What is to be written now, with answers to PINGs if they are `with_pongs`.

        They are if something waits for the client, which may measure by them how much it can take.
        """
        if self.pongs and (with_pongs or self.unsent_bytes):
            self.frames += self.pongs
            self.pongs = []
        taken, self.frames = self.frames, []
        return b"".join(taken)

    def pong(self, payload: bytes) -> None:
        """Answer a PING, but not at once: see `take`."""
        self.pongs.append(http2_frames.frame(http2_frames.PING, http2_frames.ACK, 0, payload))

    def add(self, kind: int, flags: int, stream: int, payload: bytes | memoryview) -> None:
        """Send a frame that waits for nobody."""
        self.frames.append(http2_frames.frame(kind, flags, stream, payload))

    def send_headers(self, stream: Stream, *fields: Field, last: bool = False) -> None:
        """Send headers, or trailers as the last of an answer."""
        stream.response_started = True
        if stream.queue:
            self._enqueue(stream, _QueueItem(b"", fields, last))
        else:
            self._send_fields(stream, fields, last)

    def send_data(self, stream: Stream, data: bytes | memoryview, *, last: bool = False) -> None:
        """Send as much as the client takes now, and the rest when it takes more."""
        if stream.id not in self.streams:
            return
        if not stream.queue:
            rest = self._send_what_fits(stream, data, last)
            if not rest:
                return
            data = rest
        self._enqueue(stream, _QueueItem(data, None, last))

    def send_unary_response(self, stream: Stream, data: bytes) -> bool:
        """Send `data` between the usual headers and trailers, in few steps.

        False if that cannot be all of the answer, or cannot leave at once: then nothing is sent.
        """
        size, around = len(data), self._unary_template or self._build_unary_template()
        if around is None or size > MAX_FRAME_BYTES or size > self.window or size > stream.window:
            return False
        if stream.response_started or not stream.ended or self.streams.pop(stream.id, None) is None:
            return False
        first, headers, last, trailers = around
        parts = first, headers + (size << 16).to_bytes(5), data + last, trailers
        self.frames.append(stream.id.to_bytes(4).join(parts))
        self.sent_parts += 1
        self.completed_responses += 1
        self.window -= size
        return True

    def _build_unary_template(self) -> tuple[bytes, bytes, bytes, bytes] | None:
        headers, trailers = map(self._encoder.cached_blocks.get, self._common_fields)
        if headers is not None and trailers is not None:
            first = http2_frames.frame(HEADERS, END_HEADERS, 0, headers)
            last = http2_frames.frame(HEADERS, END_HEADERS | END_STREAM, 0, trailers)
            self._unary_template = first[:5], headers, last[:5], trailers
        return self._unary_template

    def limit_table(self, size: int) -> None:
        """Follow the client's SETTINGS_HEADER_TABLE_SIZE."""
        self._encoder.limit_table_size(size)
        self._unary_template = None

    def reset(self, stream: Stream, code: int = http2_frames.CANCEL) -> None:
        """End a stream at once, whatever is still to be sent."""
        if stream.id in self.streams:
            self.add(http2_frames.RST_STREAM, 0, stream.id, code.to_bytes(4, "big"))
            self.close(stream)

    def close(self, stream: Stream) -> None:
        """Forget a stream."""
        del self.streams[stream.id]
        self.unsent_bytes -= stream.unsent_bytes
        stream.unsent_bytes = 0
        stream.queue = ()

    def grow_window(self, credit: int) -> list[Stream]:
        """Take note that the client takes `credit` more of all streams together.

        The streams for which nothing waits any more.
        """
        self.window += credit
        released = []
        while self._blocked and self.window > 0:
            stream = self._blocked.popleft()
            if self.flush_stream(stream):
                released.append(stream)
        return released

    def flush_stream(self, stream: Stream) -> bool:
        """Send what waits, as far as it can be now; whether nothing waits any more."""
        while stream.queue:
            piece = stream.queue[0]
            if piece.fields is not None:
                stream.queue.popleft()
                self._add_unsent(stream, -_QUEUE_ITEM_OVERHEAD_BYTES)
                self._send_fields(stream, piece.fields, piece.last)
                continue
            rest = self._send_what_fits(stream, piece.data, piece.last)
            if stream.id not in self.streams:
                return False
            self._add_unsent(stream, len(rest) - len(piece.data))
            if rest:
                stream.queue[0] = piece._replace(data=rest)
                return False
            stream.queue.popleft()
            self._add_unsent(stream, -_QUEUE_ITEM_OVERHEAD_BYTES)
        return stream.id in self.streams

    def _enqueue(self, stream: Stream, piece: _QueueItem) -> None:
        if not stream.queue:
            stream.queue = deque()
        stream.queue.append(piece)
        self._add_unsent(stream, len(piece.data) + _QUEUE_ITEM_OVERHEAD_BYTES)

    def _add_unsent(self, stream: Stream, size: int) -> None:
        stream.unsent_bytes += size
        self.unsent_bytes += size

    def _send_fields(self, stream: Stream, fields: tuple[Field, ...], last: bool) -> None:
        if stream.id not in self.streams:
            return
        self.sent_parts += 1
        block = self._encoder.encode(fields)
        kind, end = HEADERS, END_STREAM if last else 0
        while len(block) > MAX_FRAME_BYTES:
            self.add(kind, end, stream.id, block[:MAX_FRAME_BYTES])
            kind, end, block = http2_frames.CONTINUATION, 0, block[MAX_FRAME_BYTES:]
        self.add(kind, end | END_HEADERS, stream.id, block)
        if last:
            self._complete(stream)

    def _send_what_fits(
        self, stream: Stream, data: bytes | memoryview, last: bool
    ) -> bytes | memoryview:
        """Send the beginning of `data` that the client takes now; what is left of it.

        That is a view: however little a client takes at a time, nothing is copied again and again.
        """
        size = max(0, min(len(data), self.window, stream.window))
        if size < len(data):
            last = False
            if stream.window > size:
                self._blocked.append(stream)
            if not size:
                return data
        self.sent_parts += 1
        self.window -= size
        stream.window -= size
        start = 0
        while size - start > MAX_FRAME_BYTES:
            self.add(DATA, 0, stream.id, data[start : start + MAX_FRAME_BYTES])
            start += MAX_FRAME_BYTES
        self.add(DATA, END_STREAM if last else 0, stream.id, data[start:size])
        if last:
            self._complete(stream)
        return memoryview(data)[size:] if size < len(data) else b""

    def _complete(self, stream: Stream) -> None:
        """The answer has left: the client need not send the rest of its request."""
        self.completed_responses += 1
        if stream.ended:
            self.close(stream)
        else:
            self.reset(stream, http2_frames.NO_ERROR)
