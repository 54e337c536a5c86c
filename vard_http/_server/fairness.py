"""Measures how long a write waits for disks and links, and exports who is held back.

The latency of writes would not do: it grows with the work in flight, which would grow with it.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from vard_http._api.common.request import CONTENT_JSON, Response
from vard_http._api.http.metrics import family
from vard_http._listener.fairness.scheduler import PERIOD_SECONDS, FairScheduler
from vard_http._listener.fairness.shares import SharePolicy
from vard_http._replica import ServerReplica
from vard_http._replica.metrics import Append
from vard_http._replica.peer_calls import CallFailed, PeerMethod
from vard_http._util import clocks
from vard_http._util.backoff import Backoff

if TYPE_CHECKING:
    from prometheus_client import Metric


class _Load(msgspec.Struct):
    """Holds what a member reports of its load. Members exchange it, so it is a format."""

    sync_seconds: float
    lightest: float | None = None
    """See `RecentUsage`."""


SYNC_TIME: Final = PeerMethod(
    b"/vard/sync-time", type(None), _Load, timeout_seconds=1.0, is_frequent=True
)

MAX_ROUND_TRIP_SECONDS: Final = 0.5
"""A window of more work could cause an election."""

_SYNCS_PER_WRITE: Final = 4
"""A member finishes the sync in progress, and does one for the write. This allows for two members
that do so one after the other."""

_WRITE_SECONDS_PER_BYTE: Final = 20e-9
"""For this long a disk counts as busy with an append's bytes. More work would not shorten that."""

_LARGE_APPEND_BYTES: Final = 512 << 10
"""A larger append counts in proportion, or a flood would widen its own window on a weak disk."""

_MAX_GIL_SECONDS: Final = 0.01
"""An append may have waited this long for the event loop's thread, and not for the disk."""

_MAX_OWN_WORK_SECONDS: Final = 0.016
"""A reply may have waited this long for the event loop, and not for the link."""

_UPDATE_SECONDS: Final = 0.02
_FIRST_REST_SECONDS: Final = 0.1
_MAX_REST_SECONDS: Final = 0.4
_SAMPLED_SECONDS: Final = 0.05
_JITTER_SECONDS: Final = 0.002


class _Delays(NamedTuple):
    """The seconds of a round trip to a member, and of a sync of its disk."""

    link: float = 0.0
    sync: float = 0.0


