"""Defines `Service`, the state that a member's HTTP endpoints share."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, NamedTuple

from prometheus_client.core import Metric

from vard_http.net import Cors, DateClock, Head, ResponseWriter
from vard_http.net.responses import Response
from vard_http.net.urls import without_port
from vard_http.replica import ServerReplica
from vard_http.v2.api.administration import AuthAdministration
from vard_http.v2.api.backend import Backend
from vard_http.v2.api.execution import ClientLimits, KeysService
from vard_http.v2.api.keys import MAX_FORM_BYTES
from vard_http.v2.api.request import Request
from vard_http.v3.mvcc.auth_store import AuthStore

NO_LIMITS: Final = ClientLimits()

Handler = Callable[["Service", Request], Awaitable[Response]]
"""Serves one endpoint other than /v2/keys."""

FastPathHandler = Callable[[Head, bytes, ResponseWriter, Callable[[], None]], bool]
"""Gets a request before its regular handler, and returns whether it has taken the request. If it
has, it can still fall back to that handler by calling its last argument.
"""


class Mount(NamedTuple):
    """Describes a handler that `Service.mount` registered. See `httpapi.routes.EndpointRoute`."""

    handler: Handler
    max_body: int
    direct: bool


class Service(KeysService):
    """Gives every endpoint the backend, the HTTP settings and the mounted handlers."""

    def __init__(
        self,
        backend: Backend,
        replica: ServerReplica | None,
        *,
        cors: Iterable[str],
        host_whitelist: Iterable[str],
        v2: bool,
        client_cert_auth: bool,
        limits: ClientLimits = NO_LIMITS,
        user_of_token: Callable[[AuthStore, str], str] = lambda _auth_store, _token: "",
    ) -> None:
        """`replica` is this member, which metrics, statistics, backups and the web UI need.

        A gateway has no replica and none of those endpoints. `user_of_token` returns the user of a
        v3 token, or raises StatusError.
        """
        super().__init__(backend, limits)
        self._replica = replica
        self.user_of_token = user_of_token
        self.store = backend.store
        self.health_counts: Counter[bool] = Counter()
        """Counts the healthy (True) and unhealthy (False) responses of /health."""
        self.metric_sources: list[Callable[[], Iterable[Metric]]] = []
        """Lists further sources for /metrics, such as the v3 API."""
        self.administration = AuthAdministration(
            backend, backend.accounts, self.authorizer.passwords
        )
        self.search_lock = asyncio.Lock()
        self.history_lock = asyncio.Lock()
        """Only one search of the v2 keys and one query of the key history run at a time."""
        self.cors = Cors(cors)
        self.clock = DateClock()
        self.hosts = frozenset(host.encode() for host in host_whitelist)
        self.v2 = v2
        self.client_cert_auth = client_cert_auth
        self.fast_paths: dict[bytes, FastPathHandler] = {}
        """Maps request targets to their fast paths."""
        self._mounts: dict[bytes, Mount] = {}

    @property
    def replica(self) -> ServerReplica:
        """Returns this member. It must not be used on a gateway."""
        assert self._replica is not None
        return self._replica

    @property
    def v3_access(self) -> AuthStore | None:
        """Returns the users and roles of this member's v3 store, or None on a gateway."""
        return None if self._replica is None else self._replica.v3.store.auth

    def mount(
        self,
        prefix: bytes,
        handler: Handler,
        max_body: int = MAX_FORM_BYTES,
        *,
        direct: bool = False,
    ) -> None:
        """Registers `handler` for all requests to `prefix` and below it, including OPTIONS.

        It accepts bodies of `max_body` bytes. For `direct`, see `EndpointRoute`. The first matching
        prefix wins. All mounts must precede the first request, because routes are cached.
        """
        self._mounts[prefix] = Mount(handler, max_body, direct)

    def find_mount(self, path: bytes) -> Mount | None:
        """Returns the mount that covers `path`, or None."""
        for prefix, mount in self._mounts.items():
            # The prefix must end at a segment boundary: /v3 does not cover /v3beta.
            if path.startswith(prefix) and path[len(prefix) :][:1] in (b"", b"/"):
                return mount
        return None

    def is_misdirected(self, host: bytes) -> bool:
        """Returns whether --host-whitelist rejects plain HTTP requests with this Host header."""
        return b"*" not in self.hosts and without_port(host) not in self.hosts
