"""One queue for all reads that take several slices, so that together they stall nothing."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, TypeVar

import structlog

from vard_http.v3.mvcc.readers import Pause

log = structlog.get_logger("v3")

MAX_RUN_SECONDS: Final = 0.005
"""After so long no further slice begins before the event loop has done its other work."""

Step = Callable[[], object]
T = TypeVar("T")


class SliceScheduler:
    """Runs slices in the order in which they were scheduled."""

    def __init__(
        self, when_free: Callable[[Callable[[None], None]], None], clock: Callable[[], float]
    ) -> None:
        """`when_free` calls back once the storage may be read; `clock` gives seconds."""
        self._when_free = when_free
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._ready: deque[Step] = deque()
        self._blocked: list[Step] = []
        """Those that have found the storage busy."""
        self._scheduled = False

    def schedule(self, step: Step, pause: Pause = Pause.SLICE) -> None:
        """Run `step` once what has caused the pause is over."""
        if pause is Pause.BUSY:
            self._blocked.append(step)
            if len(self._blocked) == 1:
                self._when_free(self._unblock)
        else:
            self._ready.append(step)
            self._run_soon()

    async def next_part(self, parts: Iterator[T | Pause]) -> T | None:
        """Advance `parts` in slices until it yields something else than a pause; None at its end.

        Raises what `parts` raises.
        """
        found: asyncio.Future[T | None] = self._loop.create_future()
        self.schedule(partial(self._advance, parts, found))
        return await found

    def _advance(self, parts: Iterator[T | Pause], found: "asyncio.Future[T | None]") -> None:
        if found.cancelled():
            return
        try:
            part = next(parts, None)
        except Exception as error:
            found.set_exception(error)
            return
        if isinstance(part, Pause):
            self.schedule(partial(self._advance, parts, found), part)
        else:
            found.set_result(part)

    def _run_soon(self) -> None:
        if self._ready and not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._run_scheduled)

    def _run_scheduled(self) -> None:
        self._scheduled = False
        self._run()

    def _unblock(self, _: None) -> None:
        """Run at once: the next write may begin as soon as this returns."""
        blocked, self._blocked = self._blocked, []
        self._ready.extendleft(reversed(blocked))
        self._run()

    def _run(self) -> None:
        deadline = self._clock() + MAX_RUN_SECONDS
        while self._ready:
            try:
                self._ready.popleft()()
            except Exception:
                log.exception("a read failed")
            if self._clock() >= deadline:
                break
        self._run_soon()
