"""Serves a route's WebSocket on one of aiohttp's servers, within the member's memory budget."""

from typing import Final, Literal

from aiohttp import WSCloseCode, WSMsgType, web
from multidict import CIMultiDict

from vard_http._api.aiohttp_app.conversion import encode
from vard_http._api.aiohttp_app.mounted.reservations import RequestReservation
from vard_http._api.common.request import Request
from vard_http._api.common.route_table import Route
from vard_http._api.http.routing import subprotocol_of
from vard_http._listener.memory import MemoryBudget
from vard_http._util.logger import Logger

log = Logger("api")

CLOSE_TIMEOUT_SECONDS: Final = 1.0
"""A WebSocket client has this long to acknowledge a close frame."""


async def serve_websocket(
    request: web.Request, memory: MemoryBudget, route: Route, call: Request
) -> web.StreamResponse:
    """Accepts a valid upgrade request, runs the route's handler, and closes the WebSocket."""
    subprotocol = subprotocol_of(call.headers)
    response: web.WebSocketResponse[Literal[False]] = web.WebSocketResponse(
        timeout=CLOSE_TIMEOUT_SECONDS,
        protocols=(subprotocol.decode(),) if subprotocol else (),
        autoping=False,
        compress=False,
        max_msg_size=route.max_body,
        decode_text=False,
    )
    await response.prepare(request if subprotocol else _without_subprotocols(request))
    try:
        with RequestReservation(request, memory) as reservation:
            code = await _run(route, call, response, reservation)
        await response.close(code=code)
    finally:
        if (error := response.exception()) is not None:
            error.__traceback__ = None  # It makes a cycle with the response.
    return response


async def _run(
    route: Route,
    call: Request,
    response: web.WebSocketResponse[Literal[False]],
    reservation: RequestReservation,
) -> WSCloseCode:
    assert route.websocket is not None
    try:
        await route.websocket(call, _WebSocket(response, reservation))
    except ConnectionError:
        reservation.abort()
    except Exception:
        log.exception("a request failed")
        return WSCloseCode.INTERNAL_ERROR
    return WSCloseCode.OK


def _without_subprotocols(request: web.Request) -> web.Request:
    """Hides the offer from aiohttp, which logs one that it declines. It may hold a token."""
    # aiohttp cannot clone a header that is not UTF-8.
    headers = CIMultiDict(
        (name, encode(value).decode("utf-8", "replace")) for name, value in request.headers.items()
    )
    headers.popall("Sec-WebSocket-Protocol", None)
    return request.clone(headers=headers)


class _WebSocket:
    """Implements the listener's `WebSocket` with aiohttp, which sends only whole messages."""

    def __init__(
        self, response: web.WebSocketResponse[Literal[False]], reservation: RequestReservation
    ) -> None:
        self._response = response
        self._reservation = reservation
        self._message = bytearray()

    async def receive(self) -> bytes | None:
        while True:
            message = await self._response.receive()
            if message.type in (WSMsgType.TEXT, WSMsgType.BINARY):
                return bytes(message.data)
            if message.type is WSMsgType.PING:
                await self._response.pong(message.data)
            elif message.type is not WSMsgType.PONG:
                return None

    async def send(self, part: bytes, *, last: bool) -> None:
        if self._response.closed:
            raise ConnectionResetError("the WebSocket is closed")
        if self._message or not last:
            self._message += part
            self._reservation.hold(len(self._message))
            if not last:
                return
            part = bytes(self._message)
            self._message = bytearray()
            self._reservation.hold(0)
        await self._response.send_frame(part, WSMsgType.TEXT)
