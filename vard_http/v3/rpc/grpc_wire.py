"""This module defines how gRPC is laid out in HTTP/2 (v3 contract 1.2).

A request consists of headers, which name the method, followed by length-prefixed messages. A
response consists of headers, messages, and trailers with the status. An error that precedes all
messages is sent as a single header block ("Trailers-Only").
"""

from typing import Final
from urllib.parse import quote

from vard_http.net.hpack import Field
from vard_http.v3.mvcc.errors import StatusError

MESSAGE_PREFIX_BYTES: Final = 5
"""Each message follows a one-byte compression flag and a four-byte big-endian length.

This server never compresses, so `size.to_bytes(MESSAGE_PREFIX_BYTES)` is the whole prefix.
"""

OK_CODE: Final = 0

STATUS_200: Final = (b":status", b"200")
RESPONSE_HEADERS: Final = (STATUS_200, (b"content-type", b"application/grpc"))
OK_TRAILERS: Final = ((b"grpc-status", b"0"), (b"grpc-message", b""))

_UNESCAPED: Final = "".join(map(chr, range(ord(" "), ord("~") + 1))).replace("%", "")
"""gRPC percent-encodes everything in a status message except this printable ASCII."""


def error_trailers(error: StatusError) -> tuple[Field, Field]:
    """Returns the trailers that report `error`."""
    text = quote(error.text, safe=_UNESCAPED).encode()
    return (b"grpc-status", b"%d" % error.code), (b"grpc-message", text)
