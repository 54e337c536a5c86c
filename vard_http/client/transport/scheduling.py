"""Sends the requests of locks, elections and kept keys over a bounded number of connections.

Such a request is hedged: if its member is slow, a copy goes to the next one, and the first response
counts, whichever member it comes from. So only operations that are safe to repeat may be sent here.
"""

import asyncio
import heapq
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any, Final, NamedTuple

from vard_http.client.errors import ClusterUnavailable
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Attempt, Operation, Runner

REFRESHES_PER_TTL: Final = 3
"""A key is refreshed after a third of its TTL, which leaves two thirds for the response."""

_MIN_COPIES: Final = 3
"""Behind a load balancer, one endpoint stands for several members."""

_MAX_REQUESTS: Final = 64
"""So many requests other than refreshes are in flight at most."""

_USUAL_REFRESHES: Final = 8
_EXTRA_REFRESHES: Final = 120
"""These are in flight only while the usual ones cannot keep up, as when responses are slow."""

_BATCH_SHARE_OF_TTL: Final = 1 / 100
"""A refresh waits this long for others to join its request."""

_QUEUE_SHARE_OF_TTL: Final = 1 / 20
"""A refresh waits this long for a usual connection, before it takes an extra one."""


class Timing(NamedTuple):
    """Says after how many seconds a copy of a request is sent, and when all are given up."""

    delay: float
    limit: float


def with_timeout(seconds: float, attempt: Attempt) -> Attempt:
    """Returns an attempt that has this long to connect and to get its response."""
    return replace(attempt, timeout=seconds, connect_timeout=seconds)


class _Slots:
    """A semaphore that admits the waiter with the lowest priority number first."""

    def __init__(self, number: int) -> None:
        self._free = number
        self._waiting: list[tuple[float, int, asyncio.Future[None]]] = []
        self._arrivals = count()

    async def acquire(self, priority: float) -> None:
        if self._free:
            self._free -= 1
            return
        turn = asyncio.get_running_loop().create_future()
        heapq.heappush(self._waiting, (priority, next(self._arrivals), turn))
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self.release()
            raise

    def release(self) -> None:
        while self._waiting:
            _, _, turn = heapq.heappop(self._waiting)
            if not turn.cancelled():
                turn.set_result(None)
                return
        self._free += 1


