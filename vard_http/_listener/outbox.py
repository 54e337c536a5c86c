"""Batches the writes of small responses to different connections."""

import asyncio
from collections.abc import Callable
from typing import Final

OUTBOX_RESPONSES: Final = 16


class Outbox:
    """Delays small responses briefly, so that they are written together.

    Writing between any two requests wakes a client each time and leaves the CPU caches cold. The
    outbox is flushed when it has OUTBOX_RESPONSES responses, or in the next iteration of the event
    loop.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[Callable[[bytes], None], bytes]] = []
        self._last_connection = 0

    def defer(self, connection: int, write: Callable[[bytes], None], data: bytes) -> bool:
        """Schedules `write(data)` and returns True, or returns False if the caller should write.

        A response is not deferred if the previous one was for the same connection, because a single
        client gains nothing from batching.
        """
        previous = self._last_connection
        self._last_connection = connection
        waiting = self._waiting
        if previous == connection or not previous:
            return False
        if not waiting:
            asyncio.get_running_loop().call_soon(self._flush)
        waiting.append((write, data))
        if len(waiting) == OUTBOX_RESPONSES:
            self._flush()
        return True

    def _flush(self) -> None:
        waiting = self._waiting
        self._waiting = []
        for write, data in waiting:
            write(data)
