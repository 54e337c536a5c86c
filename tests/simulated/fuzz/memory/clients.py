"""Clients of each protocol, connected without sockets.

They keep neither requests nor responses, so whatever tracemalloc sees belongs to the member.
"""

import asyncio
import gzip
from collections import Counter

from tests.harness.in_process.v3_api import run_loop
from vard_http._listener import http2_frames as h2
from vard_http._listener.hpack import Decoder, Encoder
from vard_http._listener.http2 import PREFACE
from vard_http._listener.http2_frames import FRAME_HEADER, MAX_FRAME_BYTES, frame

READ_BYTES = 256 << 10
WRITE_BUFFER_BYTES = 64 << 10


class Link(asyncio.Transport):
    """The member's transport. While `reads` is false, it buffers as a full socket would."""

    def __init__(self, protocol):
        super().__init__({"peername": ("127.0.0.1", 1), "sockname": ("127.0.0.1", 2)})
        self.protocol = protocol
        self.reads = True
        self.closed = False
        self._unread = bytearray()
        protocol.connection_made(self)

    def feed(self, data):
        for start in range(0, len(data), READ_BYTES):
            if not self.closed:
                self.protocol.data_received(data[start : start + READ_BYTES])

    def write(self, data):
        if self.reads:
            self.receive(bytes(data))
        elif not self.closed:
            before = len(self._unread)
            self._unread += data
            if before <= WRITE_BUFFER_BYTES < len(self._unread):
                self.protocol.pause_writing()

    def read_again(self):
        """Takes what has been written meanwhile, and all that follows."""
        unread, self._unread = bytes(self._unread), bytearray()
        self.reads = True
        self.receive(unread)
        if len(unread) > WRITE_BUFFER_BYTES:
            self.protocol.resume_writing()

    def close(self):
        if not self.closed:
            self.closed = True
            self._unread.clear()
            asyncio.get_running_loop().call_soon(self.protocol.connection_lost, None)
            self.protocol = None

    abort = close

    def is_closing(self):
        return self.closed

    def set_protocol(self, protocol):
        self.protocol = protocol

    def get_write_buffer_size(self):
        return len(self._unread)

    def can_write_eof(self):
        return False

    def pause_reading(self):
        """Has no effect, as if everything had been in one read."""

    resume_reading = pause_reading


class Http1(Link):
    status = None
    received = 0

    def receive(self, data):
        self.received += len(data)
        if data.startswith(b"HTTP/1."):
            self.status = int(data.split(b" ", 2)[1])

    def send_head(self, method, path, headers):
        lines = b"".join(b"%b: %b\r\n" % header for header in headers)
        self.feed(b"%b %b HTTP/1.1\r\nhost: localhost\r\n%b\r\n" % (method, path, lines))

    async def start(self, call, headers=(), *, whole=True):
        """Sends a request or, unless `whole`, all but its last byte."""
        length = (b"content-length", b"%d" % len(call.body))
        self.send_head(call.method, call.path, (*call.headers, *headers, length))
        await run_loop(3)
        self.feed(call.body if whole else call.body[:-1])

    def stop_reading(self):
        self.reads = False

    def cancel(self):
        self.close()


class WebSocket(Http1):
    async def start(self, call, headers=(), *, whole=True):
        upgrade = [
            (b"connection", b"upgrade"),
            (b"upgrade", b"websocket"),
            (b"sec-websocket-version", b"13"),
            (b"sec-websocket-key", b"A" * 22 + b"=="),
        ]
        if token := dict(headers).get(b"authorization"):
            upgrade.append((b"sec-websocket-protocol", b"Bearer, " + token))
        self.send_head(b"GET", call.path, (*upgrade, *headers))
        while not (self.status or self._unread or self.closed):  # noqa: ASYNC110
            await asyncio.sleep(0)
        if self.status not in (None, 101):
            return
        message = self._frame(1, call.body)
        self.feed(message if whole else message[:-1])

    def cancel(self):
        self.feed(self._frame(8, b""))
        asyncio.get_running_loop().call_soon(self.close)

    @staticmethod
    def _frame(opcode, payload):
        """Returns a final frame whose mask is zero (RFC 6455 5.2). Opcode 1 is text, 8 is close."""
        size = len(payload)
        if size < 126:
            length = bytes([0x80 | size])
        elif size < 1 << 16:
            length = bytes([0x80 | 126]) + size.to_bytes(2)
        else:
            length = bytes([0x80 | 127]) + size.to_bytes(8)
        return bytes([0x80 | opcode]) + length + bytes(4) + payload


