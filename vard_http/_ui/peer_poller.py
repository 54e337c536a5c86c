"""Serves /ui/status and /ui/check, for which a member queries the other members.

It contacts only their advertised URLs. Results are cached, so there is one poll at a time, and
their rate does not depend on how many browsers are open.
"""

import asyncio
import contextlib
import functools
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from email.utils import formatdate
from typing import Final

import msgspec

from vard_http._api.common.accounting.model import HIDDEN
from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator
from vard_http._config.identity import format_id
from vard_http._listener.tls import TlsContexts
from vard_http._monitoring.diagnosis.findings import findings_to_json
from vard_http._monitoring.diagnosis.poll import CLUSTER_ID_HEADER, Observer, Prober
from vard_http._monitoring.diagnosis.rules import run_checks
from vard_http._monitoring.diagnosis.snapshot import Observation, PollResult, Sample
from vard_http._monitoring.reports.statistics import ApiStatistics
from vard_http._ui.access import key_of, uncached_json
from vard_http._ui.peer_relay import METRICS_PATH, PeerRelay, read_locally
from vard_http._ui.status import status
from vard_http._util import clocks
from vard_http._util.futures import shielded
from vard_http.client import AsyncClient, ClientError
from vard_http.client import Response as ClientResponse

PEER_TIMEOUT_SECONDS: Final = 2.0
CACHE_SECONDS: Final = 0.9
RELAY_CACHE_SECONDS: Final = 0.2
"""During an election, a page polls four times a second."""

_ROUTE_TIMEOUT_SECONDS: Final = 1.5
"""Leaves time to try a member's other port before the page gives up."""

_STATUS_PATH: Final = "/ui/status"


class CachedResponse[Result]:
    """Shares one computation among all callers for `seconds`."""

    def __init__(self, seconds: float = CACHE_SECONDS) -> None:
        self._seconds = seconds
        self._task: asyncio.Task[Result] | None = None
        self._finished_at = 0.0

    async def get(self, make: Callable[[], Awaitable[Result]]) -> Result:
        """Returns the cached response, or else the result of `make`.

        Its exception is cached too.
        """
        is_stale = clocks.monotonic() - self._finished_at >= self._seconds
        if self._task is None or (self._task.done() and is_stale):
            self._task = asyncio.create_task(self._make(make))
        return await shielded(self._task)

    async def _make(self, make: Callable[[], Awaitable[Result]]) -> Result:
        try:
            return await make()
        finally:
            self._finished_at = clocks.monotonic()


class PeerPoller:
    """Queries the other members and caches their responses.

    `tls` provides the certificates for members whose client URLs use https.
    """

    def __init__(
        self, service: Service, tls: TlsContexts | None, statistics: ApiStatistics, peers: PeerRelay
    ) -> None:
        self._service = service
        self._peers = peers
        self._statistics = statistics
        self._tls = tls
        self._relayed: defaultdict[tuple[int, str], CachedResponse[Response]] = defaultdict(
            lambda: CachedResponse(RELAY_CACHE_SECONDS)
        )
        self._findings = CachedResponse[tuple[Response, Response]]()
        self._requester = MemberRequester(service, self._make_client, peers)
        prober = Prober(self._requester, PEER_TIMEOUT_SECONDS)
        self._observer = Observer(prober, [_own_endpoint(service)])

    def _make_client(self) -> AsyncClient:
        """Returns a new client, so that it uses the current certificates."""
        members = self._service.replica.cluster.members.values()
        has_https = any(_is_https(url) for member in members for url in member.client_urls)
        # Without certificates of its own, a member would stall to load the system's.
        context = self._tls.client_context() if self._tls is not None and has_https else None
        return AsyncClient(tls=context, timeout=PEER_TIMEOUT_SECONDS)

    async def status(self, service: Service, request: Request) -> Response:
        """Handles GET /ui/status for this member, and GET /ui/status/ID for another one.

        The first form also names the caller's certificate. The second returns 502 if that member
        is unreachable.
        """
        if key_of(request) != b"/":
            return await self._relay(service, request, _STATUS_PATH)
        report = status(service, self._statistics)
        if request.peer_names:
            report["certificate"] = request.peer_names[0].decode(errors="replace")
        return uncached_json(report)

    async def figures(self, service: Service, request: Request) -> Response:
        """Handles GET /ui/figures-of/ID, which is /ui/figures of another member."""
        return await self._relay(service, request, "/ui/figures")

    async def _relay(self, service: Service, request: Request, path: str) -> Response:
        for id, member in service.backend.cluster.members.items():
            if key_of(request) == f"/{format_id(id)}".encode():
                fetch = functools.partial(self._fetch, id, member.client_urls, path)
                return await self._relayed[id, path].get(fetch)
        return message_response(404, "No such member")

    async def _fetch(self, id: int, urls: Sequence[str], path: str) -> Response:
        routes = [functools.partial(self._read_client_port, url, path) for url in urls]
        by_peer_port = functools.partial(_read_peer_port, self._peers, id, path)
        routes.insert(0 if any(map(_prefers_peer_port, urls)) else len(routes), by_peer_port)
        for read in routes:
            response = await read()
            if response is not None and response.status == 200:
                return uncached_json(msgspec.Raw(response.body))
        return message_response(502, "The member does not respond")

    async def _read_client_port(self, url: str, path: str) -> ClientResponse | None:
        with contextlib.suppress(ClientError, OSError, ValueError):  # or an unsupported scheme
            async with self._make_client() as client, asyncio.timeout(_ROUTE_TIMEOUT_SECONDS):
                return await client.request("GET", path, endpoint=url.rstrip("/"))
        return None

    async def check(self, service: Service, _: Request) -> Response:
        """Returns the findings of `vardctl check` on this member, as root may see them."""
        full, _public = await self._findings.get(functools.partial(self._run_checks, service))
        return full

    async def check_for_caller(self, service: Service, request: Request) -> Response:
        """Handles GET /ui/check. With auth enabled, it names prefixes and clients only to root."""
        full, public = await self._findings.get(functools.partial(self._run_checks, service))
        if full.body != public.body and await require_administrator(service.v2_api, request):
            return public
        return full

    async def _run_checks(self, service: Service) -> tuple[Response, Response]:
        """Returns the response for root, and the one for everybody else."""
        async with self._requester.connected():
            observed = await self._observer.observe()

        def respond(observation: Observation) -> Response:
            findings = findings_to_json(run_checks(observation))
            return uncached_json({"by": service.replica.settings.name, **findings})

        results = {id: _without_clients(result) for id, result in observed.after.results.items()}
        public = replace(observed, after=replace(observed.after, results=results))
        return respond(observed), respond(public)


