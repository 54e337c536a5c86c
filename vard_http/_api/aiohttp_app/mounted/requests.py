"""Ends the requests of the aiohttp application whose client or server has gone.

A watch or a lock can wait forever. By default aiohttp does not cancel a handler whose client has
left, and waits a minute for handlers at shutdown. An application that mounts ours may keep those
defaults.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from aiohttp import web

from vard_http._api.http.service import Service
from vard_http._listener.departure import DEADLINE_SECONDS

CHECK_INTERVAL_SECONDS: Final = 1.0

SHUTDOWN_GRACE_SECONDS: Final = 0.5
"""At shutdown, requests have this long to finish before they are cancelled."""

_DEADLINE: Final = web.RequestKey("deadline", float)


def _drop_cancellation(task: asyncio.Task[None]) -> None:
    """Retrieves a task's CancelledError, whose frames lead back to the task through the request."""
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()


class OpenRequests:
    """Cancels a handler when its client disconnects, the member stops or the server shuts down.

    A write that has arrived whole gets DEADLINE_SECONDS after its client has left.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self._requests: dict[asyncio.Task[object], tuple[web.Request, bool]] = {}
        """Has each request, and whether it is a write."""
        self._idle = asyncio.Event()
        self._idle.set()

    @contextmanager
    def track(self, request: web.Request, *, is_write: bool) -> Iterator[None]:
        """Records a request while its handler runs."""
        task = asyncio.current_task()
        assert task is not None
        # All requests of a connection share `request.task`, which needs the callback once.
        request.task.remove_done_callback(_drop_cancellation)
        request.task.add_done_callback(_drop_cancellation)
        self._requests[task] = (request, is_write)
        self._idle.clear()
        try:
            yield
        finally:
            del self._requests[task]
            if not self._requests:
                self._idle.set()

    async def watch_clients(self, _: web.Application) -> AsyncIterator[None]:
        """Checks for abandoned requests while the application runs. It is a cleanup context."""
        task = asyncio.create_task(self._cancel_abandoned())
        yield
        task.cancel()
        await asyncio.wait((task,))

    async def end_all(self, _: web.Application) -> None:
        """Cancels the handlers that do not finish within SHUTDOWN_GRACE_SECONDS."""
        try:
            async with asyncio.timeout(SHUTDOWN_GRACE_SECONDS):
                await self._idle.wait()
        except TimeoutError:
            for task in self._requests:
                task.cancel()

    async def _cancel_abandoned(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            stopped = self._service.stopped
            for task, (request, is_write) in self._requests.items():
                has_left = request.transport is None
                if stopped or (has_left and not (is_write and _may_go_on(request))):
                    task.cancel()


def _may_go_on(write: web.Request) -> bool:
    now = asyncio.get_running_loop().time()
    deadline: float = write.setdefault(_DEADLINE, now + DEADLINE_SECONDS)
    return write.content.is_eof() and now < deadline
