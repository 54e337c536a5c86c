"""Runs the aiohttp application for the requests that the member's listener has read.

The listener takes the place of aiohttp's server, which speaks no HTTP/2, rejects requests that
etcd accepts, and takes three times as long. So a request is parsed once, and needs no task unless
its handler starts one.
"""

from collections.abc import Callable, Coroutine
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, Final

from aiohttp import EMPTY_PAYLOAD, HttpVersion11, web
from aiohttp.http import RawRequestMessage
from multidict import CIMultiDict, CIMultiDictProxy
from yarl import URL

from vard_http._api.http.handler import Body, ClientHandler
from vard_http._api.http.routing import Match
from vard_http._api.v2.keys import PREFIX, KeysRequest
from vard_http._listener import Head, ResponseWriter

Application = Callable[[web.Request], Coroutine[Any, Any, web.StreamResponse]]
"""Routes a request, and calls its handler."""

ON_LISTENER: Final = web.StreamResponse()
"""A handler returns this after it has begun its work, which responds through the listener."""

_KEYS_BASE: Final = PREFIX.decode()

_CACHED_REQUESTS: Final = 1024

_NO_HEADERS: Final = CIMultiDictProxy(CIMultiDict[str]())

_NO_SERVER: Final[Any] = SimpleNamespace(ssl_context=None, peername=None, sockname=None)
"""Stands for the protocol, writer, task and loop of aiohttp's server."""


class ListenerRequest(web.Request):
    """Represents a request that the listener has read, checked and admitted.

    aiohttp gets the method, and the part of the path that chooses the handler. The rest, such as a
    key, stays as Go's rules have parsed it. The router's time is quadratic in a path's segments.
    """

    ATTRS = web.Request.ATTRS | {"listener", "exchange"}

    listener: ClientHandler
    exchange: tuple[Any, ...]
    """Holds the arguments of `serve` while that runs."""


class ApplicationHandler(ClientHandler):
    """Passes each request that has a route to the application."""

    def __init__(self, application: Application, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._application = application
        self._request_for = lru_cache(maxsize=_CACHED_REQUESTS)(self._make_request)
        """A request can be used again, because no handler waits with it."""

    def serve(
        self, head: Head, match: KeysRequest | Match, body: Body, writer: ResponseWriter
    ) -> None:
        base = match.route.base if isinstance(match, Match) else _KEYS_BASE
        request = self._request_for(head.method, base)
        request.exchange = (head, match, body, writer)
        try:
            # This runs the coroutine without a task, which would cost an iteration of the loop.
            for _ in self._application(request).__await__():
                raise AssertionError("the application must not wait on the member's listener")
        finally:
            request.exchange = ()

    def _make_request(self, method: bytes, path: str) -> ListenerRequest:
        """Returns a request as aiohttp's parser would."""
        url = URL.build(path=path, encoded=True)
        line = (method.decode(), path, HttpVersion11)
        message = RawRequestMessage(*line, _NO_HEADERS, (), False, None, False, False, url)
        none = _NO_SERVER
        request = ListenerRequest(message, EMPTY_PAYLOAD, none, none, none, none)
        request.listener = self
        return request


async def start(app: web.Application) -> Application:
    """Returns the function that aiohttp's own server would call for each request."""
    runner = web.AppRunner(app)
    await runner.setup()
    assert runner.server is not None
    handler: Any = runner.server.request_handler
    application: Application = handler
    return application