def _own_endpoint(service: Service) -> str:
    """Returns the endpoint that stands for this member.

    The Observer also samples every advertised URL, so any other name would sample the member twice.
    """
    return next(iter(service.replica.settings.client_urls), "this member").rstrip("/")


def _without_clients(result: PollResult) -> PollResult:
    """Returns a member's sample without the prefixes of keys and the addresses of clients."""
    if not isinstance(result, Sample):
        return result
    metrics = result.metrics
    filling = (replace(each, prefix=HIDDEN, client=HIDDEN) for each in metrics.filling)
    shares = {(budget, HIDDEN): None for budget, _ in metrics.reached_shares}
    metrics = replace(metrics, filling=tuple(filling), reached_shares=tuple(shares))
    return replace(result, metrics=metrics)


class MemberRequester:
    """Sends an Observer's requests to the members.

    Any endpoint that is not another member's client URL means this member, which is called
    directly.
    """

    def __init__(
        self, service: Service, make_client: Callable[[], AsyncClient], peers: PeerRelay
    ) -> None:
        self._peers = peers
        self._service = service
        self._make_client = make_client
        self._client: AsyncClient | None = None

    @contextlib.asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """Opens a client for the requests that are made inside the block."""
        async with self._make_client() as client:
            self._client = client
            yield

    async def request(
        self, method: str, path: str, *, endpoint: str | None = None
    ) -> ClientResponse:
        """Sends a request without a body and returns the response."""
        replica = self._service.replica
        if endpoint is not None and endpoint != _own_endpoint(self._service):
            for id, member in replica.cluster.members.items():
                if id != replica.me and endpoint in (url.rstrip("/") for url in member.client_urls):
                    return await self._request_from(id, endpoint, method, path)
        response = await read_locally(self._service, path, for_member=True)
        # Clients are served between rendering the metrics and parsing them, which both take long.
        await asyncio.sleep(0)
        headers = {
            CLUSTER_ID_HEADER: format_id(replica.cluster_id),
            "date": formatdate(usegmt=True),
        }
        return ClientResponse(response.status, headers, bytes(response.body))

    async def _request_from(self, id: int, url: str, method: str, path: str) -> ClientResponse:
        needs_root = path == METRICS_PATH and self._service.replica.protection.has_auth
        by_peer_port = needs_root or _prefers_peer_port(url)
        if by_peer_port and (response := await _read_peer_port(self._peers, id, path)):
            return response
        assert self._client is not None
        return await self._client.request(method, path, endpoint=url)


def _is_https(url: str) -> bool:
    return url.startswith("https:")


def _prefers_peer_port(client_url: str) -> bool:
    """Returns whether to query a member through its peer port instead of `client_url`.

    This member's certificates may not suit the client port, which would log each failed handshake.
    """
    return _is_https(client_url)


async def _read_peer_port(peers: PeerRelay, id: int, path: str) -> ClientResponse | None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_ROUTE_TIMEOUT_SECONDS):
            if reply := await peers.query(id, path):
                response, body = reply
                return ClientResponse(response.status, response.headers, body)
    return None
