"""HTTP/2's frames, and the head of a request in them (RFC 9113 6 to 8)."""

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from vard_http.net.hpack import Decoder, Field

# Types of frames, and their flags.
DATA: Final = 0
HEADERS: Final = 1
PRIORITY: Final = 2
RST_STREAM: Final = 3
SETTINGS: Final = 4
PUSH_PROMISE: Final = 5
PING: Final = 6
GOAWAY: Final = 7
WINDOW_UPDATE: Final = 8
CONTINUATION: Final = 9

ACK: Final = 1
END_STREAM: Final = 1
END_HEADERS: Final = 4
PADDED: Final = 8
WITH_PRIORITY: Final = 0x20

# Settings.
HEADER_TABLE_SIZE: Final = 1
ENABLE_PUSH: Final = 2
MAX_CONCURRENT_STREAMS: Final = 3
INITIAL_WINDOW_SIZE: Final = 4
MAX_FRAME_SIZE: Final = 5
MAX_HEADER_LIST_SIZE: Final = 6

# Error codes.
NO_ERROR: Final = 0
PROTOCOL_ERROR: Final = 1
FLOW_CONTROL_ERROR: Final = 3
STREAM_CLOSED: Final = 5
FRAME_SIZE_ERROR: Final = 6
REFUSED_STREAM: Final = 7
CANCEL: Final = 8
COMPRESSION_ERROR: Final = 9
ENHANCE_YOUR_CALM: Final = 11

MAX_FRAME_BYTES: Final = 16_384
"""The largest payload of a frame that every side takes."""

DEFAULT_WINDOW_BYTES: Final = 65_535
"""What may be sent of a stream, and of all together, before the receiver gives leave for more."""

FRAME_HEADER: Final = struct.Struct(">IBI")
"""Length (3 bytes) and type, flags, stream."""


def frame(kind: int, flags: int, stream: int, payload: bytes | memoryview) -> bytes:
    return FRAME_HEADER.pack(len(payload) << 8 | kind, flags, stream) + payload


_MAX_CACHED_BLOCK_BYTES: Final = 512
_MAX_CACHED_BLOCKS: Final = 32
_MAX_CACHED_FIELDS: Final = 20  # one byte of a block can stand for a whole field

_PSEUDO: Final = frozenset({b":method", b":path", b":scheme", b":authority"})
_FORBIDDEN: Final = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
)


@dataclass(slots=True, eq=False, repr=False)
class Http2Head:
    """A request's head; `fields` are those without a colon.

    Requests with the same block share one. `meaning` is for whoever reads it, and is kept with it.
    """

    method: bytes
    path: bytes
    authority: bytes
    fields: Sequence[Field]
    route: Any = None


def read_head(fields: Sequence[Field]) -> Http2Head | None:
    """The request that a decoded block begins; None if it is malformed (RFC 9113 8.2, 8.3)."""
    pseudo: dict[bytes, bytes] = {}
    rest: list[Field] = []
    for name, value in fields:
        if name[:1] == b":":
            if rest or name in pseudo or name not in _PSEUDO:
                return None
            pseudo[name] = value
        elif not name or name != name.lower() or name in _FORBIDDEN:
            return None
        else:
            rest.append((name, value))
    method, path = pseudo.get(b":method", b""), pseudo.get(b":path", b"")
    return Http2Head(method, path, pseudo.get(b":authority", b""), rest)


ReadHead = Callable[[tuple[Field, ...]], Http2Head | None]


class HeadCache(dict[bytes, tuple[Http2Head | None, bytes | None]]):
    """A cache from one client's header blocks to (head or None if malformed, value of `apart`).

    Looking up a new block decodes it, and may raise HpackError. Small ones stay until HPACK's table
    changes. Blocks that differ only in the field `apart`, such as grpc-timeout, share one head.
    """

    def __init__(self, max_bytes: int, varying_field: bytes, read: ReadHead) -> None:
        """`max_bytes` bounds a decoded block; `read` is `read_head`, perhaps with a cache."""
        self._decoder, self._placeholder, self._read = (
            Decoder(max_bytes),
            (varying_field, b""),
            read,
        )
        self._last: tuple[list[Field], Http2Head | None] = [], None

    def __missing__(self, block: bytes) -> tuple[Http2Head | None, bytes | None]:
        before = self._decoder.changes
        fields = self._decoder.decode(block)
        apart, at = None, len(fields)
        while at and apart is None:
            at -= 1
            if fields[at][0] == self._placeholder[0]:
                apart, fields[at] = fields[at][1], self._placeholder
        small = len(block) <= _MAX_CACHED_BLOCK_BYTES and len(fields) <= _MAX_CACHED_FIELDS
        if small and fields != self._last[0]:
            self._last = fields, self._read(tuple(fields))
        head = self._last[1] if small else read_head(fields)
        if self._decoder.changes != before:
            self.clear()
        elif small:
            if len(self) == _MAX_CACHED_BLOCKS:
                self.clear()
            self[block] = head, apart
        return head, apart
