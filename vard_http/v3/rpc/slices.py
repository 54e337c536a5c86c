"""This module schedules long reads in short slices, so that they do not block the event loop.

A long read is a generator that yields a `Pause` after each slice of work. All such reads share one
queue and one time budget, so together they delay other requests no more than a single one does.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, TypeVar

from vard_http.logger import Logger
from vard_http.v3.mvcc.readers import Pause

log = Logger("v3")

MAX_RUN_SECONDS: Final = 0.005
"""After running slices for this long, the scheduler yields to the event loop."""

Step = Callable[[], object]
T = TypeVar("T")


class SliceScheduler:
    """Runs slices in the order in which they were scheduled."""

    def __init__(
        self, when_free: Callable[[Callable[[None], None]], None], clock: Callable[[], float]
    ) -> None:
        """`when_free` calls back once the storage may be read. `clock` returns seconds."""
        self._when_free = when_free
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._ready: deque[Step] = deque()
        self._blocked: list[Step] = []
        """These steps found the storage busy."""
        self._scheduled = False

    def schedule(self, step: Step, pause: Pause = Pause.SLICE) -> None:
        """Runs `step` after the queued steps or, for Pause.BUSY, once the storage is free."""
        if pause is Pause.BUSY:
            self._blocked.append(step)
            if len(self._blocked) == 1:  # One callback unblocks all of them.
                self._when_free(self._unblock)
        else:
            self._ready.append(step)
            self._run_soon()

    async def next_part(self, parts: Iterator[T | Pause]) -> T | None:
        """Returns the next item of `parts` that is not a Pause, or None at its end.

        It advances `parts` in slices, and raises what `parts` raises.
        """
        result: asyncio.Future[T | None] = self._loop.create_future()
        self.schedule(partial(self._advance, parts, result))
        return await result

    def _advance(self, parts: Iterator[T | Pause], result: "asyncio.Future[T | None]") -> None:
        if result.cancelled():
            return
        try:
            part = next(parts, None)
        except Exception as error:
            result.set_exception(error)
            return
        if isinstance(part, Pause):
            self.schedule(partial(self._advance, parts, result), part)
        else:
            result.set_result(part)

    def _run_soon(self) -> None:
        if self._ready and not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._run_scheduled)

    def _run_scheduled(self) -> None:
        self._scheduled = False
        self._run()

    def _unblock(self, _: None) -> None:
        """Runs the blocked steps now, because the next write may begin as soon as this returns."""
        blocked = self._blocked
        self._blocked = []
        self._ready.extendleft(reversed(blocked))
        self._run()

    def _run(self) -> None:
        deadline = self._clock() + MAX_RUN_SECONDS
        while self._ready:
            step = self._ready.popleft()
            try:
                step()
            except Exception:
                log.exception("a read failed")
            if self._clock() >= deadline:
                break
        self._run_soon()
