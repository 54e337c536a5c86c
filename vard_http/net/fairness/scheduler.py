"""Sets the limits of all clients of a member, and records who waits."""

import asyncio
import zlib
from collections import Counter, deque
from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from vard_http.net.fairness.demand import Demand, combined
from vard_http.net.fairness.queues import ClientId, ClientQueue, Flow


class Limits(NamedTuple):
    window: float
    slice_seconds: float


SHARED: Final = Limits(window=0.004, slice_seconds=0.001)
"""These keep latency low. Clients that are held back divide them among themselves."""

EXCLUSIVE: Final = Limits(window=0.08, slice_seconds=0.01)
"""A client that is alone gets large batches, but none that could cause an election."""

PERIOD_SECONDS: Final = 0.25

REPORTED_SECONDS: Final = 10
MAX_REPORTED_CLIENTS: Final = 10

_ADDRESS_PERIODS: Final = 12
"""An address counts as present if it was seen in the last period, or in two of this many."""

_BUSY_COST: Final = 0.1 * PERIOD_SECONDS
"""With less work in a period, no client would gain from higher limits."""

_ADDRESS_HASH_MASK: Final = 0xFFFF


class FairScheduler:
    """Until `enable` is called, no request waits. A proxy and the peer port leave it at that."""

    def __init__(self) -> None:
        self.window = inf
        """A client may start a request while those in flight cost less than this."""
        self.slice_seconds = inf
        self.waited_seconds = 0.0
        self.busy = asyncio.Event()
        """It is set after each period in which higher limits might have helped."""
        self._round_trip = 0.0
        self._is_enabled = False
        self._is_exclusive = False
        self._clients: WeakValueDictionary[ClientId, ClientQueue] = WeakValueDictionary()
        self._active: list[Flow] = []
        self._previously_used: dict[Flow, float] = {}
        self._demands: deque[Demand] = deque([Demand()], _ADDRESS_PERIODS)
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
        """The first of `names` is the user.

        It must be verified, or a client could multiply its share by inventing names.
        """
        user = names[0].decode("utf-8", "backslashreplace") if names else ""
        identity = ClientId(user, address)
        client = self._clients.get(identity)
        if client is None:
            client = ClientQueue(self, identity)
            self._clients[identity] = client
        return Flow(client)

    def set_exclusive(self, is_exclusive: bool) -> None:
        """Takes the verdict on the whole cluster's demand. It lasts while this member is busy."""
        self._is_exclusive = is_exclusive
        self._update_limits()

    def set_round_trip(self, seconds: float) -> None:
        """Takes the time that a write needs without any queue, or `inf` without a quorum.

        Over a slow link or disk, it takes that much work in flight to keep the member busy.
        """
        self._round_trip = seconds
        self._update_limits()

    @property
    def demand(self) -> Demand:
        last = self._demands[-1]
        seen = Counter(address for demand in self._demands for address in demand.addresses)
        regular = tuple(address for address, periods in seen.items() if periods > 1)
        return combined([last, Demand(regular)])

    def held_back(self) -> list[tuple[ClientId, float]]:
        """Returns how many requests of the worst clients waited on average, in REPORTED_SECONDS."""
        waits: Counter[ClientId] = Counter()
        for period in self._waits:
            waits.update(period)
        worst = waits.most_common(MAX_REPORTED_CLIENTS)
        return [(client, seconds / REPORTED_SECONDS) for client, seconds in worst]

    def record_active(self, flow: Flow) -> None:
        """Is called for the first request of a connection in each period."""
        if not self._is_enabled:
            return
        self._active.append(flow)
        if self._timer is None:
            self._start_period()

    def _start_period(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(PERIOD_SECONDS, self._end_period)

    def _end_period(self) -> None:
        used = {flow: flow.used for flow in self._active}
        self._active.clear()
        for flow in used:
            flow.used = 0.0
        self._record_demand(used)
        self._record_waits(list(dict.fromkeys(flow.client for flow in used)))
        if sum(used.values()) >= _BUSY_COST or self._held_back_clients:
            self.busy.set()
            self._is_exclusive &= not self.demand.is_shared
        else:
            self._is_exclusive = False
            if self._round_trip == inf:
                self._round_trip = 0.0  # Nobody would report that the quorum is back.
        self._update_limits()
        self._timer = None
        if any(self._waits) or any(demand.addresses for demand in self._demands):
            self._start_period()

    def _record_demand(self, used: dict[Flow, float]) -> None:
        addresses = {flow.client.identity.address for flow in used}
        hashes = {zlib.crc32(address.encode()) & _ADDRESS_HASH_MASK for address in addresses}
        # A heavy connection looks light in the period in which it starts or ends.
        before = self._previously_used
        steady = (max(cost, before[flow]) for flow, cost in used.items() if flow in before)
        lightest = min(steady, default=None)
        heaviest = max(used.values(), default=0.0)
        self._demands.append(Demand(tuple(sorted(hashes)[:2]), lightest, heaviest))
        self._previously_used = used

    def _record_waits(self, clients: list[ClientQueue]) -> None:
        """A client counts as held back if on average at least one of its requests has waited."""
        waits = {}
        for client in clients:
            self.waited_seconds += client.waited_seconds
            if client.waited_seconds >= PERIOD_SECONDS:
                waits[client.identity] = client.waited_seconds
            client.waited_seconds = 0.0
        self._held_back_clients = len(waits)
        self._waits.append(dict(Counter(waits).most_common(MAX_REPORTED_CLIENTS)))

    def _update_limits(self) -> None:
        limits = EXCLUSIVE if self._is_exclusive else SHARED
        clients = max(1, self._held_back_clients)
        self.window = max(limits.window, self._round_trip) / clients
        self.slice_seconds = limits.slice_seconds / clients
