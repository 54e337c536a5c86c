"""Finds the handler of a request: a member's route by Go's rules, an added one by aiohttp's.

aiohttp's own search would not find what etcd finds. It keeps %2F, accepts paths that Go redirects,
and takes time that is quadratic in the segments of a key.
"""

from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from aiohttp import web
from aiohttp.typedefs import Handler

from vard_http._api.aiohttp_app.conversion import decode
from vard_http._api.aiohttp_app.exchange import EXCHANGE
from vard_http._api.common.request import Response
from vard_http._api.common.route_table import ANY_METHOD, Route
from vard_http._api.http import routing
from vard_http._api.http.handler import Destination
from vard_http._api.http.routing import Match
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.v2.keys import KeysRequest

MAX_ADDED_PATH_BYTES: Final = 8190
"""A longer path is not looked up among the added routes. aiohttp's server has the same limit."""


class Handlers(NamedTuple):
    """Has the application's handler for each kind of `Destination`."""

    keys: Handler
    route: Handler
    rejection: Handler

    async def serve(self, request: web.Request) -> web.StreamResponse:
        """Calls the handler for `request[EXCHANGE]`, and turns its exception into a 500."""
        exchange = request[EXCHANGE]
        handler = self.rejection
        if type(exchange.match) is KeysRequest:
            handler = self.keys
        elif type(exchange.match) is Match:
            handler = self.route
        try:
            return await handler(request)
        except BaseException as error:
            if exchange.has_begun:
                # The client must not take the body for a complete one, and a middleware that has
                # cancelled the handler must not write its own response, such as a 504, into it.
                exchange.abort()
            if not isinstance(error, Exception):
                raise
            return exchange.response(routing.unexpected_error(exchange.service))


class Entry(Protocol):
    """Does a server's part between the middlewares and the handlers of the member's routes."""

    def destination_of(self, request: web.Request, prefix: bytes) -> Destination:
        """Applies the member's rules to a request, before any middleware has seen it."""

    async def expect(self, request: web.Request) -> None:
        """Responds to the header Expect."""

    async def enter(
        self, handler: Handler, prefix: bytes, request: web.Request
    ) -> web.StreamResponse:
        """Calls `handler` with a `request[EXCHANGE]` that agrees with `request`."""


class _MatchInfo(web.UrlMappingMatchInfo):
    """Leads from the innermost middleware to a member's route through the server's `Entry`."""

    __slots__ = ("handler",)
    handler: Any


class _SharedMatchInfo(_MatchInfo):
    """Serves all requests of a route, so aiohttp's changes for a single request are ignored."""

    __slots__ = ()

    def add_app(self, app: web.Application) -> None:
        """Does nothing, because no middleware needs the application."""

    def freeze(self) -> None:
        """Does nothing."""


