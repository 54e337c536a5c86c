"""Raises the limits of a client that has the cluster to itself, and exports who is held back.

All members share one log, so a flood through one member delays the clients of the others too.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import msgspec

from vard_http.httpapi.metrics import family
from vard_http.net.fairness.demand import Demand, combined
from vard_http.net.fairness.scheduler import FairScheduler
from vard_http.replica import ServerReplica
from vard_http.replica.peer_calls import CallFailed, PeerMethod
from vard_http.web.request import CONTENT_JSON, Response

if TYPE_CHECKING:
    from prometheus_client import Metric

DEMAND: Final = PeerMethod(b"/vard/demand", type(None), Demand, timeout_seconds=1.0)


class ClusterFairness:
    def __init__(self, replica: ServerReplica, scheduler: FairScheduler) -> None:
        self._replica = replica
        self._scheduler = scheduler

    async def run(self) -> None:
        """Asks the other members only while this one is busy with a single client."""
        scheduler = self._scheduler
        while True:
            await scheduler.busy.wait()
            scheduler.busy.clear()
            demands = []
            if not scheduler.demand.is_shared:
                peers = [id_ for id_ in self._replica.cluster.members if id_ != self._replica.me]
                demands = await asyncio.gather(*map(self._demand_of, peers))
            scheduler.set_exclusive(not combined([scheduler.demand, *demands]).is_shared)

    async def _demand_of(self, member: int) -> Demand:
        try:
            return await self._replica.calls.call(member, DEMAND, None)
        except CallFailed:
            return Demand()  # A member that is down has no clients, and an old one no fairness.

    async def handle(self, _body: bytes) -> Response:
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(self._scheduler.demand))

    def metrics(self) -> Iterator["Metric"]:
        """Names no users, because /metrics needs no credentials."""
        waiting: defaultdict[tuple[str, ...], float] = defaultdict(float)
        for client, requests in self._scheduler.held_back():
            waiting[(client.address,)] += requests
        yield family("vard_held_back_requests", waiting, "address")
        yield family("vard_held_back_seconds_total", self._scheduler.waited_seconds)
