"""Lets an aiohttp handler await the fast paths, which deliver their responses to a callback."""

import asyncio
from collections.abc import Callable

from vard_http._api.aiohttp_app.exchange import Exchange
from vard_http._api.common.request import Response
from vard_http._api.http.streaming import discard_body


class Outcome[T]:
    """Receives one value through `set`. A value that comes at once needs no future."""

    value: T | None = None
    _future: asyncio.Future[T] | None = None
    _client: object = None

    def set(self, value: T) -> None:
        self.value = value
        future = self._future
        if future is not None and not future.cancelled():
            future.set_result(value)

    async def wait(self, exchange: Exchange, cancel: Callable[[], object] | None = None) -> T:
        """Returns a value that has not come yet. `cancel` is called if the handler is cancelled."""
        exchange.body = b""  # The request's value is in its log entry now.
        self._future = asyncio.Future()
        try:
            return await self._future
        except asyncio.CancelledError:
            # The client has the charge for an abandoned request, which lasts while `set` is queued.
            self._client = exchange.client
            if cancel is not None:
                cancel()
                await asyncio.sleep(0)  # A response that was already complete arrives now.
            if isinstance(self.value, Response):
                await discard_body(exchange.service, self.value)
            raise
