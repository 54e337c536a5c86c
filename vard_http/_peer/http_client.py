"""Requests to the peer ports of other members."""

import asyncio
from collections.abc import Awaitable, Callable
from ssl import SSLContext
from typing import Final
from urllib.parse import SplitResult

from vard_http._dial.dialing import split_url
from vard_http._dial.http import HttpClient, Request, Timeouts
from vard_http._dial.http.connection import Connection

CONNECT_TIMEOUT_SECONDS: Final = 5.0

MAX_IDLE_CONNECTIONS: Final = 4
"""This many connections to each member are kept for later requests."""

type ConnectReverse = Callable[[str, asyncio.Protocol], Awaitable[bool]]


class PeerHttpClient(HttpClient):
    def __init__(
        self, make_context: Callable[[], SSLContext], connect_reverse: ConnectReverse | None = None
    ) -> None:
        """Creates a client for the peer ports of other members.

        `connect_reverse` is that of the peer transport, and reaches members behind NAT.
        """
        self._connect_reverse = connect_reverse
        timeouts = Timeouts(connect=CONNECT_TIMEOUT_SECONDS)
        super().__init__(make_context, timeouts, max_idle=MAX_IDLE_CONNECTIONS)

    async def post(self, url: str, body: bytes, max_bytes: int) -> tuple[int, bytes]:
        """Returns the response's status and body. The request must be safe to send twice.

        Raises OSError, also for a body of more than `max_bytes`.
        """
        parts = split_url(url)
        origin = f"{parts.scheme}://{parts.netloc}"
        response = await self.send(Request("POST", origin, parts.path, body=body, repeatable=True))
        return response.status, await response.read(max_bytes)

    async def _connect(self, origin: str, url: SplitResult) -> Connection:
        if self._connect_reverse is not None:
            connection = Connection(origin)
            if await self._connect_reverse(origin, connection):
                return connection
        return await super()._connect(origin, url)
