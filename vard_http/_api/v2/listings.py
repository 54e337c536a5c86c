"""Renders large directories in slices, so that many delay other requests no more than one does.

A long listing is rendered in parts, each after the client has read the one before. So it takes
little memory, however many clients ask for it and however slowly they read.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Final, NamedTuple

import msgspec

from vard_http._api.v2.metering import MeteredRequest
from vard_http._statemachine.v2 import Listing
from vard_http._util import clocks, threads

_SHORT_SLICES: Final = 5
"""A listing that needs more after its first one waits with the long ones, and keeps its bytes."""

_PART_BYTES: Final = 256 << 10
"""A listing is rendered this far ahead of its client, which bounds its memory."""

_PIECE_BYTES: Final = 60 << 10
"""A part is sent in pieces that are too small to be refused while client buffers are short."""


class ListingBody:
    """Holds the part of a listing that is rendered, but not sent yet."""

    def __init__(self, listing: Listing) -> None:
        self.part = bytearray()
        self.is_complete = False
        self._slices = listing.render_in_slices(self.part)

    def fill(self) -> Iterator[None]:
        """Renders the next part, and yields after each slice."""
        for _ in self._slices:
            if len(self.part) >= _PART_BYTES:
                return
            yield
        self.is_complete = True


class Rendering(NamedTuple):
    request: MeteredRequest
    slices: Iterator[None]
    respond: Callable[[], None]
    turns: int = 0

    @property
    def queue(self) -> tuple[str, bool]:
        return self.request.address, self.turns >= _SHORT_SLICES


class ListingQueue:
    """Renders the waiting listings, one slice in each iteration of the event loop.

    Addresses take turns. Each has a queue for short listings and one for long ones.
    """

    def __init__(self, slice_seconds: float) -> None:
        self._slice_seconds = slice_seconds
        self._waiting: OrderedDict[tuple[str, bool], deque[Rendering]] = OrderedDict()

    def start(self, rendering: Rendering) -> bool:
        """Renders the first slice of a listing, and queues the rest.

        Returns whether it has responded already, as it does for a small directory.
        """
        if _advance(rendering, self._slice_seconds):
            rendering.respond()
            return True
        self._enqueue(rendering)
        return False

    async def stream(self, request: MeteredRequest, body: ListingBody) -> AsyncIterator[bytes]:
        """Yields a listing whose first part is rendered, and finally counts its request."""
        began_at = clocks.monotonic()
        sent_bytes = 0
        # From here on, the server closes this generator if the client leaves.
        request = msgspec.structs.replace(request, caller=None)
        try:
            while True:
                while piece := bytes(body.part[:_PIECE_BYTES]):
                    del body.part[:_PIECE_BYTES]
                    sent_bytes += len(piece)
                    yield piece
                if body.is_complete:
                    return
                rendered = asyncio.Event()
                self._enqueue(Rendering(request, body.fill(), rendered.set, _SHORT_SLICES))
                await rendered.wait()
        finally:
            request.end_stream(began_at, sent_bytes)

    def _enqueue(self, rendering: Rendering) -> None:
        if not self._waiting:
            asyncio.get_running_loop().call_soon(self._run_slice)
        self._waiting.setdefault(rendering.queue, deque()).append(rendering)

    def _run_slice(self) -> None:
        key, queue = self._waiting.popitem(last=False)
        rendering = queue.popleft()
        is_wanted = not rendering.request.is_abandoned
        try:
            is_complete = is_wanted and _advance(rendering, self._slice_seconds)
            if is_wanted and not is_complete:
                rendering = rendering._replace(turns=rendering.turns + 1)
                if rendering.queue == key:
                    queue.append(rendering)
                else:
                    self._waiting.setdefault(rendering.queue, deque()).append(rendering)
        finally:
            if queue:
                self._waiting[key] = queue
            if self._waiting:
                asyncio.get_running_loop().call_soon(self._run_slice)
        if is_complete:
            rendering.respond()  # It comes last, because it may start a pipelined request.
        threads.yield_gil()


def _advance(rendering: Rendering, seconds: float) -> bool:
    """Renders at least one slice. Returns whether the listing is complete."""
    deadline = clocks.monotonic() + seconds
    return all(clocks.monotonic() < deadline for _ in rendering.slices)
