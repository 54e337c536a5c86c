"""Counts what a request buffers on one of aiohttp's servers against the member's memory budget."""

from typing import Self

from aiohttp import web

from vard_http._api.aiohttp_app.bodies import FRAMING_ERRORS, UnusableBodyError, take_arrived
from vard_http._api.http.routing import BAD_REQUEST
from vard_http._listener.addresses import unmapped
from vard_http._listener.handler import BODY_TIMEOUT_SECONDS
from vard_http._listener.http1 import FIELD_OVERHEAD_BYTES
from vard_http._listener.memory import MemoryBudget


class RequestReservation:
    """Counts the bytes that one request buffers, for the duration of a `with` block."""

    def __init__(self, request: web.Request, memory: MemoryBudget) -> None:
        self._request = request
        self._memory = memory
        self._address = unmapped(request.remote or "")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._memory.release(self)

    def update(self, size: int, timeout: float | None = None) -> None:
        """Records progress. The connection is closed if there is none for `timeout` seconds."""
        self._memory.reserve(
            self, size, timeout, restart_timeout=True, progressed=True, address=self._address
        )

    def hold(self, size: int) -> None:
        """Records bytes that wait for this member, not for the client."""
        self._memory.reserve(self, size, None, server_bytes=size, address=self._address)

    def abort(self) -> None:
        """Closes the connection. The budget calls this to free memory, or after the timeout."""
        if self._request.transport is not None:
            self._request.transport.abort()


def head_size(request: web.Request) -> int:
    """Estimates the memory of a head, which aiohttp keeps as bytes and as text."""
    sizes = (len(name) + len(value) + FIELD_OVERHEAD_BYTES for name, value in request.raw_headers)
    return 2 * (len(request.raw_path) + sum(sizes))


async def read_body(
    request: web.Request, memory: MemoryBudget, limit: int, head_bytes: int
) -> bytes:
    """Returns the first `limit` bytes of the body.

    Raises UnusableBodyError, also if the client leaves or is disconnected for sending too slowly.
    """
    content = request.content
    try:
        body = bytearray((await take_arrived(request))[:limit])
        with RequestReservation(request, memory) as reservation:
            while len(body) < limit and not content.at_eof():
                if not content.is_eof():
                    reservation.update(head_bytes + len(body), BODY_TIMEOUT_SECONDS)
                body += await content.read(limit - len(body))
    except (*FRAMING_ERRORS, ConnectionError):
        raise UnusableBodyError(BAD_REQUEST) from None
    return bytes(body)
