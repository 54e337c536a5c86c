"""Renders large directories in slices, so that many delay other requests no more than one does."""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from vard_http._util import clocks, threads

SHORT_SLICES: Final = 5
"""A listing that needs more after its first one waits with the long ones."""


class Rendering(NamedTuple):
    """Renders one part of a listing for a client at `address`, and then calls `done`."""

    address: str
    slices: Iterator[None]
    done: Callable[[], None]
    turns: int = 0

    @property
    def queue(self) -> tuple[str, bool]:
        return self.address, self.turns >= SHORT_SLICES


class ListingQueue:
    """Renders the waiting listings, one slice in each iteration of the event loop.

    Addresses take turns. Each has a queue for short listings and one for long ones.
    """

    def __init__(self, slice_seconds: float) -> None:
        self._slice_seconds = slice_seconds
        self._waiting: OrderedDict[tuple[str, bool], deque[Rendering]] = OrderedDict()

    def start(self, rendering: Rendering) -> bool:
        """Renders the first slice of a part, and queues the rest. Returns whether it is done."""
        if _advance(rendering, self._slice_seconds):
            rendering.done()
            return True
        self.enqueue(rendering)
        return False

    def enqueue(self, rendering: Rendering) -> None:
        if not self._waiting:
            asyncio.get_running_loop().call_soon(self._run_slice)
        self._waiting.setdefault(rendering.queue, deque()).append(rendering)

    def _run_slice(self) -> None:
        key, queue = self._waiting.popitem(last=False)
        rendering = queue.popleft()
        try:
            is_complete = _advance(rendering, self._slice_seconds)
            if not is_complete:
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
            rendering.done()  # It comes last, because it may start a pipelined request.
        threads.yield_gil()


def _advance(rendering: Rendering, seconds: float) -> bool:
    """Renders at least one slice. Returns whether the part is complete."""
    deadline = clocks.monotonic() + seconds
    return all(clocks.monotonic() < deadline for _ in rendering.slices)
