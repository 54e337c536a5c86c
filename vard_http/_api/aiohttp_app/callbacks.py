"""Lets an aiohttp handler use the fast paths, which deliver their responses to a callback."""

import asyncio

from aiohttp import web

from vard_http._api.aiohttp_app.io import respond
from vard_http._api.common.request import Request, Response
from vard_http._api.common.route_table import Shortcut
from vard_http._api.http.streaming import is_streamed
from vard_http._listener.charges import Charge


class Outcome[T]:
    """Receives one value through `set`. A value that comes at once needs no future."""

    value: T | None = None
    charge: Charge | None = None
    """Counts an abandoned request's memory for as long as the store still holds the callback."""
    _future: asyncio.Future[T] | None = None

    def set(self, value: T) -> None:
        self.value = value
        if self._future is not None and not self._future.cancelled():
            self._future.set_result(value)

    def wait(self) -> asyncio.Future[T]:
        """Returns a future for a value that has not come yet."""
        self._future = asyncio.get_running_loop().create_future()
        return self._future

    @property
    def disconnected(self) -> bool:
        """Returns whether the handler was cancelled while it waited."""
        return self._future is not None and self._future.cancelled()


async def try_shortcut(shortcut: Shortcut, request: web.Request, call: Request) -> Response | None:
    """Returns the response of a route's shortcut, or None if that leaves it to the handler."""
    outcome: Outcome[Response] = Outcome()
    cancel = shortcut(call, outcome.set)
    if cancel is None:
        return None
    try:
        return await outcome.wait()
    except asyncio.CancelledError:
        cancel()
        await asyncio.sleep(0)  # A response that was already complete arrives now.
        if outcome.value is not None and is_streamed(outcome.value):
            await respond(request, outcome.value)  # Only that releases the source of its body.
        raise
