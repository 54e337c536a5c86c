"""The body of a request as it arrives: by its length, or in chunks (contract 1.5)."""

import re
from dataclasses import dataclass, field
from typing import Final

import msgspec

MAX_CHUNK_LINE_BYTES: Final = 4096
MAX_TRAILER_BYTES: Final = 4096
"""Bytes behind the last chunk, which nobody wants."""

MAX_CHUNKS_PER_FEED: Final = 100
"""Chunks that are read at a time."""

_HEX = re.compile(rb"[0-9A-Fa-f]+")


class BrokenBody(msgspec.Struct, frozen=True):
    """A body that could not be read; `error` is Go's text for why."""

    error: str


@dataclass(slots=True, eq=False, repr=False)
class BodyReader:
    """Collects a body as its bytes arrive, up to `limit` of them; the rest is only counted.

    `more` says that `feed` has left chunks in the buffer, so that others have their turn. `error`
    is Go's text for what breaks the chunked coding, or for the lack of an end.
    """

    remaining: int | None
    limit: int
    data: bytearray = field(default_factory=bytearray)
    overflow: int = 0
    has_more_chunks: bool = False
    error: str | None = None
    _chunk_remaining: int = 0
    _trailer_bytes: int = 0
    _state: str = "size"

    @property
    def complete(self) -> bool:
        """Whether the body has ended as it should."""
        return self.remaining == 0

    @property
    def full(self) -> bool:
        """Whether further bytes are not kept."""
        return len(self.data) >= self.limit

    @property
    def chunked(self) -> bool:
        """Whether its length is not known beforehand."""
        return self.remaining is None

    def feed(self, buffer: bytearray) -> None:
        """Take what belongs to the body off the front of `buffer`."""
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
        """The client has stopped sending."""
        self.error = "unexpected EOF"

    def _consume(self, buffer: bytearray, count: int) -> None:
        room = min(count, self.limit - len(self.data))
        self.data += buffer[:room]
        self.overflow += count - room
        del buffer[:count]

    def _read_chunk(self, buffer: bytearray) -> bool:
        """One chunk, or a part of it; False if there is nothing to go on with."""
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
        line = bytes(buffer[:end]).rstrip(b"\r")
        del buffer[: end + 1]
        self._parse_line(line)
        return self.remaining is None and self.error is None

    def _parse_line(self, line: bytes) -> None:
        """The size of a chunk, or a line of the trailer, which is not kept."""
        if self._state == "trailer":
            self._trailer_bytes += len(line)
            if not line:
                self.remaining = 0
            elif self._trailer_bytes > MAX_TRAILER_BYTES:
                self.error = "http: suspiciously long trailer after chunked body"
            return
        size = line.partition(b";")[0].rstrip(b" \t")
        if not _HEX.fullmatch(size):
            self.error = "invalid byte in chunk length"
        elif len(size) > 16:
            self.error = "http chunk length too large"
        else:
            self._chunk_remaining = int(size, 16)
            self._state = "data" if self._chunk_remaining else "trailer"