class ClusterFairness:
    def __init__(self, replica: ServerReplica, scheduler: FairScheduler) -> None:
        self._replica = replica
        self._scheduler = scheduler
        self._peers: dict[int, _Delays] = {}
        self._lightest: dict[int, float] = {}
        self._measuring: set[int] = set()
        self._busy_at = 0.0
        scheduler.disk_seconds = lambda: replica.metrics.log_bytes_written * _WRITE_SECONDS_PER_BYTE

    async def run(self) -> None:
        """Measures the delays and updates the capacity, but only while the scheduler is busy."""
        replica = self._replica
        scheduler = self._scheduler
        async with asyncio.TaskGroup() as tasks:
            while True:
                await scheduler.busy.wait()
                scheduler.busy.clear()
                self._busy_at = clocks.monotonic()
                for member in replica.cluster.members:
                    if member != replica.me and member not in self._measuring:
                        self._measuring.add(member)
                        tasks.create_task(self._measure_while_busy(member))
                await self._wait_for_leader()
                self._update_scheduler()
                await asyncio.sleep(_UPDATE_SECONDS)

    async def _wait_for_leader(self) -> None:
        """Waits for a leader, and lifts the limit if that takes longer than a usual election."""
        while not self._replica.raft.leader_id:
            await asyncio.sleep(PERIOD_SECONDS)
            self._scheduler.set_round_trip(inf)

    async def _measure_while_busy(self, member: int) -> None:
        """Measures a member's delays repeatedly, and often at first, as they may have changed."""
        rest = Backoff(_FIRST_REST_SECONDS, _MAX_REST_SECONDS)
        while True:
            await self._measure(member)
            await asyncio.sleep(rest.increase())
            if clocks.monotonic() - self._busy_at > _FIRST_REST_SECONDS:
                break
        self._measuring.remove(member)

    async def _measure(self, member: int) -> None:
        """Measures a member's delays. A link counts as slower only if several calls say so."""
        known = self._peers.get(member, _Delays())
        samples: list[_Delays] = []
        started = clocks.monotonic()
        try:
            while not _are_enough(len(samples), clocks.monotonic() - started):
                samples.append(await self._call(member))
                if samples[-1].link <= known.link + _JITTER_SECONDS:
                    break
            self._peers[member] = min(samples)
        except CallFailed:
            self._peers.pop(member, None)
            self._lightest.pop(member, None)
        if self._replica.raft.leader_id:
            self._update_scheduler()

    def _update_scheduler(self) -> None:
        lightest = (self._lightest.get(member, inf) for member in self._replica.cluster.members)
        self._scheduler.lightest_elsewhere = min(lightest, default=inf)
        self._scheduler.set_round_trip(self._round_trip())

    async def _call(self, member: int) -> _Delays:
        started = clocks.monotonic()
        cpu_before = clocks.process_time()
        load = await self._replica.calls.call(member, SYNC_TIME, None)
        self._lightest[member] = load.lightest or inf
        # The reply has also waited for this member's own work.
        own_work = min(clocks.process_time() - cpu_before, _MAX_OWN_WORK_SECONDS)
        return _Delays(max(0.0, clocks.monotonic() - started - own_work), load.sync_seconds)

    def _round_trip(self) -> float:
        """Adds the ways to the leader and to a quorum, and syncs of the slowest disk on them."""
        members = self._replica.cluster.members
        own = _Delays(sync=self._sync_seconds())
        leader = self._peers.get(self._replica.raft.leader_id, own)
        voters = [
            delays
            for member, delays in self._peers.items()
            if member in members and not members[member].learner
        ]
        fastest_first = sorted(
            [own, *voters], key=lambda each: each.link + _SYNCS_PER_WRITE * each.sync
        )
        quorum = fastest_first[len(fastest_first) // 2]
        sync = max(own.sync, leader.sync, quorum.sync)
        return min(leader.link + quorum.link + _SYNCS_PER_WRITE * sync, MAX_ROUND_TRIP_SECONDS)

    def _sync_seconds(self) -> float:
        """Estimates the time of a sync by the fastest of the latest appends.

        A large append may be slow for its bytes alone. So the result is at most what some recent
        append has needed for _LARGE_APPEND_BYTES.
        """
        appends = self._replica.metrics.last_appends.copy()
        syncs = []
        seconds = 0.0
        for append in reversed(appends):
            syncs.append(_sync_part(append))
            seconds += append.seconds
            if _are_enough(len(syncs), seconds):
                break
        return min([*syncs, max(map(_scaled_sync_part, appends), default=0.0)])

    async def handle(self, _body: bytes) -> Response:
        load = _Load(self._sync_seconds(), self._scheduler.usage.lightest)
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(load))

    def metrics(self) -> Iterator[Metric]:
        """Yields the addresses that are held back."""
        waiting: defaultdict[tuple[str, ...], float] = defaultdict(float)
        for client, requests in self._scheduler.held_back():
            waiting[(client.address,)] += requests
        yield family("vard_held_back_requests", waiting, "address")
        yield family("vard_held_back_seconds_total", self._scheduler.waited_seconds)


def _are_enough(samples: int, seconds: float) -> bool:
    """Returns whether so many samples, which took so long, give a usable estimate.

    A busy machine delays most short samples. Two long ones suffice, and show a change soon.
    """
    return samples >= 2 and seconds >= _SAMPLED_SECONDS


def _sync_part(append: Append) -> float:
    """Estimates how much of an append's duration an empty one would take too."""
    work = max(min(append.cpu_seconds, _MAX_GIL_SECONDS), append.size * _WRITE_SECONDS_PER_BYTE)
    return max(0.0, append.seconds - work)


def _scaled_sync_part(append: Append) -> float:
    return _sync_part(append) * _LARGE_APPEND_BYTES / max(append.size, _LARGE_APPEND_BYTES)


def share_metrics(shares: SharePolicy) -> Iterator[Metric]:
    reached: dict[tuple[str, ...], float] = dict.fromkeys(shares.reached(), 1)
    yield family("vard_client_share_reached", reached, "budget", "address")
