"""Ends the requests of the aiohttp application whose client or server has gone.

A watch or a lock can wait forever. By default aiohttp does not cancel a handler whose client has
left, and waits a minute for handlers at shutdown. An application that mounts ours may keep those
defaults.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import Final

from aiohttp import web
from aiohttp.typedefs import Handler

from vard_http._api.aiohttp_app.io import respond
from vard_http._api.common.request import message_response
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

    A request for which `outlives_client` is true gets DEADLINE_SECONDS after its client has left.
    """

    def __init__(
        self, service: Service, outlives_client: Callable[[web.Request], bool] = lambda _: False
    ) -> None:
        self._service = service
        self._outlives_client = outlives_client
        self._requests: dict[asyncio.Task[object], web.Request] = {}
        self._idle = asyncio.Event()
        self._idle.set()

    @web.middleware
    async def track(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Records a request while its handler runs, or rejects it if the member has stopped."""
        if self._service.stopped:
            return await respond(request, message_response(503, "The member has stopped"))
        task = asyncio.current_task()
        assert task is not None
        # All requests of a connection share `request.task`, which needs the callback once.
        request.task.remove_done_callback(_drop_cancellation)
        request.task.add_done_callback(_drop_cancellation)
        self._requests[task] = request
        self._idle.clear()
        try:
            return await handler(request)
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
            await asyncio.wait_for(self._idle.wait(), SHUTDOWN_GRACE_SECONDS)
        except TimeoutError:
            for task in self._requests:
                task.cancel()

    async def _cancel_abandoned(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            stopped = self._service.stopped
            for task, request in self._requests.items():
                if stopped or (request.transport is None and not self._may_go_on(request)):
                    task.cancel()

    def _may_go_on(self, request: web.Request) -> bool:
        now = asyncio.get_running_loop().time()
        deadline = request.setdefault(_DEADLINE, now + DEADLINE_SECONDS)
        return self._outlives_client(request) and now < deadline
