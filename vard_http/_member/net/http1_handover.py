"""Shares a port between the built-in HTTP/2 server and another server for HTTP/1."""

from collections.abc import Callable

from vard_http._member.net.connection import Http1Connection
from vard_http._member.net.handler import RequestHandler
from vard_http._member.net.http2 import PREFACE
from vard_http._member.net.limits import ConnectionLimiter, UpgradedProtocol


class Http1Handover(Http1Connection):
    """Hands a connection to `make_http1` at its first byte that differs from HTTP/2's preface.

    Until then it is an ordinary connection: the limiter counts it, a partial preface times out,
    and a complete one starts HTTP/2. So `handler` gets only the requests of HTTP/2.
    """

    def __init__(
        self,
        handler: RequestHandler,
        limiter: ConnectionLimiter,
        make_http1: Callable[[], UpgradedProtocol],
    ) -> None:
        super().__init__(handler, limiter)
        self._make_http1 = make_http1

    def data_received(self, data: bytes) -> None:
        rest_of_preface = PREFACE[len(self._buffer) :]
        if rest_of_preface.startswith(data[: len(rest_of_preface)]):
            super().data_received(data)
        else:
            self._buffer += data
            self._upgrade(self._make_http1())
