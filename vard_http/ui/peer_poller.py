"""What members know, for the page: /ui/status of this one or another, /ui/figures, /ui/check.

The others are asked over HTTP at the client URLs that they advertise, as any client would; nobody
else is, whoever asks for it. However many browsers ask, there is one look at a time, and at most
one a second. Nothing is counted for it: a status is what /metrics and Raft keep anyway.
"""

import asyncio
import functools
import time
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Sequence
from email.utils import formatdate
from typing import Final

import msgspec

from vard_http import __version__
from vard_http.client import AsyncClient, ClientError, Response
from vard_http.config.identity import format_id
from vard_http.health.poll import CLUSTER_ID_HEADER, Observer, Prober
from vard_http.health.rules import findings_to_json, run_checks
from vard_http.httpapi.routes import find_endpoint
from vard_http.net.tls import TlsContexts
from vard_http.raft import NOBODY
from vard_http.replica import REQUEST_BUCKETS_SECONDS
from vard_http.ui.access import uncached_json
from vard_http.v2.api.request import Request, message_response
from vard_http.v2.api.request import Response as Answer
from vard_http.v2.api.service import Service

PEER_TIMEOUT_SECONDS: Final = 2.0
CACHE_SECONDS: Final = 0.9

_STATUS: Final = "/ui/status"

SAMPLE_INTERVAL_SECONDS: Final = 10
MAX_SAMPLES: Final = 3600 // SAMPLE_INTERVAL_SECONDS

_MILLISECOND: Final = 1_000_000
"""In nanoseconds."""


class MetricsSampler:
    """Samples of the counters that /ui/status tells, as JSON of some 300 bytes each.

    All members take them when their clocks show whole tens of seconds, so that they can be added.
    """

    def __init__(self) -> None:
        self._samples: deque[msgspec.Raw] = deque(maxlen=MAX_SAMPLES)

    def start(self, service: Service) -> None:
        """Take a sample now, and from then on by the clock."""
        self._samples.append(msgspec.Raw(msgspec.json.encode(sample(service))))
        now = time.time()
        due = (round(now / SAMPLE_INTERVAL_SECONDS) + 1) * SAMPLE_INTERVAL_SECONDS
        asyncio.get_running_loop().call_later(due - now, self.start, service)

    async def answer(self, _: Service, __: Request) -> Answer:
        """Those there are, the oldest first."""
        return uncached_json(list(self._samples))


def sample(service: Service) -> dict[str, object]:
    """Times are milliseconds since 1970; `seconds` and `fsync` are the counts of histograms."""
    node = service.replica
    counts = (one.counts for one in service.durations.values())
    return {
        "now": node.clock.time_ns() // _MILLISECOND,
        "started": node.started // _MILLISECOND,
        "commit": node.raft.state.commit_index,
        "received": {method.decode(): n for method, n in service.received.items()},
        "seconds": [sum(some) for some in zip(*counts, strict=True)],
        "fsync": node.metrics.wal_fsync.counts,
    }


