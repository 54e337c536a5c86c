"""`MountedExchange`, which responds to one request through one of aiohttp's servers."""

import asyncio
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial

import msgspec
from aiohttp import web

from vard_http._api.aiohttp_app.body_writer import StreamedBody
from vard_http._api.aiohttp_app.conversion import stream_response_of
from vard_http._api.aiohttp_app.exchange import Exchange
from vard_http._api.aiohttp_app.internals import LazyResponse, source_of
from vard_http._api.aiohttp_app.mounted.reservations import RequestReservation
from vard_http._api.aiohttp_app.mounted.websocket import serve_websocket
from vard_http._api.common.request import Request, Response
from vard_http._api.common.route_table import Route
from vard_http._listener.charges import Charge
from vard_http._listener.departure import PolledDeparture
from vard_http._listener.fairness.queues import Ticket
from vard_http._listener.handler import LARGE_WRITE_BYTES, WRITE_SLICE_BYTES


@dataclass(slots=True)
class MountedClient:
    """Implements `Client`."""

    transport: asyncio.Transport | None
    departure: PolledDeparture
    ticket: Ticket | None = None
    disconnected: bool = False
    _charge: Charge | None = None

    def abandon(self, charge: Charge) -> None:
        """Records that the handler was cancelled. The charge lasts while the store has this."""
        self.disconnected = True
        self._charge = charge


class MountedExchange(Exchange, eq=False):
    """Implements `Exchange`."""

    client: MountedClient
    request_bytes: int = 0

    @property
    def can_upgrade(self) -> bool:
        return True

    def abort(self) -> None:
        if self.client.transport is not None:
            self.client.transport.abort()

    async def begin(
        self, request: web.Request, source: Response
    ) -> tuple[web.StreamResponse, StreamedBody]:
        if self.client.ticket is not None:
            self.client.ticket.release()
        return await super().begin(request, source)

    async def serve_websocket(
        self, request: web.Request, handshake: Response, route: Route, call: Request
    ) -> web.StreamResponse:
        self.has_begun = True
        return await serve_websocket(request, self.service.memory, route, call)

    async def send_if_long(
        self, request: web.Request, response: web.StreamResponse
    ) -> web.StreamResponse:
        """Sends a long body in slices, and returns any other response as it is.

        aiohttp would write it in one call, and keep it for as long as the connection is idle.
        """
        source = source_of(response) if type(response) is LazyResponse else None
        if source is None or len(source.body) <= LARGE_WRITE_BYTES:
            return response
        if request.method == "HEAD":
            return stream_response_of(source, self.cors)
        memory = self.service.memory
        with RequestReservation(request, memory) as reservation:
            # The body waits for the client, so it delays further ones, and shows a stalled client.
            record_progress = partial(reservation.update, memory.counted_bytes(len(source.body)))
            record_progress()
            sliced = msgspec.structs.replace(source, lines=_slices(source.body, record_progress))
            try:
                return await self.respond(request, sliced)
            except BaseException:
                self.abort()
                raise


async def _slices(body: bytes | bytearray, on_sent: Callable[[], None]) -> AsyncIterator[bytes]:
    for start in range(0, len(body), WRITE_SLICE_BYTES):
        yield bytes(body[start : start + WRITE_SLICE_BYTES])
        on_sent()
        await asyncio.sleep(0)
