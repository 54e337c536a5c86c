"""Polls all members concurrently for their metrics, health, member lists and clocks."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Final, Protocol

from vard_http._monitoring.diagnosis.clock import ClockOffset
from vard_http._monitoring.diagnosis.metrics import (
    Exposition,
    RaftStatus,
    build_member_metrics,
)
from vard_http._monitoring.diagnosis.snapshot import (
    NOT_SERVING,
    ClusterSnapshot,
    MemberList,
    Observation,
    PollFailure,
    PollResult,
    Sample,
)
from vard_http._util import clocks
from vard_http.client import ClientError, ClusterUnavailable, Health, Member, Response, cluster
from vard_http.client.v3 import maintenance

CLUSTER_ID_HEADER = "x-etcd-cluster-id"

MAX_SAMPLE_BYTES = 512 << 10
"""Limits a member's responses in one poll. Parsing this much blocks the event loop for 60 ms."""

CLOCK_PROBES: Final = 20
CLOCK_PROBE_INTERVAL_SECONDS: Final = 0.105
"""The probes take two seconds and hit 20 different phases of a second, which bounds a clock offset
to about 50 ms."""


class HttpRequester(Protocol):
    """Sends a raw request to one endpoint. AsyncClient implements this."""

    async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response: ...


@dataclass(frozen=True, slots=True)
class Prober:
    """Sends GET requests to individual members, and waits at most `timeout` seconds for each.

    Every response also narrows the clock offset for its URL in `offsets`.
    """

    client: HttpRequester
    timeout: float
    offsets: dict[str, ClockOffset] = field(default_factory=dict)

    async def get(self, address: str, path: str) -> Response | PollFailure:
        """Returns the response to a GET, or the reason why there is none."""
        sent = clocks.time()
        try:
            async with asyncio.timeout(self.timeout):
                response = await self.client.request("GET", path, endpoint=address)
        except TimeoutError:
            return PollFailure(f"no response within {self.timeout:g} s")
        except ClusterUnavailable as error:
            return PollFailure(error.errors.get(address) or str(error))
        except (ClientError, OSError, ValueError) as error:  # ValueError: an unsupported scheme
            return PollFailure(str(error))
        try:
            date = parsedate_to_datetime(response.headers.get("date", "")).timestamp()
        except ValueError:
            return response
        offset = self.offsets.get(address, ClockOffset())
        self.offsets[address] = offset.narrowed(sent, clocks.time(), date)
        return response

    async def samples(self, addresses: Iterable[str]) -> dict[str, PollResult]:
        """Samples all addresses concurrently, each only once."""
        unique = list(dict.fromkeys(addresses))
        results = await asyncio.gather(*(self.sample(address) for address in unique))
        return dict(zip(unique, results, strict=True))

    async def sample(self, address: str) -> PollResult:
        """Fetches the Raft status, the metrics and the member list from one address."""
        responses = []
        for path in ("/debug/vars", "/metrics", "/v2/members"):
            response = await self.get(address, path)
            if isinstance(response, PollFailure):
                return response
            responses.append(response)
        status, metrics, members = responses
        if members.status == HTTPStatus.NOT_FOUND:  # the v2 API is disabled
            other = await self.get(address, "/vard/members")
            members = members if isinstance(other, PollFailure) else other
        if len(status.body) + len(metrics.body) > MAX_SAMPLE_BYTES:
            return PollFailure("response too large")
        # The member list may be missing, as on etcd without the v2 API.
        for path, response in (("/debug/vars", status), ("/metrics", metrics)):
            if response.status != HTTPStatus.OK:
                return PollFailure(f"{path} returned status {response.status}")
        try:
            exposition = Exposition(metrics.body.decode(errors="replace"))
            raft = RaftStatus.parse(status.body)
        except ValueError as error:
            return PollFailure(f"invalid response: {error}")
        if raft is None:
            return PollFailure("still starting")
        member_metrics = build_member_metrics(exposition, raft)
        member_list = _parse_member_list(members)
        if members.status == HTTPStatus.NOT_FOUND:
            member_list = await self._v3_member_list(address)
        return Sample(clocks.time(), address, member_metrics, member_list)

    async def _v3_member_list(self, address: str) -> MemberList | None:
        """Returns the members of an etcd without the v2 API, if it lists them without a token."""
        call = maintenance.members()
        try:
            async with asyncio.timeout(self.timeout):
                response = await self.client.request("POST", call.request.target, endpoint=address)
            cluster_id = int(response.json()["header"]["cluster_id"])
            return _sorted_member_list(f"{cluster_id:x}", call.read(response))
        except ClientError, OSError, KeyError, TypeError, ValueError:
            return None


def _parse_member_list(response: Response) -> MemberList | None:
    try:
        listed = cluster.members().read(response)
    except ClientError:
        return None
    return _sorted_member_list(response.headers.get(CLUSTER_ID_HEADER, ""), listed)


def _sorted_member_list(cluster_id: str, listed: Iterable[Member]) -> MemberList:
    members = [
        replace(member, client_urls=tuple(url.rstrip("/") for url in member.client_urls))
        for member in listed
    ]
    # The server sorts by ID. Sort by name instead, with unnamed members last.
    members.sort(key=lambda member: (not member.name, member.name, member.id))
    return MemberList(cluster_id, tuple(members))