def status(service: Service) -> dict[str, object]:
    """Times are milliseconds, since 1970 where they are no durations; durations of histograms
    are seconds. `heard` is how long ago the leader spoke, `contact` how long ago a follower did;
    both may be an interval of heartbeats. `timeout` is that of elections, the least."""
    node = service.replica
    state, store, metrics, now = node.raft.state, node.store, node.metrics, node.raft_time_ms()
    counts = {method.decode(): one.counts for method, one in service.durations.items()}
    return {
        **sample(service),
        "id": format_id(node.me),
        "version": __version__,
        "role": state.role.value,
        "term": state.current_term,
        "leader": _name(state.leader_id),
        "timeout": int(node.settings.election_timeout * 1000),
        "heard": None if state.is_leader else now - state.leader_contact,
        "applied": node.applied,
        "progress": {
            format_id(id): {"match": one.match_index, "contact": now - one.last_contact}
            for id, one in state.progress.items()
        },
        "members": [
            {
                "id": format_id(id),
                "name": member.name,
                "peerURLs": member.peer_urls,
                "clientURLs": member.client_urls,
                "learner": id in node.raft.configuration.learners,
            }
            for id, member in node.cluster.members.items()
        ],
        "leaders": [
            (at // _MILLISECOND, term, _name(leader)) for at, term, leader in metrics.leaders
        ],
        "seconds": {"bounds": REQUEST_BUCKETS_SECONDS, "counts": counts},
        "fsync": {"bounds": metrics.wal_fsync.bounds, "counts": metrics.wal_fsync.counts},
        "store": {
            "index": store.index,
            "bytes": store.size,
            "quota": node.quota.limit,
            "watchers": store.watchers,
        },
        "auth": service.authorizer.accounts.enabled_uncounted,
        "auth_v3": node.v3.store.auth.enabled,
        "v2": service.v2,
    }


def _name(id: int) -> str | None:
    return None if id == NOBODY else format_id(id)


class CachedResponse:
    """An answer for all who ask: one is made at a time, and serves for FRESH_SECONDS."""

    def __init__(self) -> None:
        self._making: asyncio.Task[Answer] | None = None
        self._made = 0.0

    async def get(self, make: Callable[[], Awaitable[Answer]]) -> Answer:
        """The one there is, or what `make` gives. Raises what that raised."""
        old = time.monotonic() - self._made >= CACHE_SECONDS
        if self._making is None or (self._making.done() and old):
            self._making = asyncio.create_task(self._make(make))
        return await asyncio.shield(self._making)

    async def _make(self, make: Callable[[], Awaitable[Answer]]) -> Answer:
        try:
            return await make()
        finally:
            self._made = time.monotonic()


class PeerPoller:
    """How to reach them, and what they said last.

    `security` has the certificates that are shown and trusted.
    """

    def __init__(self, security: TlsContexts | None) -> None:
        self._security = security
        self._told: defaultdict[int, CachedResponse] = defaultdict(CachedResponse)
        self._found = CachedResponse()
        self._everybody = MemberRequester()
        self._observer = Observer(Prober(self._everybody, PEER_TIMEOUT_SECONDS), ["this member"])

    def _client(self) -> AsyncClient:
        """A new client, with the certificates of now."""
        context = None if self._security is None else self._security.client_context()
        return AsyncClient(tls=context, timeout=PEER_TIMEOUT_SECONDS)

    async def status(self, service: Service, request: Request) -> Answer:
        """This member's; with /ID behind it that member's, for a page that may not ask it, having
        been loaded before it joined. 502 if it does not answer."""
        wanted = request.path[len(_STATUS) + 1 :].decode("latin-1")
        if not wanted:
            return uncached_json(status(service))
        for id, one in service.backend.cluster.members.items():
            if format_id(id) == wanted:
                return await self._told[id].get(functools.partial(self._ask, one.client_urls))
        return message_response(404, "No such member")

    async def _ask(self, urls: Sequence[str]) -> Answer:
        async with self._client() as client:
            for url in urls:
                try:
                    told = await client.request("GET", _STATUS, endpoint=url.rstrip("/"))
                except (ClientError, OSError, ValueError):  # ValueError: an URL of another kind
                    continue
                if told.status == 200:
                    return uncached_json(msgspec.Raw(told.body))
        return message_response(502, "It does not answer")

    async def check(self, service: Service, _: Request) -> Answer:
        """What `vardctl check` finds, as this member, which `by` names, sees the cluster."""
        return await self._found.get(functools.partial(self._judge, service))

    async def _judge(self, service: Service) -> Answer:
        self._everybody.service = service
        async with self._client() as self._everybody.client:
            seen = await self._observer.observe()
        return uncached_json(
            {"by": service.replica.settings.name, **findings_to_json(run_checks(seen))}
        )


class MemberRequester:
    """What an `Observer` asks: the others by `client`, and this member without a connection.

    What is no other member's URL is taken for ours.
    """

    service: Service
    client: AsyncClient

    async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response:
        """The answer to a request without a body."""
        node = self.service.replica
        others = (one.client_urls for id, one in node.cluster.members.items() if id != node.me)
        if any(url.rstrip("/") == endpoint for urls in others for url in urls):
            return await self.client.request(method, path, endpoint=endpoint)
        found = find_endpoint(path.encode(), v2=True)
        assert found is not None
        request = Request(method.encode(), path.encode(), b"", {}, b"")
        answer = await found.handler(self.service, request)
        headers = {CLUSTER_ID_HEADER: format_id(node.cluster_id), "date": formatdate(usegmt=True)}
        return Response(answer.status, headers, bytes(answer.body))
