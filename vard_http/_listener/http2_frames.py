"""Defines HTTP/2's frames, and builds heads from header blocks (RFC 9113 6 to 8)."""

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from vard_http._listener.hpack import Decoder, Field

# Frame types, followed by frame flags.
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
INTERNAL_ERROR: Final = 2
FLOW_CONTROL_ERROR: Final = 3
STREAM_CLOSED: Final = 5
FRAME_SIZE_ERROR: Final = 6
REFUSED_STREAM: Final = 7
CANCEL: Final = 8
COMPRESSION_ERROR: Final = 9
ENHANCE_YOUR_CALM: Final = 11

MAX_FRAME_BYTES: Final = 16_384
"""Every endpoint must accept a frame payload of this size."""

DEFAULT_WINDOW_BYTES: Final = 65_535
"""The flow-control windows of a connection and of each stream start at this size."""

FRAME_HEADER: Final = struct.Struct(">IBI")
"""Packs the length (3 bytes) with the type (1 byte), then the flags, then the stream id."""


def header(kind: int, flags: int, stream: int, size: int) -> bytes:
    """Returns the header of a frame of type `kind` whose payload has `size` bytes."""
    return FRAME_HEADER.pack(size << 8 | kind, flags, stream)


def frame(kind: int, flags: int, stream: int, payload: bytes | memoryview) -> bytes:
    return header(kind, flags, stream, len(payload)) + payload


_MAX_CACHED_BLOCK_BYTES: Final = 512
_MAX_CACHED_BLOCKS: Final = 32
_MAX_CACHED_FIELDS: Final = 20  # One byte of a block can expand to a whole field.

_PSEUDO_HEADERS: Final = frozenset({b":method", b":path", b":scheme", b":authority"})
CONNECTION_HEADERS: Final = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
)
"""These headers describe an HTTP/1 connection, and are forbidden in HTTP/2."""


@dataclass(slots=True, eq=False, repr=False)
class Http2Head:
    """Holds the headers of a request. `fields` lists all but the pseudo-headers.

    Requests with the same header block share one instance. The consumer may cache its routing
    decision in `route`.
    """

    method: bytes
    path: bytes
    authority: bytes
    fields: Sequence[Field]
    route: Any = None


def read_head(fields: Sequence[Field]) -> Http2Head | None:
    """Builds a head from decoded fields. Returns None if they are malformed (RFC 9113 8.2, 8.3)."""
    pseudo: dict[bytes, bytes] = {}
    regular: list[Field] = []
    for name, value in fields:
        if name[:1] == b":":
            # Pseudo-headers must come first, appear once, and be known.
            if regular or name in pseudo or name not in _PSEUDO_HEADERS:
                return None
            pseudo[name] = value
        elif not name or name != name.lower() or name in CONNECTION_HEADERS:
            return None
        else:
            regular.append((name, value))
    method = pseudo.get(b":method", b"")
    path = pseudo.get(b":path", b"")
    return Http2Head(method, path, pseudo.get(b":authority", b""), regular)


type ReadHead = Callable[[tuple[Field, ...]], Http2Head | None]


class HeadCache(dict[bytes, tuple[Http2Head | None, bytes | None]]):
    """Maps one client's header blocks to their head and the value of `varying_field`.

    The head is None if the block is malformed. Looking up a new block decodes it and may raise
    HpackError. Small blocks are cached until the HPACK table changes. Blocks that differ only in
    `varying_field`, such as grpc-timeout, share one head.
    """

    def __init__(self, max_bytes: int, varying_field: bytes, read: ReadHead) -> None:
        """Starts with an empty cache and a new HPACK decoder.

        `max_bytes` limits a decoded block. `read` is `read_head`, or a cached version of it.
        """
        self._decoder = Decoder(max_bytes)
        self._placeholder = (varying_field, b"")
        self._read = read
        self._last: tuple[list[Field], Http2Head | None] = [], None

    def __missing__(self, block: bytes) -> tuple[Http2Head | None, bytes | None]:
        changes_before = self._decoder.changes
        fields = self._decoder.decode(block)
        varying_value = None
        index = len(fields)
        # Blank the varying field, so that the other fields compare equal between requests.
        while index and varying_value is None:
            index -= 1
            if fields[index][0] == self._placeholder[0]:
                varying_value = fields[index][1]
                fields[index] = self._placeholder
        cacheable = len(block) <= _MAX_CACHED_BLOCK_BYTES and len(fields) <= _MAX_CACHED_FIELDS
        if cacheable and fields != self._last[0]:
            self._last = fields, self._read(tuple(fields))
        head = self._last[1] if cacheable else read_head(fields)
        if self._decoder.changes != changes_before:
            # The table has changed, so the indexes in cached blocks may mean other fields now.
            self.clear()
        elif cacheable:
            if len(self) == _MAX_CACHED_BLOCKS:
                self.clear()
            self[block] = head, varying_value
        return head, varying_value