class Observer:
    """Polls the cluster behind `endpoints` repeatedly, and remembers its members between polls.

    It queries both `endpoints` and the client URLs that the members advertise. Another cluster may
    respond at the latter, so only the endpoints decide which cluster is polled.
    """

    def __init__(self, prober: Prober, endpoints: Sequence[str]) -> None:
        self._prober = prober
        self._endpoints = endpoints
        self._member_list = MemberList("", ())
        self._results_by_url: Mapping[str, PollResult] = {}
        self._previous: ClusterSnapshot | None = None

    async def poll(self) -> ClusterSnapshot:
        """Samples all members. The member list comes from the one with the highest commit index."""
        started = clocks.monotonic()
        known_urls = _client_urls(self._member_list.members)
        by_url = await self._prober.samples([*self._endpoints, *known_urls])
        if with_list := self._with_own_member_list(_successful(by_url)):
            newest = max(with_list, key=lambda sample: sample.metrics.commit)
            self._member_list = newest.member_list or self._member_list
            new_urls = [url for url in _client_urls(self._member_list.members) if url not in by_url]
            by_url |= await self._prober.samples(new_urls)
        self._results_by_url = by_url
        members = self._member_list.members
        # Samples are matched by ID, because a member may respond at a URL it does not advertise.
        by_id = {sample.metrics.id: sample for sample in _successful(by_url)}
        results = {
            member.id: by_id.get(member.id) or _explain_absence(member, by_url)
            for member in members
        }
        endpoint_errors = {}
        if not members:
            reasons = await asyncio.gather(*map(self._explain_endpoint, by_url))
            endpoint_errors = dict(zip(by_url, reasons, strict=True))
        cluster_id = self._member_list.cluster_id
        return ClusterSnapshot(started, cluster_id, members, results, endpoint_errors)

    def _with_own_member_list(self, samples: Sequence[Sample]) -> list[Sample]:
        """Returns the samples with a member list of the cluster that the endpoints belong to."""
        ids = {each.address: each.member_list.cluster_id for each in samples if each.member_list}
        own = {ids[url] for url in self._endpoints if url in ids} or {self._member_list.cluster_id}
        return [sample for sample in samples if ids.get(sample.address) in own]

    async def _explain_endpoint(self, url: str) -> str:
        """Returns why an endpoint has given no member list.

        A member that has had no quorum since its start answers nothing but probes.
        """
        probe = await self._prober.get(url, "/readyz")
        if isinstance(probe, Response) and probe.status == HTTPStatus.SERVICE_UNAVAILABLE:
            return f"{NOT_SERVING}: it has no quorum, or is still starting"
        result = self._results_by_url.get(url)
        return result.reason if isinstance(result, PollFailure) else "no member list"

    async def observe(self) -> Observation:
        """Polls the members and their /health, and pairs the result with the previous call's."""
        after = await self.poll()
        before = self._previous or after
        self._previous = after
        samples = after.samples()
        health = await asyncio.gather(
            *(_fetch_health(self._prober, sample.address) for sample in samples.values())
        )
        offsets = self._prober.offsets
        return Observation(
            endpoints=self._endpoints,
            before=before,
            after=after,
            health=dict(zip(samples, health, strict=True)),
            member_lists={
                id: sample.member_list for id, sample in samples.items() if sample.member_list
            },
            offsets={
                id: offsets[sample.address]
                for id, sample in samples.items()
                if sample.address in offsets
            },
            urls=self._results_by_url,
        )


def _successful(results: Mapping[str, PollResult]) -> list[Sample]:
    return [result for result in results.values() if isinstance(result, Sample)]


def _client_urls(members: Iterable[Member]) -> list[str]:
    return sorted({url for member in members for url in member.client_urls})


def _explain_absence(member: Member, results_by_url: Mapping[str, PollResult]) -> PollFailure:
    """Returns why none of a member's client URLs gave a sample of that member."""
    for url in member.client_urls:
        result = results_by_url.get(url)
        if isinstance(result, PollFailure):
            return result
        if result is not None:
            return PollFailure(f"another member responds at {url}")
    return PollFailure("has not started yet")


async def observe_cluster(prober: Prober, endpoints: Sequence[str]) -> Observation:
    """Observes the cluster twice and measures the clocks in between. Takes about two seconds.

    Use an `Observer` to observe a cluster repeatedly.
    """
    observer = Observer(prober, endpoints)
    first = await observer.observe()
    samples = first.after.samples().values()
    if not samples:
        return first
    started = clocks.monotonic()
    for probe in range(1, CLOCK_PROBES + 1):
        await asyncio.gather(*(prober.get(sample.address, "/version") for sample in samples))
        await asyncio.sleep(started + probe * CLOCK_PROBE_INTERVAL_SECONDS - clocks.monotonic())
    return await observer.observe()


async def _fetch_health(prober: Prober, url: str) -> Health:
    response = await prober.get(url, "/health")
    if isinstance(response, PollFailure):
        return Health(False, response.reason)
    try:
        health = cluster.health().read(response)
    except ClientError:
        return Health(False, f"/health returned status {response.status}")
    return Health(health.healthy, health.reason or "/health gives no reason")
