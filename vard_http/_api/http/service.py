"""`Service`, the state that a member's HTTP endpoints share."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Final

from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.common.route_table import Route, RouteTable
from vard_http._api.http.sites import SitePolicy
from vard_http._api.v2.authorizer import KeysAuthorizer, TokenResolver
from vard_http._api.v2.backend import Backend
from vard_http._api.v2.execution import ClientLimits
from vard_http._api.v2.keys import PREFIX as KEYS_PREFIX
from vard_http._api.v2.service import V2Service
from vard_http._listener import DateClock, MemoryBudget
from vard_http._listener.fairness.scheduler import FairScheduler
from vard_http._listener.fairness.shares import ScanLock
from vard_http._listener.handler import TIMED_OUT
from vard_http._replica import ServerReplica
from vard_http._statemachine.mvcc.bulk_writes import BulkWrite, Fit

if TYPE_CHECKING:
    from prometheus_client import Metric

NO_LIMITS: Final = ClientLimits()


class Service:
    """Gives every endpoint the backend, the v2 API, the HTTP settings and the routes."""

    v3_fit: Callable[[bytes, BulkWrite], Awaitable[Fit]]
    """Asks v3's quota about writes below a prefix. A member sets it along with its routes."""

    def __init__(
        self,
        backend: Backend,
        replica: ServerReplica | None,
        *,
        sites: SitePolicy,
        v2: bool,
        client_cert_auth: bool,
        monitoring_sites: SitePolicy | None = None,
        limits: ClientLimits = NO_LIMITS,
        memory: MemoryBudget | None = None,
        accounting: Accounting | None = None,
        caller_of_token: TokenResolver = lambda *_: ("", 0),
        make_authorizer: Callable[..., KeysAuthorizer] = KeysAuthorizer,
        make_v2_api: Callable[..., V2Service] = V2Service,
    ) -> None:
        """Sets up what the endpoints on `backend` share.

        `replica` is this member, which metrics, statistics, backups and the web UI need.

        A gateway has no replica and none of those endpoints.
        """
        self.backend = backend
        self.limits = limits
        self.accounting = accounting or Accounting()
        self.memory = memory or MemoryBudget()
        self.fairness = FairScheduler()
        protection = None if replica is None else replica.protection
        authorizer = make_authorizer(backend.accounts, protection, caller_of_token)
        self.v2_api = make_v2_api(
            backend, limits, self.accounting, self.memory, authorizer, protection
        )
        """It exists even if `v2` is false, because its users also guard other endpoints."""
        self._replica = replica
        self.health_counts: Counter[bool] = Counter()
        """Counts the healthy (True) and unhealthy (False) responses of /health."""
        self.metric_sources: list[Callable[[], Iterable[Metric]]] = []
        """Lists further sources for /metrics, such as the v3 API."""
        self.search_lock = ScanLock(self.memory.shares)
        self.history_lock = ScanLock(self.memory.shares)
        """Only one search of the v2 keys and one query of the key history run at a time."""
        self.last_history_time: tuple[object, int | None] = (None, None)
        """The last query for pages of the history at a time, and the revision that it stood for."""
        self.sites = sites
        self.monitoring_sites = monitoring_sites or SitePolicy()
        self.clock = DateClock()
        self.v2 = v2
        self.client_cert_auth = client_cert_auth
        self.routes = RouteTable()
        """Holds the routes that clients can reach."""
        self.internal_routes = RouteTable()
        """Holds v2's routes too while v2 is disabled. The member's own health check reads them."""
        self.keys_route: Route | None = None
        self.stopped = False

    @property
    def replica(self) -> ServerReplica:
        """Returns this member. It must not be used on a gateway."""
        assert self._replica is not None
        return self._replica

    def mount(self, *routes: Route) -> None:
        """Adds routes. All must precede the first request, because the servers cache them."""
        self.internal_routes.add(routes)
        self.routes.add(route for route in routes if self.v2 or not route.v2)
        self.keys_route = self.routes.closest(KEYS_PREFIX)

    def close(self) -> None:
        """Ends the threads that check passwords, and marks the service as stopped."""
        self.stopped = True
        self.v2_api.authorizer.passwords.close()

    def timeout_response(self, route: Route | None) -> Response:
        """Returns the response to a request whose wait for its turn has made it overdue."""
        if route is self.keys_route:
            return self.v2_api.timeout_response()
        return route.timeout_response() if route and route.timeout_response else TIMED_OUT


def on_v2[T](
    handler: Callable[[V2Service, Request], Awaitable[T]],
) -> Callable[[Service, Request], Awaitable[T]]:
    """Adapts a handler or guard of the v2 API to a route, which passes the whole `Service`."""
    return lambda service, request: handler(service.v2_api, request)


async def serve_keys(service: Service, request: Request) -> Response:
    """Reads or writes a key for a request that the web UI relays.

    The servers recognize the route of /v2/keys by this handler. They have one of their own for it,
    which is faster and also serves watches.
    """
    response = await service.v2_api.handle_keys_async(request)
    if isinstance(response, Response):
        return response
    return message_response(400, "Use /ui/events to watch")
