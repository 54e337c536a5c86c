"""Delivers the events of v2's watchers in slices, between which the event loop serves others."""

import asyncio
from collections.abc import Sequence
from typing import Final

from vard_http._listener.memory import MemoryBudget, Reservation
from vard_http._listener.render import Chunks
from vard_http._statemachine.v2 import Event, Store
from vard_http._util import clocks, threads
from vard_http._util.logger import Logger

log = Logger("api")

SLICE_SECONDS: Final = 0.005

_BACKLOG_DIVISOR: Final = 4
"""The events that wait for their delivery may take this part of the clients' budget."""


class EventDelivery:
    """Works off a store's backlog of events, and keeps it within the clients' budget.

    If writes outrun the delivery, the watches of the busiest path end. Their clients notice that,
    and continue from the history.
    """

    def __init__(self, store: Store, memory: MemoryBudget) -> None:
        self._backlog = store.backlog
        self._backlog.on_added = self._on_added
        self._memory = memory
        self._reservation = Reservation()
        self._is_scheduled = False
        self._encoded: dict[bool, tuple[Sequence[Event], Chunks]] = {}
        """Has the last single event, which long polls get, and the last longer batch."""

    def encode(self, events: Sequence[Event]) -> Chunks:
        """Returns the JSON of some events, which is encoded once for all of their watchers."""
        is_single = len(events) == 1
        last = self._encoded.get(is_single)
        if last is None or last[0] != events:
            chunks = Chunks([event.to_json() for event in events])
            last = self._encoded[is_single] = (events, chunks)
            self._schedule()  # The slice that finds no backlog frees it.
        return last[1]

    def _on_added(self) -> None:
        """Runs within a write. One cycle may apply more writes than the backlog has room for."""
        self._schedule()
        backlog = self._backlog
        max_size = self._memory.limit // _BACKLOG_DIVISOR
        if backlog.size > max_size:
            self._deliver_slice()
        while backlog.size > max_size:
            log.warning("writes outrun the delivery of v2 events: ending the watches of one path")
            backlog.drop_largest()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._run)

    def _run(self) -> None:
        if self._deliver_slice():
            asyncio.get_running_loop().call_soon(self._run)
            threads.yield_gil()
        else:
            self._is_scheduled = False
            self._encoded.clear()
        size = self._backlog.size
        self._memory.reserve(self._reservation, size, None, server_bytes=size)

    def _deliver_slice(self) -> bool:
        """Returns whether more events remain."""
        deadline = clocks.monotonic() + SLICE_SECONDS
        while self._backlog.deliver_next():
            if clocks.monotonic() >= deadline:
                return True
        return False
