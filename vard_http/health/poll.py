"""Asking all members at once, each for a limited time, for all that `check` judges."""

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from email.utils import parsedate_to_datetime
from typing import Final, Protocol

from vard_http.client import ClientError, ClusterUnavailable, Health, Member, Response, cluster
from vard_http.health.metrics import Exposition, RaftStatus, build_member_metrics
from vard_http.health.snapshot import (
    ClockOffset,
    ClusterSnapshot,
    MemberList,
    Observation,
    PollFailure,
    PollResult,
    Sample,
)

CLUSTER_ID_HEADER = "x-etcd-cluster-id"
MAX_SAMPLE_BYTES = 512 << 10
"""Of what a member says of itself; reading that takes 60 ms, and others may wait meanwhile."""

CLOCK_PROBES: Final = 20
CLOCK_PROBE_INTERVAL_SECONDS: Final = 0.105
"""Clocks are asked so often and so far apart: within two seconds at 20 places of a second, which
tells an offset to some 50 ms."""


class HttpRequester(Protocol):
    """What an AsyncClient has for requests without a method of their own."""

    async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response: ...


@dataclass(frozen=True, slots=True)
class Prober:
    """What one member can be asked; no question waits longer than `patience` seconds.

    `offsets` is what its answers tell of the clock at an URL.
    """

    client: HttpRequester
    timeout: float
    offsets: dict[str, ClockOffset] = field(default_factory=dict)

    async def get(self, address: str, path: str) -> Response | PollFailure:
        """The answer to a GET, or why there is none."""
        sent = time.time()
        try:
            async with asyncio.timeout(self.timeout):
                answer = await self.client.request("GET", path, endpoint=address)
        except TimeoutError:
            return PollFailure(f"no answer within {self.timeout:g} s")
        except ClusterUnavailable as error:
            return PollFailure(error.errors.get(address) or str(error))
        except (ClientError, OSError, ValueError) as error:  # ValueError: an URL of another kind
            return PollFailure(str(error))
        try:
            date = parsedate_to_datetime(answer.headers.get("date", "")).timestamp()
        except ValueError:
            return answer
        known = self.offsets.get(address, ClockOffset())
        self.offsets[address] = known.narrowed(sent, time.time(), date)
        return answer

    async def samples(self, addresses: Iterable[str]) -> dict[str, PollResult]:
        """What the members say that answer at `addresses`."""
        asked = list(dict.fromkeys(addresses))
        answers = await asyncio.gather(*(self.sample(address) for address in asked))
        return dict(zip(asked, answers, strict=True))

    async def sample(self, address: str) -> PollResult:
        """The figures of the member that answers at `address`, and whom it lists."""
        answers = []
        for path in ("/debug/vars", "/metrics", "/v2/members"):
            answer = await self.get(address, path)
            if isinstance(answer, PollFailure):
                return answer
            answers.append(answer)
        status, metrics, members = answers
        if sum(len(answer.body) for answer in answers) > MAX_SAMPLE_BYTES:
            return PollFailure("it tells too much")
        for path, answer in (("/debug/vars", status), ("/metrics", metrics)):
            if answer.status != 200:
                return PollFailure(f"{path} is answered with status {answer.status}")
        try:
            exposition = Exposition(metrics.body.decode(errors="replace"))
            raft = RaftStatus.parse(status.body)
        except ValueError as error:
            return PollFailure(f"not understood: {error}")
        if raft is None:
            return PollFailure("it has only just started")
        return Sample(
            time.time(), address, build_member_metrics(exposition, raft), _listing(members)
        )


def _listing(answer: Response) -> MemberList | None:
    try:
        listed = cluster.members().read(answer)
    except ClientError:
        return None
    members = (
        replace(one, client_urls=tuple(u.rstrip("/") for u in one.client_urls)) for one in listed
    )
    # The server's order is that of ids; those without a name come last here.
    by_name = sorted(members, key=lambda one: (not one.name, one.name, one.id))
    return MemberList(answer.headers.get(CLUSTER_ID_HEADER, ""), tuple(by_name))


class Observer:
    """Follows the members of the cluster that `endpoints` belong to.

    They are asked at the URLs they advertise, and at `endpoints`.
    """

    def __init__(self, prober: Prober, endpoints: Sequence[str]) -> None:
        self._found: Mapping[str, PollResult] = {}
        """What came of the last look, by URL."""
        self._questions = prober
        self._endpoints = endpoints
        self._known = MemberList("", ())
        self._before: ClusterSnapshot | None = None

    async def poll(self) -> ClusterSnapshot:
        """Ask all members; their list is taken from the one with the highest commit index."""
        at = time.monotonic()
        known = _urls(self._known.members)
        found = await self._questions.samples([*self._endpoints, *known])
        told = [one for one in found.values() if isinstance(one, Sample) and one.member_list]
        if told:
            self._known = max(told, key=lambda one: one.metrics.commit).member_list or self._known
            more = [url for url in _urls(self._known.members) if url not in found]
            found |= await self._questions.samples(more)
        self._found = found
        members = self._known.members
        samples = {one.metrics.id: one for one in found.values() if isinstance(one, Sample)}
        answers = {
            one.id: samples.get(one.id) or _silence(one.client_urls, found) for one in members
        }
        nobody_at = {
            url: answer.reason if isinstance(answer, PollFailure) else "it does not list members"
            for url, answer in found.items()
            if not members
        }
        return ClusterSnapshot(at, self._known.cluster_id, members, answers, nobody_at)

    async def observe(self) -> Observation:
        """Everything there is to judge, as it is now and as it was at the look before."""
        after = await self.poll()
        before, self._before = self._before or after, after
        questions, there = self._questions, after.samples()
        health = await asyncio.gather(*(_health(questions, one.address) for one in there.values()))
        clocks = {id: questions.offsets.get(one.address) for id, one in there.items()}
        return Observation(
            endpoints=self._endpoints,
            before=before,
            after=after,
            health=dict(zip(there, health, strict=True)),
            member_lists={id: one.member_list for id, one in there.items() if one.member_list},
            offsets={id: one for id, one in clocks.items() if one},
            urls=self._found,
        )


def _urls(members: Iterable[Member]) -> list[str]:
    return sorted({url for one in members for url in one.client_urls})


def _silence(places: Sequence[str], found: Mapping[str, PollResult]) -> PollFailure:
    """Why the member that should be at one of `places` is not."""
    for url in places:
        answer = found.get(url)
        if isinstance(answer, PollFailure):
            return answer
        if answer is not None:
            return PollFailure(f"another member answers at {url}")
    return PollFailure("has not started yet")


async def observe_cluster(prober: Prober, endpoints: Sequence[str]) -> Observation:
    """Everything there is to judge, and the clocks to some milliseconds; takes some two seconds.

    To look repeatedly, keep an `Observer`.
    """
    observer = Observer(prober, endpoints)
    members = (await observer.observe()).after.samples().values()
    begun = time.monotonic()
    for number in range(CLOCK_PROBES if members else 0):
        await asyncio.gather(*(prober.get(one.address, "/version") for one in members))
        await asyncio.sleep(begun + (number + 1) * CLOCK_PROBE_INTERVAL_SECONDS - time.monotonic())
    return await observer.observe()


async def _health(questions: Prober, url: str) -> Health:
    answer = await questions.get(url, "/health")
    if isinstance(answer, PollFailure):
        return Health(False, answer.reason)
    try:
        told = cluster.health().read(answer)
        return Health(told.healthy, told.reason or "/health says so")
    except ClientError:
        return Health(False, f"/health is answered with status {answer.status}")
