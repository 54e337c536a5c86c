"""The body of a request as it arrives: by its length, or in chunks (contract 1.5)."""

import re
from dataclasses import dataclass, field
from typing import Final

import msgspec

MAX_CHUNK_LINE: Final = 4096
MAX_TRAILER: Final = 4096
"""Bytes behind the last chunk, which nobody wants."""

BURST: Final = 100
"""Chunks that are read at a time."""

_HEX = re.compile(rb"[0-9A-Fa-f]+")


class BrokenBody(msgspec.Struct, frozen=True):
    """A body that could not be read; `error` is Go's text for why."""

    error: str


@dataclass(slots=True, eq=False, repr=False)
class Body:
    """Collects a body as its bytes arrive, up to `limit` of them; the rest is only counted.

    `more` says that `feed` has left chunks in the buffer, so that others have their turn. `error`
    is Go's text for what breaks the chunked coding, or for the lack of an end.
    """

    left: int | None
    limit: int
    data: bytearray = field(default_factory=bytearray)
    overflow: int = 0
    more: bool = False
    error: str | None = None
    _chunk_left: int = 0
    _trailer: int = 0
    _state: str = "size"

    @property
    def complete(self) -> bool:
        """Whether the body has ended as it should."""
        return self.left == 0

    @property
    def full(self) -> bool:
        """Whether further bytes are not kept."""
        return len(self.data) >= self.limit

    @property
    def chunked(self) -> bool:
        """Whether its length is not known beforehand."""
        return self.left is None

    def feed(self, buffer: bytearray) -> None:
        """Take what belongs to the body off the front of `buffer`."""
        if self.left is not None:
            taken = min(self.left, len(buffer))
            self._keep(buffer, taken)
            self.left -= taken
            return
        for _ in range(BURST):
            self.more = self._step(buffer)
            if not self.more:
                break

    def cut(self) -> None:
        """The client has stopped sending."""
        self.error = "unexpected EOF"

    def _keep(self, buffer: bytearray, count: int) -> None:
        room = min(count, self.limit - len(self.data))
        self.data += buffer[:room]
        self.overflow += count - room
        del buffer[:count]

    def _step(self, buffer: bytearray) -> bool:
        """One chunk, or a part of it; False if there is nothing to go on with."""
        if self._state == "data":
            taken = min(self._chunk_left, len(buffer))
            self._keep(buffer, taken)
            self._chunk_left -= taken
            if self._chunk_left:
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
            if len(buffer) > MAX_CHUNK_LINE:
                self.error = "header line too long"
            return False
        line = bytes(buffer[:end]).rstrip(b"\r")
        del buffer[: end + 1]
        self._line(line)
        return self.left is None and self.error is None

    def _line(self, line: bytes) -> None:
        """The size of a chunk, or a line of the trailer, which is not kept."""
        if self._state == "trailer":
            self._trailer += len(line)
            if not line:
                self.left = 0
            elif self._trailer > MAX_TRAILER:
                self.error = "http: suspiciously long trailer after chunked body"
            return
        size = line.partition(b";")[0].rstrip(b" \t")
        if not _HEX.fullmatch(size):
            self.error = "invalid byte in chunk length"
        elif len(size) > 16:
            self.error = "http chunk length too large"
        else:
            self._chunk_left = int(size, 16)
            self._state = "data" if self._chunk_left else "trailer"
