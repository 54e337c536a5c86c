"""Holds the JSON of one listing, which is rendered as fast as its fastest reader takes it."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Final

from vard_http._api.v2.listings.queue import SHORT_SLICES, ListingQueue, Rendering
from vard_http._api.v2.metering import MeteredRequest
from vard_http._listener.memory import Abortable
from vard_http._statemachine.v2 import Listing
from vard_http._statemachine.v2.listing import ListingRenderer
from vard_http._statemachine.v2.retained import RetainedMemory
from vard_http._util import clocks

PART_BYTES: Final = 256 << 10
"""A listing is rendered this far ahead of its readers. A shorter one is sent as a whole."""

_PIECE_BYTES: Final = 60 << 10
"""A part is sent in pieces that are too small to be refused while client buffers are short."""

_PIECES_PER_TURN: Final = 4
"""A reader yields to the event loop after this many pieces."""

_TTL_REUSE_NS: Final = 100_000_000
"""The field `ttl` counts down in seconds, so JSON that has it is shared only for this long."""


@dataclass(eq=False, slots=True)
class Reader:
    """Follows one request through a result."""

    request: MeteredRequest
    respond: Callable[[ListingResult, Reader], None] | None
    """Is called once the first part is rendered, and is None afterwards."""
    next_piece: int = 0
    connection: Abortable | None = None
    """Is known from when the response has begun."""

    def set_connection(self, connection: Abortable) -> None:
        self.connection = connection


class ListingResult:
    """Renders a listing for any number of readers, and reports its memory to `on_change`.

    While it `is_shared` it keeps all pieces, so that further readers can join. Otherwise it keeps
    only those that a reader still needs.
    """

    def __init__(
        self,
        listing: Listing,
        queue: ListingQueue,
        retained: RetainedMemory,
        on_change: Callable[[ListingResult], None],
    ) -> None:
        self.key = key_of(listing)
        self.readers: dict[Reader, None] = {}
        self.is_shared = False
        self.is_complete = False
        self.rendered_bytes = 0
        self.piece_bytes = 0
        """The size of the pieces that are kept."""
        self.has_progressed = False
        """Is set whenever a reader takes a piece."""
        self._version = listing.version
        self._now = listing.now
        self._has_ttl = False
        self._renderer: ListingRenderer | None = ListingRenderer(listing, retained)
        self._queue = queue
        self._on_change = on_change
        self._pieces: deque[bytes] = deque()
        self._first_piece = 0
        """This many pieces have been dropped."""
        self._rendered: asyncio.Event | None = None
        """Exists while the next part is being rendered."""

    @property
    def replaced_bytes(self) -> int:
        """Returns the memory of the replaced keys that it needs. Other results may share them."""
        return self._renderer.view.held_bytes if self._renderer else 0

    @property
    def rendering_bytes(self) -> int:
        """Returns the memory of the position in the tree, with room for the next part."""
        return self._renderer.position_bytes + PART_BYTES if self._renderer else 0

    @property
    def is_short(self) -> bool:
        """Returns whether the JSON is complete and still there, and is to be sent as a whole."""
        return self.is_complete and self.rendered_bytes < PART_BYTES and not self._first_piece

    @property
    def is_abandoned(self) -> bool:
        """Returns whether all clients have left before their responses began."""
        return all(each.respond and each.request.is_abandoned for each in self.readers)

    def serves(self, listing: Listing) -> bool:
        """Returns whether this shared result is the JSON of a later `listing` with the same key."""
        is_recent = not self._has_ttl or 0 <= listing.now - self._now < _TTL_REUSE_NS
        return is_recent and listing.version is self._version

    def add_reader(self, reader: Reader, now_ns: int) -> None:
        """Adds a reader of a listing that has been read at `now_ns`."""
        if not self._has_ttl:
            self._now = now_ns
        self.readers[reader] = None
        if self.is_complete or self.rendered_bytes >= PART_BYTES:
            self._respond(reader)
        elif self._rendered is None:
            self._rendered = asyncio.Event()
            self._queue.start(self._next_part(reader, 0))
        if self.readers:
            self._on_change(self)

    def remove_reader(self, reader: Reader) -> None:
        self.readers.pop(reader, None)
        if not self.readers:
            self.close()
        self._on_change(self)

    def abort(self) -> None:
        """Disconnects all readers, which frees the result's memory."""
        for reader in list(self.readers):
            self.remove_reader(reader)
            if reader.connection is not None:
                reader.connection.abort()
            elif reader.respond is not None:
                self._respond(reader)  # Its stream fails at once.

    def close(self) -> None:
        """Stops rendering, so that writes no longer have to keep anything for this listing."""
        if self._renderer is not None:
            self._renderer.close()
            self._renderer = None

    def whole_body(self) -> bytes:
        """Returns the JSON of a result that `is_short`."""
        return b"".join(self._pieces)

    async def stream(self, reader: Reader) -> AsyncIterator[bytes]:
        """Yields the JSON for a reader whose response has begun, and finally counts its request."""
        began_at = clocks.monotonic()
        sent_bytes = 0
        try:
            while True:
                if reader not in self.readers:
                    raise BufferError("the client read the listing too slowly")
                if reader.next_piece < self._first_piece + len(self._pieces):
                    piece = self._pieces[reader.next_piece - self._first_piece]
                    reader.next_piece += 1
                    sent_bytes += len(piece)
                    self.has_progressed = True
                    self._on_change(self)
                    yield piece
                    if not reader.next_piece % _PIECES_PER_TURN:
                        await asyncio.sleep(0)  # Sending does not yield if the client keeps up.
                elif self.is_complete:
                    return
                else:
                    if self._rendered is None:
                        self._rendered = asyncio.Event()
                        self._queue.enqueue(self._next_part(reader, SHORT_SLICES))
                    await self._rendered.wait()
        finally:
            self.remove_reader(reader)
            reader.request.end_stream(began_at, sent_bytes)

    def drop_read_pieces(self) -> None:
        """Frees the pieces that all readers have taken. The result must not be shared."""
        end = self._first_piece + len(self._pieces)
        needed = min((reader.next_piece for reader in self.readers), default=end)
        while self._first_piece < needed:
            self.piece_bytes -= len(self._pieces.popleft())
            self._first_piece += 1

    def render_slice(self) -> None:
        renderer = self._renderer
        assert renderer is not None
        renderer.now = self._now
        data = renderer.render_slice()
        self._has_ttl = renderer.has_ttl
        self._pieces += (data[at : at + _PIECE_BYTES] for at in range(0, len(data), _PIECE_BYTES))
        self.rendered_bytes += len(data)
        self.piece_bytes += len(data)
        if renderer.is_complete:
            self.is_complete = True
            self.close()

    def _next_part(self, reader: Reader, turns: int) -> Rendering:
        return Rendering(reader.request.address, self._render_part(), self._end_part, turns)

    def _render_part(self) -> Iterator[None]:
        """Renders up to the next multiple of PART_BYTES, and yields after each slice."""
        end = (self.rendered_bytes // PART_BYTES + 1) * PART_BYTES
        while self._renderer is not None and not self.is_abandoned:
            self.render_slice()
            if self.is_complete or self.rendered_bytes >= end:
                return
            yield

    def _end_part(self) -> None:
        rendered, self._rendered = self._rendered, None
        assert rendered is not None
        rendered.set()
        self._on_change(self)
        # Responding may start a pipelined request, which then joins this result.
        for reader in list(self.readers):
            if reader.respond is not None and reader.request.is_abandoned:
                self.remove_reader(reader)
            elif reader.respond is not None:
                self._respond(reader)

    def _respond(self, reader: Reader) -> None:
        respond, reader.respond = reader.respond, None
        assert respond is not None
        respond(self, reader)


type ListingKey = tuple[bytes, bool, bool]


def key_of(listing: Listing) -> ListingKey:
    """Returns what two requests must have in common to get the same JSON."""
    return listing.path, listing.recursive, listing.ordered
