"""Reports one member's status and counter samples to the web UI.

It adds no work to requests, because it reads only what Raft and /metrics track anyway.
"""

import asyncio
from collections import deque
from typing import Final

import msgspec

from vard_http import __version__
from vard_http._api.common.request import Request, Response
from vard_http._api.http.service import Service
from vard_http._config.identity import format_id
from vard_http._monitoring.reports.statistics import ApiStatistics
from vard_http._monitoring.reports.v2_access import store_path
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import REQUEST_BUCKETS_SECONDS
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import Directory
from vard_http._ui.access import uncached_json
from vard_http._util import clocks
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND
from vard_http.raft import NOBODY

SAMPLE_INTERVAL_SECONDS: Final = 10
MAX_SAMPLES: Final = 3600 // SAMPLE_INTERVAL_SECONDS


class MetricsSampler:
    """Keeps an hour of counter samples, of about 500 bytes each, for the charts.

    All members sample at multiples of ten seconds on their clocks, so the samples can be summed.
    """

    def __init__(self, statistics: ApiStatistics) -> None:
        self._statistics = statistics
        self._samples: deque[msgspec.Raw] = deque(maxlen=MAX_SAMPLES)
        self._timer: asyncio.TimerHandle | None = None

    def start(self, service: Service) -> None:
        """Takes a sample now and schedules the next one."""
        self._samples.append(msgspec.Raw(msgspec.json.encode(sample(service, self._statistics))))
        now = clocks.time()
        due = (round(now / SAMPLE_INTERVAL_SECONDS) + 1) * SAMPLE_INTERVAL_SECONDS
        self._timer = asyncio.get_running_loop().call_later(due - now, self.start, service)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    async def handle(self, _: Service, __: Request) -> Response:
        """Handles GET /ui/figures. Returns the counter samples, oldest first."""
        return uncached_json(list(self._samples))


def sample(service: Service, statistics: ApiStatistics) -> dict[str, object]:
    """Returns this member's counters.

    Times are milliseconds since 1970. `seconds` and `fsync` are the bucket counts of histograms.
    `received` and `seconds` are v2's, and `v3` has the same two for v3.
    """
    replica = service.replica
    counts = (histogram.counts for histogram in service.v2_api.durations.values())
    v3 = statistics.v3()
    return {
        "now": replica.clock.time_ns() // NANOSECONDS_PER_MILLISECOND,
        "started": replica.started // NANOSECONDS_PER_MILLISECOND,
        "commit": replica.commit_index,
        "received": {method.decode(): n for method, n in service.v2_api.received.items()},
        "seconds": [sum(bucket) for bucket in zip(*counts, strict=True)],
        "v3": {"received": dict(v3.received), "seconds": v3.seconds.counts},
        "fsync": replica.metrics.wal_fsync.counts,
    }


def status(service: Service, statistics: ApiStatistics) -> dict[str, object]:
    """Returns this member's status.

    Times are milliseconds since 1970 and durations are milliseconds, but histograms use seconds.
    `heard` is the time since the last message from the leader, and `contact` the time since the
    last one from a follower; both can normally reach a heartbeat interval. `timeout` is the minimum
    election timeout.
    """
    replica = service.replica
    state = replica.raft.state
    store = replica.store
    root = service.v2_api.store.peek(store_path(b"/"))
    metrics = replica.metrics
    now = replica.raft_loop.raft_time_ms()
    counts = {
        method.decode(): histogram.counts for method, histogram in service.v2_api.durations.items()
    }
    return {
        **sample(service, statistics),
        "id": format_id(replica.me),
        "version": __version__,
        "role": state.role.value,
        "term": state.current_term,
        "leader": _format_leader(state.leader_id),
        "timeout": int(replica.settings.election_timeout * 1000),
        "heard": None if state.is_leader else now - state.leader_contact,
        "applied": replica.applied,
        "progress": {
            format_id(id): {"match": progress.match_index, "contact": now - progress.last_contact}
            for id, progress in state.progress.items()
        },
        "snapshots": {
            format_id(id): {"sent": sent, "expected": expected}
            for id, (sent, expected) in replica.disk.snapshot_transfers().items()
        },
        "members": [
            {
                "id": format_id(id),
                "name": member.name,
                "peerURLs": member.peer_urls,
                "clientURLs": member.client_urls,
                "learner": id in replica.learners,
            }
            for id, member in replica.cluster.members.items()
        ],
        "leaders": [
            (at // NANOSECONDS_PER_MILLISECOND, term, _format_leader(leader))
            for at, term, leader in metrics.leaders
        ],
        "seconds": {"bounds": REQUEST_BUCKETS_SECONDS, "counts": counts},
        "fsync": {"bounds": metrics.wal_fsync.bounds, "counts": metrics.wal_fsync.counts},
        "store": {
            "index": store.index,
            "bytes": store.size,
            "quota": replica.quota.limit,
            "watchers": store.watchers,
            "has_keys": isinstance(root, Directory) and bool(root.children),
        },
        "store_v3": _v3_store_status(replica.v3, statistics.v3_quota_bytes),
        "auth": service.v2_api.authorizer.is_required,
        "auth_v3": replica.mvcc.auth.enabled or replica.protection.v3_needs_v2_root(),
        "v2": service.v2,
    }


def _v3_store_status(applier: V3Applier, quota_bytes: int) -> dict[str, object]:
    store = applier.store
    return {
        "revision": store.revisions.revision,
        "compacted": max(0, store.revisions.compacted),
        "keys": store.revisions.count(b"\0", b"\0"),  # This range means all keys.
        "bytes": store.size,
        "quota": quota_bytes,
        "watchers": len(applier.hub),
        "lagging": applier.hub.unsynced_count,
        "leases": len(store.leases),
        "alarms": [kind.name for kind in AlarmType if store.alarms.has(kind)],
    }


def _format_leader(id: int) -> str | None:
    return None if id == NOBODY else format_id(id)