class Router(web.UrlDispatcher):
    """Has the routes of a `Service`, and those that a program adds.

    An added route is subject to the rules for pages and host names. If both kinds cover a request,
    the one with the longer fixed path serves it, and in a tie the added one.
    """

    def __init__(self, service: Service, handlers: Handlers, entry: Entry) -> None:
        super().__init__()
        self._service = service
        self._handlers = handlers
        self._entry = entry
        self._enter: Handler | None = None
        self._shared: dict[object, _SharedMatchInfo] = {}
        self._own_resources: set[web.AbstractResource] | None = None
        self._own_routes: dict[tuple[str, bool, str], web.AbstractRoute] = {}
        """A key has a route's path, whether the pattern is for the paths below, and a method."""
        for route in service.routes:
            self._add_own(route)
        self._own_resources = set(self.resources())
        self._rejections = web.UrlDispatcher().add_route(
            ANY_METHOD, "/{path:.*}", handlers.rejection, expect_handler=entry.expect
        )

    def _add_own(self, route: Route) -> None:
        handler = self._handlers.keys if route.handler is serve_keys else self._handlers.route
        # The flag `s` lets the dot match a line feed, which a key may contain.
        below = [f"{route.base}/{{tail:(?s:.*)}}"] if route.is_subtree else []
        for pattern in (route.base, *below):
            for method in route.methods.split(","):
                added = self.add_route(method, pattern, handler, expect_handler=self._entry.expect)
                self._own_routes[route.path, pattern in below, method] = added

    def index_resource(self, resource: web.AbstractResource) -> None:
        if self._is_added(resource):
            super().index_resource(resource)

    def unindex_resource(self, resource: web.AbstractResource) -> None:
        if self._is_added(resource):
            super().unindex_resource(resource)

    def _is_added(self, resource: web.AbstractResource) -> bool:
        """Returns whether aiohttp's search is to find `resource`."""
        return self._own_resources is not None and resource not in self._own_resources

    @property
    def has_added_routes(self) -> bool:
        return len(self.resources()) > len(self._own_resources or ())

    @property
    def prefix(self) -> bytes:
        """Returns what `add_subapp` has put before the path of every route."""
        (path, _, _), first = next(iter(self._own_routes.items()))
        assert first.resource is not None
        return first.resource.canonical.removesuffix(path.removesuffix("/*")).encode()

    def share_match_infos(self) -> None:
        """Makes `resolve` cheap for an application without middlewares and added routes.

        Each request must bring its `Exchange`, and nobody may read its `match_info`.
        """
        firsts = {route.handler: route for route in reversed(self._own_routes.values())}
        for kind, route in (
            (KeysRequest, firsts.get(self._handlers.keys)),
            (Match, firsts.get(self._handlers.route)),
            (Response, self._rejections),
        ):
            if route is not None:
                self._shared[kind] = info = _SharedMatchInfo({}, route)
                info.handler = route.handler

    async def resolve(self, request: web.Request) -> web.UrlMappingMatchInfo:
        if self._shared:
            return self._shared[type(request[EXCHANGE].match)]
        prefix = self.prefix
        match = self._entry.destination_of(request, prefix)
        if self.has_added_routes and _may_be_added(request, match):
            added = await super().resolve(request)
            if self._prefers(added, match, prefix):
                return added
        if self._enter is None:  # aiohttp caches the chain of middlewares by this object.
            self._enter = partial(self._entry.enter, self._handlers.serve, prefix)
        info = self._own_match_info(request.method, match)
        info.handler = self._enter
        return info

    def _route_of(self, match: KeysRequest | Match) -> Route:
        route = match.route if isinstance(match, Match) else self._service.keys_route
        assert route is not None
        return route

    def _own_match_info(self, method: str, match: Destination) -> _MatchInfo:
        if isinstance(match, Response):
            return _MatchInfo({}, self._rejections)
        route = self._route_of(match)
        is_below = len(match.path) > len(route.base)
        parts = {"tail": decode(match.path[len(route.base) + 1 :])} if is_below else {}
        key = (route.path, is_below, method if route.method_names else ANY_METHOD)
        return _MatchInfo(parts, self._own_routes[key])

    def _prefers(self, added: web.UrlMappingMatchInfo, match: Destination, prefix: bytes) -> bool:
        """Returns whether the result of aiohttp's search is more specific than `match`."""
        resource = added.route.resource
        if resource is None:  # aiohttp has found a 404 or a 405.
            is_unknown_path = isinstance(match, Response) and match.status == 404
            return is_unknown_path and isinstance(added.http_exception, web.HTTPMethodNotAllowed)
        if isinstance(match, Response):
            return True
        fixed_path = resource.canonical.partition("{")[0].rstrip("/")
        return len(fixed_path) >= len(prefix) + len(self._route_of(match).base.rstrip("/"))


def _may_be_added(request: web.Request, match: Destination) -> bool:
    """Returns False if a rule or a limit refuses the request, whatever its route."""
    is_refused = isinstance(match, Response) and match.status not in (200, 301, 404, 405)
    return not is_refused and len(request.rel_url.raw_path) <= MAX_ADDED_PATH_BYTES
