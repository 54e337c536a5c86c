"""`Service`, the state that a member's HTTP endpoints share."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from vard_http.net import Cors, DateClock, MemoryBudget
from vard_http.net.urls import without_port
from vard_http.replica import ServerReplica
from vard_http.statemachine.mvcc.auth.auth_store import AuthStore
from vard_http.v2.backend import Backend
from vard_http.v2.execution import ClientLimits
from vard_http.v2.keys import PREFIX as KEYS_PREFIX
from vard_http.v2.service import TokenResolver, V2Service
from vard_http.web.accounting.recorder import Accounting
from vard_http.web.route_table import Route, RouteTable

if TYPE_CHECKING:
    from prometheus_client import Metric

NO_LIMITS: Final = ClientLimits()


class Service(V2Service):
    """Gives every endpoint the backend, the HTTP settings and the routes."""

    def __init__(
        self,
        backend: Backend,
        replica: ServerReplica | None,
        *,
        cors: Iterable[str],
        host_whitelist: Iterable[str],
        v2: bool,
        client_cert_auth: bool,
        requires_client_cert: bool = False,
        limits: ClientLimits = NO_LIMITS,
        memory: MemoryBudget | None = None,
        accounting: Accounting | None = None,
        caller_of_token: TokenResolver = lambda *_: ("", 0),
    ) -> None:
        """`replica` is this member, which metrics, statistics, backups and the web UI need.

        A gateway has no replica and none of those endpoints.
        """
        super().__init__(
            backend, limits, accounting or Accounting(), memory or MemoryBudget(), caller_of_token
        )
        self._replica = replica
        self.health_counts: Counter[bool] = Counter()
        """Counts the healthy (True) and unhealthy (False) responses of /health."""
        self.metric_sources: list[Callable[[], Iterable[Metric]]] = []
        """Lists further sources for /metrics, such as the v3 API."""
        self.search_lock = asyncio.Lock()
        self.history_lock = asyncio.Lock()
        """Only one search of the v2 keys and one query of the key history run at a time."""
        self.cors = Cors(cors)
        self.clock = DateClock()
        self.hosts = frozenset(host.encode() for host in host_whitelist)
        self.v2 = v2
        self.client_cert_auth = client_cert_auth
        self.requires_client_cert = requires_client_cert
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

    @property
    def v3_access(self) -> AuthStore | None:
        """Returns the users and roles of this member's v3 store, or None on a gateway."""
        return None if self._replica is None else self._replica.mvcc.auth

    def mount(self, *routes: Route) -> None:
        """Adds routes. All must precede the first request, because the servers cache them."""
        self.internal_routes.add(routes)
        self.routes.add(route for route in routes if self.v2 or not route.v2)
        self.keys_route = self.routes.closest(KEYS_PREFIX)

    def close(self) -> None:
        """Ends the threads that check passwords, and marks the service as stopped."""
        self.stopped = True
        self.authorizer.passwords.close()

    def is_misdirected(self, host: bytes) -> bool:
        """Returns whether --host-whitelist rejects plain HTTP requests with this Host header."""
        return b"*" not in self.hosts and without_port(host) not in self.hosts
