"""Serves /ui/status and /ui/check, for which a member queries the other members.

It contacts only their advertised client URLs, over HTTP like any client. Results are cached, so
there is one poll at a time and about one per second, however many browsers are open.
"""

import asyncio
import contextlib
import functools
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from email.utils import formatdate
from typing import Final

import msgspec

from vard_http.client import AsyncClient, ClientError
from vard_http.client import Response as ClientResponse
from vard_http.config.identity import format_id
from vard_http.httpapi.service import Service
from vard_http.monitoring.diagnosis.poll import CLUSTER_ID_HEADER, Observer, Prober
from vard_http.monitoring.diagnosis.rules import findings_to_json, run_checks
from vard_http.monitoring.reports.statistics import ApiStatistics
from vard_http.net.tls import TlsContexts
from vard_http.ui.access import uncached_json
from vard_http.ui.status import status
from vard_http.web.request import Request, Response, message_response

PEER_TIMEOUT_SECONDS: Final = 2.0
CACHE_SECONDS: Final = 0.9

_STATUS_PATH: Final = "/ui/status"


class CachedResponse:
    """Shares one computation among all callers for CACHE_SECONDS."""

    def __init__(self) -> None:
        self._task: asyncio.Task[Response] | None = None
        self._finished_at = 0.0

    async def get(self, make: Callable[[], Awaitable[Response]]) -> Response:
        """Returns the cached response, or else the result of `make`.

        Its exception is cached too.
        """
        is_stale = time.monotonic() - self._finished_at >= CACHE_SECONDS
        if self._task is None or (self._task.done() and is_stale):
            self._task = asyncio.create_task(self._make(make))
        return await asyncio.shield(self._task)

    async def _make(self, make: Callable[[], Awaitable[Response]]) -> Response:
        try:
            return await make()
        finally:
            self._finished_at = time.monotonic()


class PeerPoller:
    """Queries the other members and caches their responses.

    `tls` provides the certificates for members whose client URLs use https.
    """

    def __init__(
        self, service: Service, tls: TlsContexts | None, statistics: ApiStatistics
    ) -> None:
        self._statistics = statistics
        self._tls = tls
        self._statuses: defaultdict[int, CachedResponse] = defaultdict(CachedResponse)
        self._findings = CachedResponse()
        self._requester = MemberRequester(service, self._make_client)
        self._observer = Observer(Prober(self._requester, PEER_TIMEOUT_SECONDS), ["this member"])

    def _make_client(self) -> AsyncClient:
        """Returns a new client, so that it uses the current certificates."""
        context = None if self._tls is None else self._tls.client_context()
        return AsyncClient(tls=context, timeout=PEER_TIMEOUT_SECONDS)

    async def status(self, service: Service, request: Request) -> Response:
        """Handles GET /ui/status for this member, and GET /ui/status/ID for another one.

        A page needs the second form for a member that joined after it was loaded, because its
        content security policy forbids a direct request. Returns 502 if that member is unreachable.
        """
        requested_id = request.path[len(_STATUS_PATH) + 1 :].decode("latin-1")
        if not requested_id:
            return uncached_json(status(service, self._statistics))
        for id, member in service.backend.cluster.members.items():
            if format_id(id) == requested_id:
                fetch = functools.partial(self._fetch_status, member.client_urls)
                return await self._statuses[id].get(fetch)
        return message_response(404, "No such member")

    async def _fetch_status(self, urls: Sequence[str]) -> Response:
        async with self._make_client() as client:
            for url in urls:
                try:
                    response = await client.request("GET", _STATUS_PATH, endpoint=url.rstrip("/"))
                except (ClientError, OSError, ValueError):  # ValueError: an unsupported scheme
                    continue
                if response.status == 200:
                    return uncached_json(msgspec.Raw(response.body))
        return message_response(502, "The member does not respond")

    async def check(self, service: Service, _: Request) -> Response:
        """Handles GET /ui/check. Returns the findings of `vardctl check` on this member."""
        return await self._findings.get(functools.partial(self._run_checks, service))

    async def _run_checks(self, service: Service) -> Response:
        async with self._requester.connected():
            observed = await self._observer.observe()
        findings = findings_to_json(run_checks(observed))
        return uncached_json({"by": service.replica.settings.name, **findings})


class MemberRequester:
    """Sends an Observer's requests to the members.

    Any endpoint that is not another member's client URL means this member, which is called
    directly.
    """

    def __init__(self, service: Service, make_client: Callable[[], AsyncClient]) -> None:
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
        members = replica.cluster.members
        other_urls = (member.client_urls for id, member in members.items() if id != replica.me)
        if any(url.rstrip("/") == endpoint for urls in other_urls for url in urls):
            assert self._client is not None
            return await self._client.request(method, path, endpoint=endpoint)
        local = self._service.internal_routes.find(method.encode(), path.encode())
        assert local is not None
        request = Request(method.encode(), path.encode(), b"", {}, b"")
        response = await local.call(self._service, request)
        headers = {
            CLUSTER_ID_HEADER: format_id(replica.cluster_id),
            "date": formatdate(usegmt=True),
        }
        return ClientResponse(response.status, headers, bytes(response.body))
