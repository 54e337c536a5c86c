"""Builds the aiohttp application, which serves every HTTP endpoint except v2 watches.

In production, `net/` parses each request, and `Application.dispatch` passes it to aiohttp the way
aiohttp's own server would. The result of `make_app` also works behind that server, or with
pytest-aiohttp's client.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, Self, cast

from aiohttp import StreamReader, web
from aiohttp.base_protocol import BaseProtocol
from aiohttp.http import HttpVersion11, RawRequestMessage
from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

from vard_http.httpapi.routes import KeysRoute, Route, route
from vard_http.net import Head, ResponseWriter
from vard_http.net.urls import escape_non_ascii, escape_path
from vard_http.v2.api.keys import MAX_FORM_BYTES
from vard_http.v2.api.request import Request, Response, message_response
from vard_http.v2.api.service import Service

Router = Callable[[Service, bytes, bytes, bytes | None], Route]
"""Has the signature of `routes.route`: service, method, target and Host header."""

PEER_NAMES = web.RequestKey("peer_names", tuple)


def make_app(service: Service, route: Router = route) -> web.Application:
    """Returns an application with one catch-all handler, which dispatches through `route`."""

    async def handle(request: web.Request) -> web.StreamResponse:
        method = request.method.encode()
        headers = request.headers
        host = _bytes(headers.get("Host", ""))
        destination = route(service, method, _bytes(request.raw_path), host)
        if isinstance(destination, Response):
            return AiohttpResponse(destination)
        endpoint_request = Request(
            method,
            destination.path,
            destination.query,
            {_bytes(name.lower()): _bytes(value) for name, value in headers.items()},
            await request.read(),
            request.get(PEER_NAMES, ()),
            request.remote or "",
        )
        if not isinstance(destination, KeysRoute):
            return AiohttpResponse(await destination.handler(service, endpoint_request))
        response = await service.handle_keys_async(endpoint_request)
        if isinstance(response, Response):
            return AiohttpResponse(response)
        return AiohttpResponse(message_response(501, "Watches are not supported by this server"))

    app = web.Application(client_max_size=MAX_FORM_BYTES + 1)
    app.router.add_route("*", "/{path:(?s:.*)}", handle)
    return app


class AiohttpResponse(web.Response):
    """Converts a Response for aiohttp. `Application.dispatch` takes the `original` back out."""

    def __init__(self, response: Response) -> None:
        headers = CIMultiDict((_text(name), _text(value)) for name, value in response.pairs)
        if response.sniffed_type:
            headers["Content-Type"] = _text(response.sniffed_type)
        body: bytes | bytearray | AsyncIterator[bytes] = response.body
        if response.lines is not None:
            body = response.lines
        elif response.parts is not None:
            body = _iterate_async(response.parts)
        super().__init__(status=response.status, headers=headers, body=body)
        self.original = response


async def _iterate_async(parts: Iterator[bytes]) -> AsyncIterator[bytes]:
    for part in parts:
        yield part


class _StubProtocol(BaseProtocol):
    """Stands in for the connection that aiohttp expects a request to have."""

    ssl_context = None
    sockname = None

    def __init__(self, loop: asyncio.AbstractEventLoop, peername: str) -> None:
        super().__init__(loop)
        self.peername = peername


class Application:
    """Runs an aiohttp application without aiohttp's server."""

    def __init__(self, runner: web.AppRunner) -> None:
        assert runner.server is not None
        self._make_request: Callable[..., Any] = runner.server.request_factory
        self._handle: Callable[..., Any] = runner.server.request_handler
        self._loop = asyncio.get_running_loop()
        self.close = runner.cleanup

    @classmethod
    async def start(cls, app: web.Application) -> Self:
        """Runs the application's startup hooks and returns it ready for `dispatch`."""
        runner = web.AppRunner(app)
        await runner.setup()
        return cls(runner)

    async def dispatch(
        self, head: Head, path: bytes, query: bytes, body: bytes, writer: ResponseWriter
    ) -> Response:
        """Returns the response to a complete request. `path` is decoded and cleaned."""
        # The connection has already dealt with Expect, so aiohttp must not send another 100.
        fields = {name: value for name, value in head.fields.headers.items() if name != b"expect"}
        message = RawRequestMessage(
            head.method.decode(),
            _text(escape_path(path) + (b"?" + escape_non_ascii(query) if query else b"")),
            HttpVersion11,
            CIMultiDictProxy(CIMultiDict((_text(n), _text(v)) for n, v in fields.items())),
            tuple(fields.items()),
            should_close=False,
            compression=None,
            upgrade=False,
            chunked=False,
            url=URL.build(path=_text(escape_path(path)), encoded=True),
        )
        protocol = _StubProtocol(self._loop, writer.address)
        payload = StreamReader(protocol, 2 * MAX_FORM_BYTES, loop=self._loop)
        payload.feed_data(body)
        payload.feed_eof()
        request = self._make_request(message, payload, protocol, None, None)
        request[PEER_NAMES] = writer.peer_names
        return cast(AiohttpResponse, await self._handle(request)).original


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")
