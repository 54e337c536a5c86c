"""Reads an HTTP/1 request body, by Content-Length or chunked (v2 contract 1.5)."""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

import msgspec

MAX_CHUNK_LINE_BYTES: Final = 4096
MAX_TRAILER_BYTES: Final = 4096
"""Limits the trailer fields after the last chunk, which are read and discarded."""

MAX_CHUNKS_PER_FEED: Final = 100
"""Limits the work of one call, so that a flood of tiny chunks cannot block the event loop."""

CHUNK_ALLOWANCE_BYTES: Final = 16
"""A chunk may have this much framing, plus twice its data. Anything beyond that is excess."""

MAX_EXCESS_BYTES: Final = 16 << 10
"""As in Go, this limits the excess of a body, which chunk extensions could make endless."""

_MAX_CHUNK_SIZE_DIGITS: Final = 16  # Go parses the size into 64 bits.
_HEX = re.compile(rb"[0-9A-Fa-f]+")
_FIELD_NAME = re.compile(rb"[^:\s]+:")


class BrokenBody(msgspec.Struct, frozen=True):
    """Replaces a body that could not be read. `error` is the message that Go would give."""

    error: str


class BrokenBodyError(Exception):
    """Reports that the rest of a body cannot be read, with the message that Go would give."""


ReadPart = Callable[[], Awaitable[bytes]]
"""Waits for the next bytes of a body, and returns b"" at its end. Raises BrokenBodyError."""


@dataclass(slots=True, eq=False, repr=False)
class BodyReader:
    """Collects up to `limit` bytes of a body as they arrive, and only counts the rest."""

    remaining: int | None
    """Counts the bytes still expected. It is None until a chunked body has ended."""
    limit: int
    data: bytearray = field(default_factory=bytearray)
    overflow: int = 0
    """Counts the bytes that were discarded because they exceed `limit`."""
    has_more_chunks: bool = False
    """True if `feed` stopped at MAX_CHUNKS_PER_FEED and must be called again."""
    error: str | None = None
    """Holds Go's message for a malformed or truncated body."""
    _chunk_remaining: int = 0
    _trailer_bytes: int = 0
    _state: str = "size"
    """Names what comes next: a "size" line, chunk "data", the CRLF at its "end", or the "trailer".
    """
    _excess_bytes: int = 0

    @property
    def complete(self) -> bool:
        """Returns whether the body has been read to its end."""
        return self.remaining == 0

    @property
    def full(self) -> bool:
        """Returns whether `data` has reached `limit`, so that further bytes are discarded."""
        return len(self.data) >= self.limit

    @property
    def chunked(self) -> bool:
        """Returns whether a body in chunked encoding has not ended."""
        return self.remaining is None

    def feed(self, buffer: bytearray) -> None:
        """Removes the bytes that belong to the body from the front of `buffer`."""
        if self.remaining is not None:
            taken = min(self.remaining, len(buffer))
            self._consume(buffer, taken)
            self.remaining -= taken
            return
        for _ in range(MAX_CHUNKS_PER_FEED):
            self.has_more_chunks = self._read_chunk(buffer)
            if not self.has_more_chunks:
                break

    def feed_eof(self) -> None:
        """Records that the client stopped sending before the end of the body."""
        self.error = "unexpected EOF"

    def _consume(self, buffer: bytearray, count: int) -> None:
        stored = min(count, self.limit - len(self.data))
        self.data += buffer[:stored]
        self.overflow += count - stored
        del buffer[:count]

    def _read_chunk(self, buffer: bytearray) -> bool:
        """Reads one chunk or a part of it. Returns False if it cannot or need not continue."""
        if self._state == "data":
            taken = min(self._chunk_remaining, len(buffer))
            self._consume(buffer, taken)
            self._chunk_remaining -= taken
            if self._chunk_remaining:
                return False
            self._state = "end"
        if self._state == "end":
            if len(buffer) < 2:
                return False
            if not buffer.startswith(b"\r\n"):
                self.error = "malformed chunked encoding"
                return False
            del buffer[:2]
            self._state = "size"
        end = buffer.find(b"\n")
        if end < 0:
            if len(buffer) > MAX_CHUNK_LINE_BYTES:
                self.error = "header line too long"
            return False
        line, cr, after_cr = bytes(buffer[:end]).partition(b"\r")
        del buffer[: end + 1]
        # A proxy may end a line at another place than we do, unless CR and LF only occur together.
        # A client could then smuggle a request past it (RFC 9112, 7.1; Go's CVE-2025-22871).
        if not cr:
            self.error = "chunked line ends with bare LF"
        elif after_cr:
            self.error = "invalid CR in chunked line"
        else:
            self._parse_line(line)
        return self.remaining is None and self.error is None

    def _parse_line(self, line: bytes) -> None:
        """Parses a chunk's size line, or skips a line of the trailer."""
        if self._state == "trailer":
            self._trailer_bytes += len(line)
            if not line:
                self.remaining = 0
            elif not _FIELD_NAME.match(line):
                # Skipping it could discard the head of the next request.
                self.error = "malformed MIME header line"
            elif self._trailer_bytes > MAX_TRAILER_BYTES:
                self.error = "http: suspiciously long trailer after chunked body"
            return
        # Chunk extensions follow a semicolon and are ignored.
        size = line.partition(b";")[0].rstrip(b" \t")
        if not _HEX.fullmatch(size):
            self.error = "invalid byte in chunk length"
        elif len(size) > _MAX_CHUNK_SIZE_DIGITS:
            self.error = "http chunk length too large"
        else:
            self._chunk_remaining = int(size, 16)
            self._state = "data" if self._chunk_remaining else "trailer"
            self._count_framing(len(line) + len(b"\r\n"))

    def _count_framing(self, size: int) -> None:
        """Adds a chunk's excess. A chunk with less framing than it may have reduces the sum."""
        allowance = CHUNK_ALLOWANCE_BYTES + 2 * self._chunk_remaining
        self._excess_bytes = max(0, self._excess_bytes + size - allowance)
        if self._excess_bytes > MAX_EXCESS_BYTES:
            self.error = "chunked encoding contains too much non-data"
