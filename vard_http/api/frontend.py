"""The ports on which a member serves clients and their monitoring."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, Self

from vard_http.api.app import Application, Router, make_app
from vard_http.api.request import Answer, Request, bare, not_found
from vard_http.api.routes import Other, Route, route
from vard_http.api.service import Service
from vard_http.api.site import MemberSite
from vard_http.wire import Bound, Crowd, Http1Connection, Listener, serve
from vard_http.wire.crowd import Successor
from vard_http.wire.tls import Security

_MONITORED: Final = (b"/metrics", b"/health")


class Frontend:
    """What serves some ports; made by `start`."""

    def __init__(self, servers: list[Listener], crowd: Crowd, application: Application) -> None:
        self._servers = servers
        self._crowd = crowd
        self._application = application

    @classmethod
    async def start(
        cls,
        service: Service,
        listening: Iterable[Bound],
        security: Security,
        crowd: Crowd,
        route: Router = route,
        http2: Callable[[Crowd], Successor] | None = None,
    ) -> Self:
        """Serve the clients that connect, or already have, to `listening`.

        `http2` makes what takes over the connections that speak it, which count as part of `crowd`.
        """
        application = await Application.start(make_app(service, route))
        site = MemberSite(service, application, route)
        site.http2 = http2
        servers = await serve(listening, partial(Http1Connection, site, crowd), security)
        return cls(servers, crowd, application)

    async def close(self) -> None:
        """Close the listeners and all connections at once, open watches too (contract 1.5)."""
        for server in self._servers:
            server.close()
        self._crowd.close()
        await self._application.close()


def monitoring_route(service: Service, method: bytes, target: bytes, host: bytes | None) -> Route:
    """The ports of --listen-metrics-urls: /metrics and /health, and nothing else.

    As on the client port, but without CORS, for which OPTIONS is, and whatever the host is.
    """
    to = route(service, b"POST" if method == b"OPTIONS" else method, target, None)
    if isinstance(to, Answer) and to.status in (301, 400, 405):
        return bare(to)
    if not isinstance(to, Other) or to.path not in _MONITORED:
        return bare(not_found())
    handler = to.handler

    async def answer(service: Service, request: Request) -> Answer:
        return bare(await handler(service, request))

    return Other(answer, to.path, to.query, to.max_body)
