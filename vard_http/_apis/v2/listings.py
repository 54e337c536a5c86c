"""Renders large directories in slices, so that many delay other requests no more than one does."""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from vard_http._apis.v2.metering import MeteredRequest
from vard_http._base.util import clocks, threads

_SHORT_SLICES: Final = 5
"""A listing that needs more after its first one waits with the long ones, and keeps its bytes."""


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
        if not self._waiting:
            asyncio.get_running_loop().call_soon(self._run_slice)
        self._waiting.setdefault(rendering.queue, deque()).append(rendering)
        return False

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
