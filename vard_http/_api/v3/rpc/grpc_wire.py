"""Defines how gRPC is laid out in HTTP/2 (v3 contract 1.2).

A request consists of headers, which name the method, followed by length-prefixed messages. A
response consists of headers, messages, and trailers with the status. An error that precedes all
messages is sent as a single header block ("Trailers-Only").
"""

import zlib
from collections.abc import Iterable
from typing import Final
from urllib.parse import quote

from vard_http._listener.hpack import Field
from vard_http._statemachine.mvcc.errors import INTERNAL, RESOURCE_EXHAUSTED, StatusError

MESSAGE_PREFIX_BYTES: Final = 5
"""Each message follows a one-byte compression flag and a four-byte big-endian length.

Without compression the flag is zero, so `size.to_bytes(MESSAGE_PREFIX_BYTES)` is the whole prefix.
"""

OK_CODE: Final = 0

STATUS_200: Final = (b":status", b"200")
RESPONSE_HEADERS: Final = (STATUS_200, (b"content-type", b"application/grpc"))
OK_TRAILERS: Final = ((b"grpc-status", b"0"), (b"grpc-message", b""))

GZIP: Final = b"gzip"
GZIP_HEADER: Final = (b"grpc-encoding", GZIP)

MAX_COMPRESSED_BYTES: Final = 1 << 20
"""At most this much is compressed in one step, which blocks the event loop for up to 30 ms.

The rest is sent uncompressed, as are streamed responses, whose length must be known in advance.
Every message has its own flag, so clients accept that.
"""

_COMPRESSED_FLAG: Final = bytes([1])
_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS  # zlib selects the gzip container by adding 16.

_UNESCAPED: Final = "".join(map(chr, range(ord(" "), ord("~") + 1))).replace("%", "")
"""gRPC percent-encodes everything in a status message except this printable ASCII."""


def error_trailers(error: StatusError) -> tuple[Field, Field]:
    text = quote(error.text, safe=_UNESCAPED).encode()
    return (b"grpc-status", b"%d" % error.code), (b"grpc-message", text)


def compress_messages(messages: Iterable[bytes]) -> bytes:
    """Returns `messages` with their prefixes, compressed with gzip up to MAX_COMPRESSED_BYTES."""
    parts = []
    allowance = MAX_COMPRESSED_BYTES
    for message in messages:
        if 0 < len(message) <= allowance:
            allowance -= len(message)
            compressed = zlib.compress(message, zlib.Z_BEST_SPEED, _GZIP_FORMAT)
            parts += [_COMPRESSED_FLAG, len(compressed).to_bytes(4), compressed]
        else:
            parts += [len(message).to_bytes(MESSAGE_PREFIX_BYTES), message]
    return b"".join(parts)


def decompress(data: bytes, max_size: int, *, gzip: bool) -> bytes:
    """Returns the message in `data`. `gzip` says whether the call has announced that encoding.

    Raises StatusError with grpc-go's text. It never produces more than `max_size` + 1 bytes.
    """
    if not gzip:
        raise StatusError(INTERNAL, "grpc: compressed flag set with identity or empty encoding")
    decompressor = zlib.decompressobj(_GZIP_FORMAT)
    try:
        message = decompressor.decompress(data, max_size + 1)
    except zlib.error as error:
        raise _decompression_error(f"gzip: {str(error).rpartition(': ')[2]}") from error
    if len(message) > max_size:
        sizes = f"({len(message)} vs. {max_size})"
        text = f"grpc: received message after decompression larger than max {sizes}"
        raise StatusError(RESOURCE_EXHAUSTED, text)
    if not decompressor.eof:
        raise _decompression_error("unexpected EOF")
    if decompressor.unused_data:
        raise _decompression_error("gzip: data follows the end of the message")
    return message


def _decompression_error(reason: str) -> StatusError:
    return StatusError(INTERNAL, f"grpc: failed to decompress the received message: {reason}")
