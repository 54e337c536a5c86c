"""`Route` and `RouteTable`, which describe an HTTP API to any server.

_server/routes.py lists the routes. Both the member's listener and the aiohttp application read
them.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import KW_ONLY, dataclass
from functools import cached_property
from typing import Any, Final

from vard_http._api.common.request import Request, Response
from vard_http._listener.fairness import costs
from vard_http._listener.websocket import WebSocket

Handler = Callable[[Any, Request], Awaitable[Response]]
"""Serves a request. Its first argument is the `Service`."""

Guard = Callable[[Any, Request], Awaitable[Response | None]]
"""Authorizes a request before its handler runs. Returns the rejection, or None to allow it."""

WebSocketHandler = Callable[[Request, WebSocket], Awaitable[None]]
"""Serves a connection after its upgrade. The server closes the connection when it returns."""

Respond = Callable[[Response], None]

Shortcut = Callable[[Request, Respond], Callable[[], object] | None]
"""Does the work of a route's guard and handler without a task, or returns None to leave it to them.

It returns a function that cancels the request, and responds only after it has returned. A streamed
response must be `finite`.
"""

ANY_METHOD: Final = "*"

DEFAULT_MAX_BODY_BYTES: Final = 64 << 10
"""This is small because parsing a body in Python blocks the event loop."""


@dataclass(frozen=True)
class Route:
    """Binds a path and its methods to a handler."""

    methods: str
    """This is ANY_METHOD, or the methods as the Allow header of a 405 lists them: "GET,PUT"."""
    path: str
    """A path such as /a/* covers /a and everything below it."""
    handler: Handler
    _: KW_ONLY
    guard: Guard | None = None
    max_body: int = DEFAULT_MAX_BODY_BYTES
    """Limits the bytes of a request body, or of a WebSocket message."""
    websocket: WebSocketHandler | None = None
    """Serves a GET that requests an upgrade to a WebSocket."""
    shortcut: Shortcut | None = None
    """A server may try this first."""
    cors: bool = True
    """If this is false, --cors does not apply, and OPTIONS is routed like any other method."""
    v2: bool = False
    """True if the route is served only with --enable-v2."""
    monitoring: bool = False
    """True if --listen-metrics-urls serves the route too."""
    may_wait_forever: bool = False
    """If this is true, a half-close cancels the request, because the client may have left."""
    base_cost: float = costs.TASK_REQUEST
    timeout_response: Callable[[], Response] | None = None
    """Words the timeout of a request that has waited for its turn, as this route's API does."""
    is_duplex: bool = False
    """If so, the handler gets a POST of unknown length at once, with `Request.read_part`."""

    def cost(self, body: bytes | bytearray) -> float:
        """Estimates the work of a request without parsing its body."""
        if self.base_cost == costs.EXEMPT:
            return costs.EXEMPT
        objects = body.count(b"{") if body.startswith(b"{") else 0
        return self.base_cost + len(body) * costs.PER_BYTE + objects * costs.PER_JSON_OBJECT

    @property
    def is_subtree(self) -> bool:
        """Returns whether the route also covers the paths below `base`."""
        return self.path.endswith("/*")

    @cached_property
    def base(self) -> str:
        """Returns the path without a final /*."""
        return self.path.removesuffix("/*")

    @cached_property
    def method_names(self) -> tuple[bytes, ...]:
        """Returns the methods, or none if the route takes any method."""
        return () if self.methods == ANY_METHOD else tuple(self.methods.encode().split(b","))

    def allows(self, method: bytes) -> bool:
        return not self.method_names or method in self.method_names

    async def call(self, service: Any, request: Request) -> Response:
        """Runs the guard and, if it allows the request, the handler."""
        if self.guard is not None and (rejection := await self.guard(service, request)):
            return rejection
        return await self.handler(service, request)


class RouteTable:
    """Finds routes as aiohttp's router does: the longest path that allows the method wins."""

    def __init__(self) -> None:
        self._exact: dict[bytes, Route] = {}
        self._subtrees: dict[bytes, Route] = {}
        """Maps base paths with a final slash to their routes, the longest path first."""

    def __iter__(self) -> Iterator[Route]:
        yield from self._exact.values()
        yield from self._subtrees.values()

    def add(self, routes: Iterable[Route]) -> None:
        """Adds routes. Raises ValueError if a path already has one."""
        for route in routes:
            table = self._subtrees if route.is_subtree else self._exact
            key = route.path.removesuffix("*").encode()
            if key in table:
                raise ValueError(f"{route.path} has two routes")
            table[key] = route
        self._subtrees = dict(sorted(self._subtrees.items(), key=lambda item: -len(item[0])))

    def covering(self, path: bytes) -> Iterator[Route]:
        """Yields the routes that cover the decoded `path`, the most specific one first."""
        if path in self._exact:
            yield self._exact[path]
        # The slash makes a base end at a segment boundary: /v3/* does not cover /v3beta.
        directory = path + b"/"
        for base, route in self._subtrees.items():
            if directory.startswith(base):
                yield route

    def closest(self, path: bytes) -> Route | None:
        """Returns the most specific route of `path`, whatever its methods, or None."""
        return next(self.covering(path), None)

    def find(self, method: bytes, path: bytes) -> Route | None:
        """Returns the route that serves a request, or None."""
        for route in self.covering(path):
            if route.allows(method):
                return route
        return None