@dataclass
class _Batch:
    """Holds the refreshes that share a request, and counts the callers that still wait for it."""

    items: list[Any] = field(default_factory=list)
    task: asyncio.Task[Sequence[Any]] = field(init=False)
    has_ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Callers wait for this, because shielding `task` takes a dozen objects for each of them."""
    callers: int = 0
    is_sent: bool = False

    def end(self, _: object) -> None:
        self.has_ended.set()


class Scheduler:
    """Runs the hedged requests of one client. `batch_size` refreshes fit into one request."""

    def __init__(self, endpoints: Endpoints, batch_size: int) -> None:
        self._endpoints = endpoints
        self._batch_size = batch_size
        self._loop: asyncio.AbstractEventLoop | None = None

    def timing(self, ttl: int, timeout: float) -> Timing:
        """Returns a timing that asks every member between a refresh and the end of the TTL.

        `timeout` is the client's timeout for one request.
        """
        delay = min(timeout, (ttl - ttl / REFRESHES_PER_TTL) / self._copies)
        return Timing(delay, min(timeout * self._copies, max(timeout, ttl)))

    @property
    def _copies(self) -> int:
        """Returns how many copies of a request can be in flight."""
        return max(len(self._endpoints.urls), _MIN_COPIES)

    async def request[T](
        self, run: Runner, start: Callable[[], Operation[T]], timing: Timing, priority: float
    ) -> T:
        """Returns the result of the operation that `start` makes. Raises its errors."""
        self._adopt_running_loop()
        slots = self._requests
        await slots.acquire(priority)
        try:
            return await self._hedge(run, start, timing)
        finally:
            slots.release()

    async def refresh[Item, T](
        self,
        run: Runner,
        start: Callable[[Sequence[Item]], Operation[Sequence[T]]],
        item: Item,
        timing: Timing,
        ttl: int,
    ) -> T:
        """Adds `item` to a batch for `start`, and returns its part of the result."""
        self._adopt_running_loop()
        batch = self._batches.get(ttl)
        if not batch or batch.is_sent or not batch.callers or len(batch.items) == self._batch_size:
            batch = self._batches[ttl] = _Batch()
            batch.task = asyncio.create_task(self._send(run, start, batch, timing, ttl))
            batch.task.add_done_callback(_ignore_error)
            batch.task.add_done_callback(batch.end)
        position = len(batch.items)
        batch.items.append(item)
        batch.callers += 1
        try:
            await batch.has_ended.wait()
            result: T = batch.task.result()[position]
            return result
        finally:
            batch.callers -= 1
            if not batch.callers:
                batch.task.cancel()
                if self._batches.get(ttl) is batch:
                    del self._batches[ttl]

    async def _send[Item, T](
        self,
        run: Runner,
        start: Callable[[Sequence[Item]], Operation[Sequence[T]]],
        batch: _Batch,
        timing: Timing,
        ttl: int,
    ) -> Sequence[T]:
        if len(batch.items) < self._batch_size:
            await asyncio.sleep(ttl * _BATCH_SHARE_OF_TTL)
        async with self._refresh_slot(ttl):
            batch.is_sent = True
            return await self._hedge(run, lambda: start(batch.items), timing)

    @asynccontextmanager
    async def _refresh_slot(self, ttl: int) -> AsyncIterator[None]:
        deadline = asyncio.get_running_loop().time() + ttl
        slots = self._usual_refreshes
        try:
            async with asyncio.timeout(ttl * _QUEUE_SHARE_OF_TTL):
                await slots.acquire(deadline)
        except TimeoutError:
            slots = self._extra_refreshes
            await slots.acquire(deadline)
        try:
            yield
        finally:
            slots.release()

    async def _hedge[T](self, run: Runner, start: Callable[[], Operation[T]], timing: Timing) -> T:
        """Returns the first result of any copy. Raises ClusterUnavailable if all have failed."""
        asked: list[str] = []

        def adjust(attempt: Attempt) -> Attempt:
            asked.append(attempt.endpoint)
            return with_timeout(timing.limit, attempt)

        def send_copy() -> asyncio.Task[T]:
            task = asyncio.create_task(run(start(), adjust))
            task.add_done_callback(_ignore_error)
            return task

        running = [send_copy()]
        try:
            async with asyncio.timeout(timing.limit):
                while True:
                    done, _ = await asyncio.wait(
                        running, timeout=timing.delay, return_when=asyncio.FIRST_COMPLETED
                    )
                    for task in [task for task in running if task in done]:
                        running.remove(task)
                        if not (running and isinstance(task.exception(), ClusterUnavailable)):
                            return task.result()
                    if not done and asked and len(running) < self._copies:
                        self._endpoints.avoid(asked[-1])
                        running.append(send_copy())
        except TimeoutError:
            raise ClusterUnavailable(dict.fromkeys(asked, "timed out")) from None
        finally:
            for task in running:
                task.cancel()

    def _adopt_running_loop(self) -> None:
        """Forgets the requests of another loop, which may be that of a fork's parent."""
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._loop = loop
            self._requests = _Slots(_MAX_REQUESTS)
            self._usual_refreshes = _Slots(_USUAL_REFRESHES)
            self._extra_refreshes = _Slots(_EXTRA_REFRESHES)
            self._batches: dict[int, _Batch] = {}


def _ignore_error(task: asyncio.Task[Any]) -> None:
    """Keeps asyncio from logging the error of a task whose result is no longer needed."""
    if not task.cancelled():
        task.exception()
