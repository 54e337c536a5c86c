"""The aiohttp application: every endpoint, but without watches.

The door (`net/`) reads and checks each request; `Application` then hands it to aiohttp as a whole,
in the way of aiohttp's own server. That one, or pytest-aiohttp's client, may stand in front of
`make_app` as well.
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

PEER_NAMES = web.RequestKey("peer_names", tuple)


def make_app(service: Service, route: Router = route) -> web.Application:
    """An application that answers for one node what `route` finds."""

    async def handle(request: web.Request) -> web.StreamResponse:
        method, headers = request.method.encode(), request.headers
        to = route(service, method, _bytes(request.raw_path), _bytes(headers.get("Host", "")))
        if isinstance(to, Response):
            return AiohttpResponse(to)
        asked = Request(
            method,
            to.path,
            to.query,
            {_bytes(name.lower()): _bytes(value) for name, value in headers.items()},
            await request.read(),
            request.get(PEER_NAMES, ()),
            request.remote or "",
        )
        if not isinstance(to, KeysRoute):
            return AiohttpResponse(await to.handler(service, asked))
        answer = await service.handle_keys_async(asked)
        return AiohttpResponse(
            answer if isinstance(answer, Response) else message_response(501, "No watches here")
        )

    app = web.Application(client_max_size=MAX_FORM_BYTES + 1)
    app.router.add_route("*", "/{path:(?s:.*)}", handle)
    return app


class AiohttpResponse(web.Response):
    """An answer as aiohttp sends it; the door takes `answer`, and writes it as Go would."""

    def __init__(self, answer: Response) -> None:
        headers = CIMultiDict((_text(name), _text(value)) for name, value in answer.pairs)
        if answer.sniffed_type:
            headers["Content-Type"] = _text(answer.sniffed_type)
        body = answer.body if answer.parts is None else _iterate_async(answer.parts)
        body = body if answer.lines is None else answer.lines
        super().__init__(status=answer.status, headers=headers, body=body)
        self.original = answer


async def _iterate_async(parts: Iterator[bytes]) -> AsyncIterator[bytes]:
    for part in parts:
        yield part


class _StubProtocol(BaseProtocol):
    """What aiohttp wants to know of a request's connection."""

    ssl_context = None
    sockname = None
    peername: str


class Application:
    """A running application without a server of aiohttp's."""

    def __init__(self, runner: web.AppRunner) -> None:
        assert runner.server is not None
        self._make_request: Callable[..., Any] = runner.server.request_factory
        self._handle: Callable[..., Any] = runner.server.request_handler
        self._loop = asyncio.get_running_loop()
        self.close = runner.cleanup

    @classmethod
    async def start(cls, app: web.Application) -> Self:
        runner = web.AppRunner(app)
        await runner.setup()
        return cls(runner)

    async def dispatch(
        self, head: Head, path: bytes, query: bytes, body: bytes, reply: ResponseWriter
    ) -> Response:
        """What the application answers to a whole request; `path` is decoded and clean."""
        fields = {name: value for name, value in head.fields.headers.items() if name != b"expect"}
        received = RawRequestMessage(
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
        line = _StubProtocol(self._loop)
        line.peername = reply.address
        payload = StreamReader(line, 2 * MAX_FORM_BYTES, loop=self._loop)
        payload.feed_data(body)
        payload.feed_eof()
        request = self._make_request(received, payload, line, None, None)
        request[PEER_NAMES] = reply.peer_names
        return cast(AiohttpResponse, await self._handle(request)).original


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")
