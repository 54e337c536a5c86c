"""What this member tells of itself: now (/ui/status), and of the last hour (/ui/figures)."""

import asyncio
import time
from collections import deque
from typing import Final

import msgspec

from vard_http import __version__
from vard_http.api import Service
from vard_http.api.request import Answer, Request
from vard_http.config.identity import format_id
from vard_http.node import REQUEST_SECONDS
from vard_http.raft import NOBODY
from vard_http.ui.access import fresh

EVERY_SECONDS: Final = 10
KEPT: Final = 3600 // EVERY_SECONDS

_MILLISECOND: Final = 1_000_000
"""In nanoseconds."""


class SampledFigures:
    """Samples of the counters that /ui/status tells, as JSON of some 300 bytes each.

    All members take them when their clocks show whole tens of seconds, so that they can be added.
    """

    def __init__(self) -> None:
        self._samples: deque[msgspec.Raw] = deque(maxlen=KEPT)

    def start(self, service: Service) -> None:
        """Take a sample now, and from then on by the clock."""
        self._samples.append(msgspec.Raw(msgspec.json.encode(sample(service))))
        now = time.time()
        due = (round(now / EVERY_SECONDS) + 1) * EVERY_SECONDS
        asyncio.get_running_loop().call_later(due - now, self.start, service)

    async def answer(self, _: Service, __: Request) -> Answer:
        """Those there are, the oldest first."""
        return fresh(list(self._samples))


def sample(service: Service) -> dict[str, object]:
    """Times are milliseconds since 1970; `seconds` and `fsync` are the counts of histograms."""
    node = service.replica
    return {
        "now": node.clock.time_ns() // _MILLISECOND,
        "started": node.started // _MILLISECOND,
        "commit": node.raft.state.commit_index,
        "received": {method.decode(): n for method, n in service.received.items()},
        "seconds": [
            sum(some) for some in zip(*(h.counts for h in service.seconds.values()), strict=True)
        ],
        "fsync": node.metrics.wal_fsync.counts,
    }


def status(service: Service) -> dict[str, object]:
    """Times are milliseconds, since 1970 where they are no durations; durations of histograms
    are seconds. `heard` is how long ago the leader spoke, `contact` how long ago a follower did;
    both may be an interval of heartbeats. `timeout` is that of elections, the least."""
    node = service.replica
    state, store, metrics, now = node.raft.state, node.store, node.metrics, node.core_time()
    counts = {method.decode(): one.counts for method, one in service.seconds.items()}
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
            format_id(id): {"match": one.match_index, "contact": now - one.contact}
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
        "seconds": {"bounds": REQUEST_SECONDS, "counts": counts},
        "fsync": {"bounds": metrics.wal_fsync.bounds, "counts": metrics.wal_fsync.counts},
        "store": {
            "index": store.index,
            "bytes": store.size,
            "quota": node.quota.limit,
            "watchers": store.watchers,
        },
        "auth": service.guard.accounts.seen_enabled,
        "auth_v3": node.v3.store.access.enabled,
        "v2": service.v2,
    }


def _name(id: int) -> str | None:
    return None if id == NOBODY else format_id(id)
