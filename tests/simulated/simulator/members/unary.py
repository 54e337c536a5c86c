"""Unary gRPC calls. The product's channel takes longer for one than the member does."""

import asyncio
import functools
import gzip
import struct

import hpack

from vard_http._dial.grpc import CallFailed, Code
from vard_http._dial.grpc.status import failure_in

# RFC 9113
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _, _RST_STREAM, _SETTINGS, _, _PING, _GOAWAY, _WINDOW_UPDATE = range(9)
_END_STREAM = _ACK = 1
_END_HEADERS = 4
_INITIAL_WINDOW_SIZE = 4
_CANCEL = 8
_DEFAULT_WINDOW = 65_535
_FRAME = struct.Struct(">IBI")  # The first number has 24 bits of length and 8 of type.

_MESSAGE = struct.Struct(">?I")  # gRPC's prefix: whether it is compressed, and its length
_RECEIVE_WINDOW = 1 << 30

_COMPRESSED = ("grpc-encoding", "gzip")
_LATE_END = "late end"
_SPLIT = "split"
_VARIANTS = (
    _COMPRESSED,
    ("grpc-timeout", "60S"),
    ("grpc-timeout", "60000m"),
    ("hasleader", "true"),
    _LATE_END,
    _SPLIT,
    None,
)
"""A pair is a header. Their number is odd, because so are the IDs of the streams."""

_GZIP_OVERHEAD_BYTES = 100
MAX_REQUEST_BYTES = 16_000
"""A request must fit into one frame."""


class UnaryConnection(asyncio.Protocol):
    def __init__(self, *, varies_calls):
        """With `varies_calls`, some are compressed, have metadata, or take several frames."""
        self._varies_calls = varies_calls
        self.is_open = True
        self._transport = None
        self._buffer = b""
        self._decoder = hpack.Decoder()
        self._calls = {}
        self._stream = -1
        self._window = _DEFAULT_WINDOW

    def can_send(self, message):
        size = len(message) + _MESSAGE.size + self._varies_calls * _GZIP_OVERHEAD_BYTES
        return size <= min(MAX_REQUEST_BYTES, self._window)

    async def call(self, path, token, message):
        """Returns the encoded response. Raises CallFailed."""
        self._stream = stream = self._stream + 2
        done = asyncio.get_running_loop().create_future()
        body = bytearray()
        self._calls[stream] = done, body
        variant = _VARIANTS[stream % len(_VARIANTS)] if self._varies_calls else None
        if variant == _COMPRESSED:
            message = gzip.compress(message, 1, mtime=0)
        data = _MESSAGE.pack(variant == _COMPRESSED, len(message)) + message
        self._window -= len(data)
        head = _frame(_HEADERS, _END_HEADERS, stream, _encode_headers(path, token, variant))
        if variant in (_LATE_END, _SPLIT):
            cut = stream % len(data) if variant == _SPLIT else len(data)
            self._transport.write(head + _frame(_DATA, 0, stream, data[:cut]))
            self._transport.write(_frame(_DATA, _END_STREAM, stream, data[cut:]))
        else:
            self._transport.write(head + _frame(_DATA, _END_STREAM, stream, data))
        try:
            failure = await done
        finally:
            if self._calls.pop(stream, None):
                self._transport.write(_frame(_RST_STREAM, 0, stream, _CANCEL.to_bytes(4)))
        if failure:
            raise failure
        is_compressed, length = _MESSAGE.unpack_from(body)
        message = bytes(body[_MESSAGE.size :])
        assert length == len(message)
        assert variant == _COMPRESSED or not is_compressed
        return gzip.decompress(message) if is_compressed else message

    def connection_made(self, transport):
        self._transport = transport
        setting = struct.pack(">HI", _INITIAL_WINDOW_SIZE, _RECEIVE_WINDOW)
        window = _frame(_WINDOW_UPDATE, 0, 0, _RECEIVE_WINDOW.to_bytes(4))
        transport.write(_PREFACE + _frame(_SETTINGS, 0, 0, setting) + window)

    def data_received(self, data):
        buffer = self._buffer + data
        start = 0
        while len(buffer) - start >= _FRAME.size:
            length_and_kind, flags, stream = _FRAME.unpack_from(buffer, start)
            length, kind = divmod(length_and_kind, 256)
            end = start + _FRAME.size + length
            if end > len(buffer):
                break
            self._on_frame(kind, flags, stream, buffer[end - length : end])
            start = end
        self._buffer = buffer[start:]

    def _on_frame(self, kind, flags, stream, payload):
        if kind == _DATA and stream in self._calls:
            _, body = self._calls[stream]
            body += payload
        elif kind == _HEADERS:
            fields = self._decoder.decode(payload)
            if flags & _END_STREAM:
                self._end(stream, failure_in(dict(fields)))
        elif kind == _RST_STREAM:
            self._end(stream, CallFailed(Code.UNAVAILABLE, "the stream was reset"))
        elif kind in (_SETTINGS, _PING) and not flags & _ACK:
            self._transport.write(_frame(kind, _ACK, 0, payload if kind == _PING else b""))
        elif kind == _WINDOW_UPDATE and not stream:
            self._window += int.from_bytes(payload)
        elif kind == _GOAWAY:
            self.is_open = False

    def connection_lost(self, error):
        self.is_open = False
        for stream in list(self._calls):
            self._end(stream, CallFailed(Code.UNAVAILABLE, "the connection was lost"))

    def _end(self, stream, failure):
        done, _ = self._calls.pop(stream, (None, None))
        if done and not done.cancelled():
            done.set_result(failure)


def _frame(kind, flags, stream, payload):
    return _FRAME.pack(len(payload) << 8 | kind, flags, stream) + payload


@functools.lru_cache(1000)
def _encode_headers(path, token, variant):
    fields = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": path}
    fields["content-type"] = "application/grpc"
    if token:
        fields["token"] = token
    if isinstance(variant, tuple):
        fields |= [variant]
    literals = [hpack.NeverIndexedHeaderTuple(*each) for each in fields.items()]
    return hpack.Encoder().encode(literals, huffman=False)
