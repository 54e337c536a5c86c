"""Batches the writes of small responses."""

import asyncio
from collections.abc import Callable
from typing import Final

OUTBOX_RESPONSES: Final = 16


class Outbox:
    """Small answers to several connections, which leave together.

    A write between any two answers wakes a client each time and leaves the processor's caches cold.
    They wait until there are OUTBOX of them, or until the event loop has seen to all that has come.
    """

    def __init__(self) -> None:
        self._waiting: list[tuple[Callable[[bytes], None], bytes]] = []
        self._last = 0

    def defer(self, connection: int, write: Callable[[bytes], None], answer: bytes) -> bool:
        """Have `write` called soon; but not if the last answer was for this connection, too."""
        last, self._last, waiting = self._last, connection, self._waiting
        if last == connection or not last:
            return False
        if not waiting:
            asyncio.get_running_loop().call_soon(self._flush)
        waiting.append((write, answer))
        if len(waiting) == OUTBOX_RESPONSES:
            self._flush()
        return True

    def _flush(self) -> None:
        waiting, self._waiting = self._waiting, []
        for write, answer in waiting:
            write(answer)
