"""GET /ui/figures: what this member counted in the last hour, so that charts are full at once."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from typing import Final

import msgspec

from vard_http.api import Service
from vard_http.api.request import Answer, Request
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
    node, requests = service.replica, service.requests
    return {
        "now": node.clock.time_ns() // _MILLISECOND,
        "started": node.started // _MILLISECOND,
        "commit": node.raft.state.commit_index,
        "received": {method.decode(): n for method, n in requests.received.items()},
        "seconds": [
            sum(some) for some in zip(*(h.counts for h in requests.seconds.values()), strict=True)
        ],
        "fsync": node.metrics.wal_fsync.counts,
    }
