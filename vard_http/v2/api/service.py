"""What all endpoints of a member share."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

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

FastPathHandler = Callable[[Head, bytes, ResponseWriter, Callable[[], None]], bool]
"""Gets a request before its handler, which it may still call for; whether it has seen to it."""


class Service(KeysService):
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
        user_of_token: Callable[[AuthStore, str], str] = lambda _access, _token: "",
    ) -> None:
        """`replica` is this member itself, for its metrics, statistics, backups and page.

        A gateway has no replica, and none of those endpoints. `user_of_token` returns the user
        of a v3 token, or raises StatusError.
        """
        super().__init__(backend, limits)
        self._replica = replica
        self.user_of_token = user_of_token
        self.store = backend.store
        self.health_counts: Counter[bool] = Counter()
        """How often /health was answered with yes and with no."""
        self.metric_sources: list[Callable[[], Iterable[Metric]]] = []
        """Further sources for /metrics, such as the v3 API."""
        self.administration = AuthAdministration(
            backend, backend.accounts, self.authorizer.passwords
        )
        self.cors = Cors(cors)
        self.clock = DateClock()
        self.hosts = frozenset(host.encode() for host in host_whitelist)
        self.v2 = v2
        self.client_cert_auth = client_cert_auth
        self.fast_paths: dict[bytes, FastPathHandler] = {}
        """By the target of requests."""
        self._mounts: dict[bytes, tuple[Handler, int, bool]] = {}

    @property
    def replica(self) -> ServerReplica:
        """This member itself."""
        assert self._replica is not None
        return self._replica

    @property
    def v3_access(self) -> AuthStore | None:
        """The users and roles of this member's v3 store; a gateway has none of its own."""
        return None if self._replica is None else self._replica.v3.store.auth

    def mount(
        self, top: bytes, handler: Handler, max_body: int = MAX_FORM_BYTES, *, direct: bool = False
    ) -> None:
        """Have `handler` answer whatever is asked of `top` and below it, OPTIONS too.

        It takes bodies of `max_body` bytes; `direct` is as in `EndpointRoute`. The first `top`
        that fits
        counts. To be done before the first request: routes are remembered.
        """
        self._mounts[top] = handler, max_body, direct

    def find_mount(self, path: bytes) -> tuple[Handler, int, bool] | None:
        """What was mounted for `path`, if it is no endpoint of etcd's."""
        for top, mounted in self._mounts.items():
            if path.startswith(top) and path[len(top) :][:1] in (b"", b"/"):
                return mounted
        return None

    def is_misdirected(self, host: bytes) -> bool:
        """Whether plain requests with this Host are refused."""
        return b"*" not in self.hosts and without_port(host) not in self.hosts
