"""The receiving ends of the streams that stream.py describes."""

import asyncio
from typing import Final

from vard_http._peer.codec import FrameDecoder, encode_acknowledgement
from vard_http._util.randomness import secure_rng

ACKNOWLEDGE_BYTES: Final = 4 << 10
ACKNOWLEDGE_DELAY_SECONDS: Final = 0.02
"""Whole frames are acknowledged after this delay, which saves a system call for each of them."""

RETAIN_SECONDS: Final = 30.0
MAX_DISCONNECTED_STREAMS: Final = 16
MAX_UNREAD_BYTES: Final = 1 << 20
"""An inbound connection is sent nothing while this many bytes wait in its write buffer."""


class IncomingStream:
    """Counts and acknowledges bytes. Only `connection` may add to them.

    The random `id` tells a sender whether this process has its earlier bytes.
    """

    def __init__(self) -> None:
        self.id = secure_rng.randbytes(16).hex()
        self.frames = FrameDecoder()
        self.offset = 0
        self.connection: asyncio.Transport | None = None
        self._acknowledged = 0
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None

    def record_received(self, size: int) -> None:
        """Counts bytes that have been fed to `frames`."""
        self.offset += size
        # A sender whose window is full nearly always stops within a frame.
        if self.frames.is_within_frame and self.offset - self._acknowledged >= ACKNOWLEDGE_BYTES:
            self._acknowledge()
        elif self._timer is None:
            self._timer = self._loop.call_later(ACKNOWLEDGE_DELAY_SECONDS, self._acknowledge)

    def _acknowledge(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        connection = self.connection
        if connection is None or connection.is_closing():
            return
        if connection.get_write_buffer_size() < MAX_UNREAD_BYTES:
            connection.write(encode_acknowledgement(self.offset))
            self._acknowledged = self.offset


class IncomingStreams:
    """Keeps each stream for RETAIN_SECONDS after its connection has closed."""

    def __init__(self) -> None:
        self._streams: dict[str, IncomingStream] = {}
        self._expiry: dict[str, asyncio.TimerHandle] = {}

    def attach(self, id: str, connection: asyncio.Transport) -> IncomingStream:
        """Continues the stream `id` on `connection`, or a new stream if that one is unknown."""
        stream = self._streams.get(id) or IncomingStream()
        self.forget(stream.id)
        self._streams[stream.id] = stream
        previous = stream.connection
        stream.connection = connection
        if previous is not None:
            previous.abort()
        return stream

    def detach(self, stream: IncomingStream, connection: asyncio.Transport) -> None:
        if stream.connection is not connection:
            return
        stream.connection = None
        loop = asyncio.get_running_loop()
        self._expiry[stream.id] = loop.call_later(RETAIN_SECONDS, self.forget, stream.id)
        if len(self._expiry) > MAX_DISCONNECTED_STREAMS:
            self.forget(next(iter(self._expiry)))

    def forget(self, id: str) -> None:
        self._streams.pop(id, None)
        if (timer := self._expiry.pop(id, None)) is not None:
            timer.cancel()
