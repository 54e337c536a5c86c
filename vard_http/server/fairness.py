"""Adapts the limits of clients to the whole cluster, and exports who is held back.

All members share one log, so a flood through one member delays the clients of the others too.
"""

import asyncio
from collections import defaultdict, deque
from collections.abc import Iterator
from math import inf
from typing import TYPE_CHECKING, Final

import msgspec

from vard_http.httpapi.metrics import family
from vard_http.net.fairness.demand import Demand, combined
from vard_http.net.fairness.scheduler import FairScheduler
from vard_http.replica import ServerReplica
from vard_http.replica.peer_calls import CallFailed, PeerMethod, Unsupported
from vard_http.util import clocks
from vard_http.web.request import CONTENT_JSON, Response

if TYPE_CHECKING:
    from prometheus_client import Metric

DEMAND: Final = PeerMethod(b"/vard/demand", type(None), Demand, timeout_seconds=1.0)

MAX_ROUND_TRIP_SECONDS: Final = 0.25
"""A window of more work could cause an election."""

_SAMPLES: Final = 40
"""The shortest of this many durations counts as one without queueing."""


class ClusterFairness:
    def __init__(self, replica: ServerReplica, scheduler: FairScheduler) -> None:
        self._replica = replica
        self._scheduler = scheduler
        self._calls: dict[int, deque[float]] = {}
        """The durations of the recent calls to each member that responds."""
        self._had_leader = True

    async def run(self) -> None:
        """Asks the other members only while this one is busy."""
        replica = self._replica
        scheduler = self._scheduler
        while True:
            await scheduler.busy.wait()
            scheduler.busy.clear()
            peers = [member for member in replica.cluster.members if member != replica.me]
            self._calls = {peer: self._calls[peer] for peer in peers if peer in self._calls}
            demands = await asyncio.gather(*map(self._demand_of, peers))
            scheduler.set_exclusive(not combined([scheduler.demand, *demands]).is_shared)
            # Without a quorum nothing ends, so a window would only delay timeouts and local reads.
            # An ordinary election is too short to be seen twice.
            has_leader = bool(replica.raft.leader_id)
            scheduler.set_round_trip(self._round_trip() if has_leader or self._had_leader else inf)
            self._had_leader = has_leader

    async def _demand_of(self, member: int) -> Demand:
        started = clocks.monotonic()
        try:
            demand = await self._replica.calls.call(member, DEMAND, None)
        except Unsupported:
            demand = Demand()
        except CallFailed:
            self._calls.pop(member, None)
            return Demand()
        self._calls.setdefault(member, deque(maxlen=_SAMPLES)).append(clocks.monotonic() - started)
        return demand

    def _round_trip(self) -> float:
        """Adds the ways to the leader and to a quorum, and two commits.

        A write's own latency would not do: it grows with the window, which would grow with it.
        """
        # A first call also opens the connection.
        fastest = {member: min(times) for member, times in self._calls.items() if len(times) > 1}
        to_leader = fastest.get(self._replica.raft.leader_id, 0.0)
        nearest_first = sorted([0.0, *fastest.values()])  # This member is part of the quorum.
        to_quorum = nearest_first[len(nearest_first) // 2]
        return min(to_leader + to_quorum + 2 * self._fastest_commit(), MAX_ROUND_TRIP_SECONDS)

    def _fastest_commit(self) -> float:
        """Looks at all since the start, because during a flood every commit may be large."""
        commits = self._replica.metrics.wal_fsync
        buckets = zip((0.0, *commits.bounds), commits.counts, strict=True)
        return next((lower_bound for lower_bound, count in buckets if count), 0.0)

    async def handle(self, _body: bytes) -> Response:
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(self._scheduler.demand))

    def metrics(self) -> Iterator["Metric"]:
        """Names no users, because /metrics needs no credentials."""
        waiting: defaultdict[tuple[str, ...], float] = defaultdict(float)
        for client, requests in self._scheduler.held_back():
            waiting[(client.address,)] += requests
        yield family("vard_held_back_requests", waiting, "address")
        yield family("vard_held_back_seconds_total", self._scheduler.waited_seconds)