class Http2(Link):
    """Opens the connection's window wide, and that of each stream unless it is not to be read."""

    WINDOW = (1 << 30).to_bytes(4)

    def __init__(self, protocol):
        super().__init__(protocol)
        self.stream = -1
        self.reads_streams = True
        self.received_by_stream = Counter()
        self.statuses = {}
        """The gRPC status of each stream that has ended, or "reset"."""
        self._decoder = Decoder(1 << 20)
        self._block = b""
        self.feed(PREFACE + frame(h2.WINDOW_UPDATE, 0, 0, self.WINDOW))

    @property
    def received(self):
        return self.received_by_stream[self.stream]

    def receive(self, data):
        end = 0
        while end < len(data):
            size_and_kind, flags, stream = FRAME_HEADER.unpack_from(data, end)
            size, kind = divmod(size_and_kind, 256)
            end += FRAME_HEADER.size + size
            if kind == h2.DATA:
                self.received_by_stream[stream] += size
            elif kind == h2.RST_STREAM:
                self.statuses.setdefault(stream, "reset")
            elif kind in (h2.HEADERS, h2.CONTINUATION):
                self._block += data[end - size : end]
                if flags & h2.END_HEADERS:
                    fields = dict(self._decoder.decode(self._block))
                    self._block = b""
                    if b"grpc-status" in fields:
                        self.statuses[stream] = int(fields[b"grpc-status"])

    def send_head(self, method, path, headers):
        self.stream += 2
        pseudo = (b":method", method), (b":path", path), (b":authority", b"localhost")
        block = Encoder(()).encode((*pseudo, *headers))
        for start in range(0, len(block), MAX_FRAME_BYTES):
            end = start + MAX_FRAME_BYTES
            kind = h2.CONTINUATION if start else h2.HEADERS
            flags = h2.END_HEADERS if end >= len(block) else 0
            self.feed(frame(kind, flags, self.stream, block[start:end]))
        if self.reads_streams:
            self.read(self.stream)

    def read(self, stream):
        self.feed(frame(h2.WINDOW_UPDATE, 0, stream, self.WINDOW))

    def send_body(self, body, *, end):
        for start in range(0, len(body), MAX_FRAME_BYTES):
            self.feed(frame(h2.DATA, 0, self.stream, body[start : start + MAX_FRAME_BYTES]))
        if end:
            self.feed(frame(h2.DATA, h2.END_STREAM, self.stream, b""))

    async def start(self, call, headers=(), *, whole=True):
        self.send_head(call.method, call.path, (*call.headers, *headers))
        self.send_body(call.body if whole else call.body[:-1], end=whole)

    def stop_reading(self):
        self.reads_streams = False

    def cancel(self):
        self.feed(frame(h2.RST_STREAM, 0, self.stream, h2.CANCEL.to_bytes(4)))


class Grpc(Http2):
    compresses = False

    async def start(self, call, headers=(), *, whole=True):
        encoding = (b"grpc-encoding", b"gzip" if self.compresses else b"identity")
        content_type = (b"content-type", b"application/grpc")
        self.send_head(b"POST", call.grpc_path, (content_type, encoding, *headers))
        body = self.framed(call.message)
        self.send_body(body if whole else body[:-1], end=whole and not call.streams)

    def framed(self, message):
        if self.compresses:
            message = gzip.compress(message, 1)
        return bytes([self.compresses]) + len(message).to_bytes(4) + message


class GzipGrpc(Grpc):
    compresses = True
