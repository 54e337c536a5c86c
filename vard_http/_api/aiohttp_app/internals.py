"""Holds all that depends on parts of aiohttp which are not public.

Building aiohttp's request and response in full would take 40% off a member's rate of PUTs, although
usually nobody looks at them. So the two lazy classes run aiohttp's own constructor at the first
look, and are ordinary objects of aiohttp's from then on. tests/unit/_api/http/test_internals.py
fails if aiohttp changes what this file relies on.
"""

import warnings
from collections.abc import Callable, Coroutine
from typing import Any, ClassVar, Final, NoReturn

from aiohttp import web
from multidict import CIMultiDictProxy

from vard_http._api.aiohttp_app.conversion import request_headers_of, response_arguments

type RequestHandler = Callable[[web.Request], Coroutine[Any, Any, web.StreamResponse]]
"""Routes a request, and calls its middlewares and its handler."""

_get_attribute: Final = object.__getattribute__
_set_attribute: Final = object.__setattr__


class LazyRequest(web.Request):
    """Is created without a constructor, and has only its `exchange`, under a subclass's `key`.

    For each request, aiohttp sets its `match_info` and looks for Expect among its headers, and the
    handler takes the exchange. Any other use lacks an attribute that the constructor sets.
    """

    ATTRS = web.Request.ATTRS | {"exchange"}
    exchange: Any
    key: ClassVar[object]

    @property
    def headers(self) -> CIMultiDictProxy[str]:
        return request_headers_of(self.exchange.head.fields.block)

    def __getitem__(self, key: Any) -> Any:
        return self.exchange if key is self.key else super().__getitem__(key)

    def __getattr__(self, name: str) -> Any:
        exchange = vars(self).pop("exchange")
        _set_attribute(self, "__class__", web.Request)
        exchange.construct(self)
        return getattr(self, name)


class LazyResponse(web.Response):
    """Is created without a constructor, and has only `origin`: a response and its exchange.

    Many attributes have a default in aiohttp's class, so every access is intercepted.
    """

    def __getattribute__(self, name: str) -> Any:
        if name == "status":  # A middleware that logs needs no more.
            return source_of(self).status
        _construct(self)
        return getattr(self, name)

    def __setattr__(self, name: str, value: Any) -> None:
        _construct(self)
        setattr(self, name, value)


def source_of(response: web.StreamResponse) -> Any:
    """Returns the API's response that `response` was made from as a `LazyResponse`, or None."""
    try:
        return _get_attribute(response, "origin")[0]
    except AttributeError:
        return None


def _construct(response: LazyResponse) -> None:
    source, exchange = _get_attribute(response, "origin")
    _set_attribute(response, "__class__", web.Response)
    web.Response.__init__(response, body=source.body, **response_arguments(source, exchange.cors))
    if source.close:
        response.force_close()


class ProtocolStandIn:
    """Has what aiohttp's request and its stream reader use of the protocol of aiohttp's server."""

    connected = True
    max_field_size = 8190
    max_headers = 128

    def __init__(self, transport: Any, on_resume: Callable[[], None]) -> None:
        self._transport = transport
        self._on_resume = on_resume
        self.ssl_context = transport.get_extra_info("sslcontext")
        self.peername = transport.get_extra_info("peername")
        self.sockname = transport.get_extra_info("sockname")

    @property
    def transport(self) -> Any:
        return None if self._transport.is_closing() else self._transport

    def pause_reading(self) -> None:
        """Does nothing. The listener has read the body, or adds a part after each `on_resume`."""

    def resume_reading(self, *, resume_parser: bool = True) -> None:
        self._on_resume()


class WithoutSendfile:
    """Makes `web.FileResponse` write its file to a transport that is not asyncio's."""

    @property
    def _sendfile_compatible(self) -> NoReturn:
        raise NotImplementedError  # This is what aiohttp expects of `loop.sendfile`.


def application_with(router: web.UrlDispatcher, **options: Any) -> web.Application:
    """Returns an application with a router of its own, which aiohttp 3 has deprecated."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        return web.Application(router=router, **options)


def request_handler_of(runner: web.AppRunner) -> RequestHandler:
    """Returns the function that aiohttp's own server would call for each request."""
    assert runner.server is not None
    handler: Any = runner.server.request_handler
    request_handler: RequestHandler = handler
    return request_handler
