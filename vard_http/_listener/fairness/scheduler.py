"""Sets the limits of all clients of a member, and records who waits.

A member takes as much work as it can do while a write waits for disks and links, plus a queue.
The first part keeps it busy. The queue only makes batches larger, so it is short while a modest
client would wait behind it.
"""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from math import inf
from typing import Final
from weakref import WeakValueDictionary

from vard_http._listener.fairness.lanes import WRITE, Lane
from vard_http._listener.fairness.queues import ClientId, ClientQueue, Flow
from vard_http._listener.fairness.usage import RecentUsage
from vard_http._util import clocks

QUEUE_SECONDS: Final = 0.005
"""A flood delays a modest client by about this much."""

SLICE_SECONDS: Final = 0.001

_BULK_QUEUE_SECONDS: Final = 0.1
_BULK_SLICE_SECONDS: Final = 0.01
"""These apply without a modest client. They are still too short to cause an election."""

PERIOD_SECONDS: Final = 0.25

REPORTED_SECONDS: Final = 10
MAX_REPORTED_CLIENTS: Final = 10

_MIN_BULK_COST: Final = 0.1 * PERIOD_SECONDS
"""A client that uses less in a period would not gain from larger batches."""

_MODEST_RATIO: Final = 4
"""A modest client uses this many times less than the heaviest one."""

_MIN_SPEED: Final = 0.5
"""A member with few requests seems slower than it is, because its batches are small."""

_MAX_SPEED: Final = 4.0
"""A member that rejects its requests seems faster than it is."""


class FairScheduler:
    """Decides when each client's requests start, so that one client cannot delay the others.

    Until `enable` is called, no request waits. A proxy and the peer port leave it at that.
    """

    def __init__(self) -> None:
        self.capacity = inf
        """No request waits while `cost_in_flight`, that of all clients, is less than this."""
        self.cost_in_flight = 0.0
        self.window = inf
        """Beyond the capacity, a client may start a request while its own cost less than this."""
        self.slice_seconds = inf
        self.bulk_capacity = inf
        self.bulk_slice_seconds = inf
        """These two are for a client whose backlog `needs_long_queue`."""
        self.timeout_seconds = inf
        """Limits the time from the arrival of a request that has to wait until its response."""
        self.waited_seconds = 0.0
        self.busy = asyncio.Event()
        """It is set while the capacity matters, so that the round trip has to be measured."""
        self.disk_seconds: Callable[[], float] = lambda: 0.0
        """Returns for how long the disk has been busy with bytes so far, without its syncs."""
        self.usage = RecentUsage()
        self.lightest_elsewhere = inf
        """The other members' `usage.lightest`. Their clients wait for the same log."""
        self._round_trip = 0.0
        self._speed = 1.0
        """The estimated cost that a second of work has served in the last period."""
        self._work_at_period_start = 0.0
        self._is_enabled = False
        self._clients: WeakValueDictionary[tuple[ClientId, Lane], ClientQueue]
        self._clients = WeakValueDictionary()
        self._active: list[Flow] = []
        self._waiting: dict[ClientQueue, None] = {}
        self._waits: deque[dict[ClientId, float]] = deque(
            [{}], round(REPORTED_SECONDS / PERIOD_SECONDS)
        )
        self._held_back_clients = 0
        self._timer: asyncio.TimerHandle | None = None

    def enable(self) -> None:
        self._is_enabled = True
        self._update_limits()

    def close(self) -> None:
        self._is_enabled = False
        if self._timer is not None:
            self._timer.cancel()

    def new_flow(self, address: str, names: Sequence[bytes] = ()) -> Flow:
        """Returns the flow for a new connection from `address`.

        The first of `names` is the user. It must be verified, or a client could multiply its share
        by inventing names.
        """
        user = names[0].decode("utf-8", "backslashreplace") if names else ""
        return Flow(self.queue_of(ClientId(user, address), WRITE))

    def queue_of(self, identity: ClientId, lane: Lane) -> ClientQueue:
        client = self._clients.get((identity, lane))
        if client is None:
            client = ClientQueue(self, identity)
            self._clients[identity, lane] = client
        return client

    def set_round_trip(self, seconds: float) -> None:
        """Takes the time that a write needs without any queue, or `inf` without a quorum.

        Over a slow link or disk, it takes that much work in flight to keep the member busy.
        """
        self._round_trip = seconds
        self._update_limits()

    def held_back(self) -> list[tuple[ClientId, float]]:
        """Returns how many requests of the worst clients waited on average, in REPORTED_SECONDS."""
        waits: Counter[ClientId] = Counter()
        for period in self._waits:
            waits.update(period)
        worst = waits.most_common(MAX_REPORTED_CLIENTS)
        return [(client, seconds / REPORTED_SECONDS) for client, seconds in worst]

    def record_active(self, flow: Flow) -> None:
        """Records that `flow` is active in this period.

        It is called for the first request of a connection in each period.
        """
        if self._is_enabled:
            self._active.append(flow)
            self._start_period()

    def record_waiting(self, client: ClientQueue) -> None:
        if self._is_enabled:
            self._waiting[client] = None
            self._start_period()

    def _start_period(self) -> None:
        if self._timer is None:
            self._work_at_period_start = self._work_seconds()
            self._timer = asyncio.get_running_loop().call_later(PERIOD_SECONDS, self._end_period)

    def _end_period(self) -> None:
        self._timer = None
        used = {flow: flow.used for flow in self._active}
        self._active.clear()
        for flow in used:
            flow.used = 0.0
        for client in {flow.client for flow in used}:
            client.end_period()
        self.usage.record_period(used)
        self._measure_speed(sum(used.values()))
        self._record_waits()
        self._update_limits()
        if self.cost_in_flight > QUEUE_SECONDS * self._speed:
            self.busy.set()  # The round trip may have become shorter, or a modest client come.
        if self.usage or any(self._waits):
            self._start_period()

    def _work_seconds(self) -> float:
        return clocks.process_time() + self.disk_seconds()

    def _measure_speed(self, cost: float) -> None:
        if seconds := self._work_seconds() - self._work_at_period_start:
            self._speed = min(max(cost / seconds, _MIN_SPEED), _MAX_SPEED)

    def _record_waits(self) -> None:
        """Records how long clients have waited in this period, and which were held back.

        A client counts as held back if on average at least one of its requests has waited.
        """
        waits: defaultdict[ClientId, float] = defaultdict(float)
        for client in self._waiting:
            self.waited_seconds += client.waited_seconds
            if client.waited_seconds >= PERIOD_SECONDS:
                waits[client.identity] += client.waited_seconds
            client.waited_seconds = 0.0
        self._waiting.clear()
        self._held_back_clients = len(waits)
        self._waits.append(dict(Counter(waits).most_common(MAX_REPORTED_CLIENTS)))

    def _is_bulk_load(self) -> bool:
        lightest = min(self.usage.lightest or inf, self.lightest_elsewhere)
        return _MIN_BULK_COST <= self.usage.heaviest <= _MODEST_RATIO * lightest

    def _update_limits(self) -> None:
        clients = max(1, self._held_back_clients)
        self.bulk_capacity = (self._round_trip + _BULK_QUEUE_SECONDS) * self._speed
        self.bulk_slice_seconds = _BULK_SLICE_SECONDS / clients
        if self._is_bulk_load():
            self.capacity = self.bulk_capacity
            self.slice_seconds = self.bulk_slice_seconds
        else:
            self.capacity = max((self._round_trip + QUEUE_SECONDS) * self._speed, QUEUE_SECONDS)
            self.slice_seconds = SLICE_SECONDS / clients
        self.window = self.capacity / clients
