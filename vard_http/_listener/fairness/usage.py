"""Finds the lightest and the heaviest recent client, by their cost in one period."""

from collections import defaultdict, deque
from collections.abc import Mapping
from typing import Final

from vard_http._listener.fairness.costs import REPORT
from vard_http._listener.fairness.queues import ClientId, Flow

_PERIODS: Final = 10

_CONNECTION_RATIO: Final = 20
"""A connection this much lighter than another one may be a separate program on the same host."""


class RecentUsage:
    """Tracks the costs of the lightest and the heaviest recent client.

    It covers _PERIODS periods, so that a client with one request a second stays known.
    """

    def __init__(self) -> None:
        self.lightest: float | None = None
        self.heaviest = 0.0
        self._periods: deque[Mapping[ClientId, float]] = deque(maxlen=_PERIODS)
        self._last_used: Mapping[Flow, float] = {}

    def __bool__(self) -> bool:
        return any(self._periods)

    def record_period(self, used: Mapping[Flow, float]) -> None:
        by_client: defaultdict[ClientId, float] = defaultdict(float)
        for flow, cost in used.items():
            by_client[flow.client.identity] += cost
        self._periods.append(by_client)
        self.heaviest = max(by_client.values(), default=0.0)
        self.lightest = min(self._clients() + self._light_connections(used), default=None)
        self._last_used = used

    def _clients(self) -> list[float]:
        """Returns the cost of each recent client in one period.

        A regular client counts with its heaviest period, since all are light when they stop. One
        that was seen only once counts in that period alone, and not if it may be a scrape.
        """
        costs = defaultdict(list)
        for period in self._periods:
            for client, cost in period.items():
                costs[client].append(cost)
        latest = self._periods[-1]
        return [
            max(period_costs)
            for client, period_costs in costs.items()
            if len(period_costs) > 1 or (client in latest and latest[client] < REPORT)
        ]

    def _light_connections(self, used: Mapping[Flow, float]) -> list[float]:
        limit = max(used.values(), default=0.0) / _CONNECTION_RATIO
        before = self._last_used
        return [
            cost for flow, cost in used.items() if cost < limit and before.get(flow, limit) < limit
        ]
