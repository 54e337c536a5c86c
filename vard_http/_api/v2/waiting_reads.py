"""Queues the v2 reads whose long responses wait for the clients' memory."""

import asyncio
from collections.abc import Callable
from functools import partial

from vard_http._api.v2.metering import MeteredRequest
from vard_http._listener.memory import CHECK_INTERVAL_SECONDS, MemoryBudget


class WaitingReads:
    """Continues one read at a time while memory is uncongested, and drops abandoned ones."""

    def __init__(self, memory: MemoryBudget) -> None:
        self._memory = memory
        self._waiting: dict[Callable[[], None], tuple[MeteredRequest, Callable[[], None]]] = {}
        """Maps each read to its request, and to the function that the budget calls."""
        self._timer: asyncio.TimerHandle | None = None

    def add(self, request: MeteredRequest, read: Callable[[], None]) -> None:
        """Calls `read` in the request's turn, unless its client has left by then."""
        # A closure that refers to itself would keep the response until the next garbage collection.
        wake = partial(self._wake, read)
        self._waiting[read] = (request, wake)
        self._memory.when_uncongested(wake)
        self._start_timer()

    def _wake(self, read: Callable[[], None]) -> None:
        request, _ = self._waiting.pop(read)
        if not request.is_abandoned:
            read()

    def _start_timer(self) -> None:
        if self._timer is None and self._waiting:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(CHECK_INTERVAL_SECONDS, self._drop_abandoned)

    def _drop_abandoned(self) -> None:
        self._timer = None
        for read, (request, wake) in list(self._waiting.items()):
            if request.is_abandoned:
                del self._waiting[read]
                self._memory.stop_waiting(wake)
        self._start_timer()
