"""Decides when the requests of one client start.

A client has two limits. Its *time slice* bounds what it does in one iteration of the event loop.
Its *window* bounds the cost of its requests in flight, and so the part of Raft's queues that is
ahead of another client's request. It binds only while all clients together fill the member's
capacity. A request beyond either limit waits here, still encoded.

Each client has limits of its own, so the event loop serves the clients in turn. A client's
connections take turns by deficit round robin.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, Protocol

import msgspec

from vard_http._listener.fairness.backlog import Backlog
from vard_http._listener.fairness.lanes import WRITE, Lane
from vard_http._util import clocks, threads
from vard_http._util.logger import Logger

log = Logger("wire")

QUANTUM: Final = 0.5e-3
"""A connection starts requests of this cost before it is the next one's turn."""

RESERVE: Final = 0.5e-3
"""Connections with no other request share this much beyond their client's window."""

MIN_HOLD_SECONDS: Final = 0.25
"""A request keeps its place in the window for at least this long.

One that takes much longer than the window's work waits for something else, such as a quorum, and
must not keep its client's other requests from starting.
"""

_SLOWDOWN: Final = 5
"""On a busy machine, work may take this many times as long as its estimate."""

_EXPIRY_CHECK_SECONDS: Final = 0.05

_LATE_SECONDS: Final = 0.5
"""Raft's timeout begins when a request starts. After a longer wait, the queue enforces it."""

_LATEST_START: Final = 0.9
"""A request fails once it has waited for this part of its timeout.

Under overload, all requests would otherwise be executed and then time out.
"""


class ClientId(NamedTuple):
    user: str
    address: str


class Scheduler(Protocol):
    """What a queue needs of `scheduler.FairScheduler`, which documents these names."""

    window: float
    slice_seconds: float
    capacity: float
    bulk_capacity: float
    bulk_slice_seconds: float
    cost_in_flight: float
    timeout_seconds: float
    busy: asyncio.Event

    def queue_of(self, identity: ClientId, lane: Lane) -> ClientQueue: ...

    def record_active(self, flow: Flow) -> None: ...

    def record_waiting(self, client: ClientQueue) -> None: ...


class Ticket(msgspec.Struct, eq=False):
    """A request's place in the queue, and then in the window."""

    flow: Flow
    cost: float
    since: float
    """The monotonic time at which the request began to wait or to run."""
    is_waiting: bool = False
    uses_reserve: bool = False
    waited_seconds: float = 0.0
    time_out: Callable[[], object] | None = None

    def wait(
        self, start: Callable[[], object], time_out: Callable[[], object] | None = None
    ) -> None:
        """Calls `start` in the request's turn. It is required if the ticket `is_waiting`.

        `time_out` has to fail the request, which may have started by then.
        """
        self.time_out = time_out
        self.flow.waiting[self] = start
        self.flow.client.enqueue(self.flow)

    def add_cost(self, cost: float) -> None:
        """Corrects the estimate once the request has been decoded."""
        client = self.flow.client
        if self not in client.running:
            return
        self.cost += cost
        client.scheduler.cost_in_flight += cost
        if self.flow.used:  # Otherwise the period in which it started has ended.
            self.flow.used += cost
        if self.uses_reserve:
            client.reserve_cost += cost
        else:
            client.window_cost += cost

    def release(self) -> None:
        """Frees the place of a request that has its response. Further calls do nothing."""
        flow = self.flow
        client = flow.client
        if self.time_out is not None:
            self.time_out = None
            client.late.pop(self, None)
        if self not in client.running:
            flow.waiting.pop(self, None)
            return
        del client.running[self]
        flow.running -= 1
        client.scheduler.cost_in_flight -= self.cost
        if self.uses_reserve:
            client.reserve_cost -= self.cost
        else:
            client.window_cost -= self.cost
        if client.is_window_limited:
            client.start_soon()

    def leave_window(self) -> None:
        """Frees the place of a request that keeps running, and keeps its deadline."""
        time_out = self.time_out
        self.time_out = None
        self.release()
        self.time_out = time_out

    def abandon(self) -> None:
        """Frees the place of a request that its client has given up, after its estimated work.

        Raft cannot cancel it, so a client with short timeouts would otherwise have no limit.
        """
        client = self.flow.client
        if self in client.running and client.is_held_back:
            seconds = 2 * (client.scheduler.window + self.cost)
            asyncio.get_running_loop().call_later(min(seconds, MIN_HOLD_SECONDS), self.release)
        else:
            self.release()


class Flow:
    """The requests of one connection in one lane."""

    __slots__ = ("_lanes", "client", "credit", "running", "used", "waiting")

    def __init__(self, client: ClientQueue) -> None:
        self.client = client
        self.waiting: OrderedDict[Ticket, Callable[[], object]] = OrderedDict()
        self.running = 0
        self.credit = QUANTUM
        self.used = 0.0
        """The cost of its requests in the scheduler's current period."""
        self._lanes: dict[Lane, Flow] | None = None

    def in_lane(self, lane: Lane) -> Flow:
        """Returns the same connection's flow for `lane`. This one must be that for writes."""
        if lane == WRITE:
            return self
        if self._lanes is None:
            self._lanes = {}
        if lane not in self._lanes:
            self._lanes[lane] = Flow(self.client.scheduler.queue_of(self.client.identity, lane))
        return self._lanes[lane]

    def request(self, cost: float, now: float) -> Ticket:
        """Returns the ticket for a complete request, which starts now unless it `is_waiting`."""
        client = self.client
        scheduler = client.scheduler
        ticket = Ticket(self, cost, now)
        if not client.flows and (scheduler.cost_in_flight < scheduler.capacity or client.has_room):
            client.window_cost += cost
        elif not (self.running or self.waiting) and client.reserve_cost + cost <= RESERVE:
            ticket.uses_reserve = True
            client.reserve_cost += cost
        else:
            ticket.is_waiting = True
            return ticket
        client.running[ticket] = None
        self.running += 1
        scheduler.cost_in_flight += cost
        if not self.used:
            scheduler.record_active(self)
        self.used += cost
        return ticket

    def spend(self, seconds: float) -> None:
        """Counts the time that a request has taken on the event loop."""
        client = self.client
        client.slice_left -= seconds
        if client.slice_left <= 0:
            client.renew_slice_soon()


class ClientQueue:
    """Holds what one client has in flight, and what it waits with."""

    def __init__(self, scheduler: Scheduler, identity: ClientId) -> None:
        self.scheduler = scheduler
        self.identity = identity
        self.waited_seconds = 0.0
        """The sum of its requests' waiting times in the scheduler's current period."""

        self.slice_left = scheduler.slice_seconds
        """While this is not positive, a connection must `defer` its work."""
        self._deferred: deque[tuple[Callable[[], object], float]] = deque()
        self._is_renewal_scheduled = False

        self.running: dict[Ticket, None] = {}
        self.late: dict[Ticket, None] = {}
        """These have started after _LATE_SECONDS or more, and have no response yet."""
        self.backlog = Backlog()
        self.window_cost = 0.0
        self.reserve_cost = 0.0
        self.flows: OrderedDict[Flow, None] = OrderedDict()
        """The connections with waiting requests, in the order of their turns."""
        self.is_window_limited = False
        """True while requests wait, and only the end of another one can start them."""
        self._is_start_scheduled = False
        self._is_expiry_scheduled = False

    @property
    def is_held_back(self) -> bool:
        return bool(self.flows)

    @property
    def has_room(self) -> bool:
        scheduler = self.scheduler
        capacity = scheduler.bulk_capacity if self.backlog.needs_long_queue else scheduler.capacity
        return self.window_cost < scheduler.window or scheduler.cost_in_flight < capacity

    def end_period(self) -> None:
        open_requests = len(self.running) + sum(len(flow.waiting) for flow in self.flows)
        self.backlog.record_period(open_requests, is_held_back=self.is_held_back)

    # The time slice.

    def spend(self, seconds: float) -> None:
        self.slice_left -= seconds
        if self.slice_left <= 0:
            self.renew_slice_soon()

    def defer(self, work: Callable[[], object]) -> None:
        """Calls `work` in a later slice. It has to `spend` its own time."""
        self._deferred.append((work, clocks.monotonic()))
        self.renew_slice_soon()

    def renew_slice_soon(self) -> None:
        if not self._is_renewal_scheduled:
            self._is_renewal_scheduled = True
            asyncio.get_running_loop().call_soon(self._run_slice)

    def _run_slice(self) -> None:
        self._is_renewal_scheduled = False
        if self.backlog.needs_long_queue:
            self.slice_left = self.scheduler.bulk_slice_seconds
        else:
            self.slice_left = self.scheduler.slice_seconds
        if self._deferred:
            self.scheduler.record_waiting(self)
        now = clocks.monotonic()
        # Work that defers itself again runs in the next slice, however little time it has spent.
        for _ in range(len(self._deferred)):
            if self.slice_left <= 0:
                threads.yield_gil()
                return  # Whoever has used the slice up has scheduled the next one.
            work, since = self._deferred.popleft()
            self.waited_seconds += now - since
            _run(work)

    # The window.

    def enqueue(self, flow: Flow) -> None:
        self.flows[flow] = None
        if not self.is_window_limited:
            self.start_soon()

    def start_soon(self) -> None:
        self.is_window_limited = False
        if not self._is_start_scheduled:
            self._is_start_scheduled = True
            self.defer(self._start_waiting)

    def _start_waiting(self) -> None:
        """Starts requests until the window is full or the time slice has ended."""
        began = clocks.monotonic()
        now = began
        slice_end = began + self.slice_left
        while self.flows and self.has_room and now <= slice_end:
            flow = next(iter(self.flows))
            if flow.credit <= 0:
                flow.credit += QUANTUM
                self.flows.move_to_end(flow)
            elif flow.waiting:
                self._start_next(flow, now)
                now = clocks.monotonic()
            if not flow.waiting:
                del self.flows[flow]
        self.spend(now - began)
        self._is_start_scheduled = False
        if self.flows and self.has_room:
            self.start_soon()
        elif self.flows:
            self.is_window_limited = True
            self.scheduler.busy.set()
        self._expire_soon()

    def _start_next(self, flow: Flow, now: float) -> None:
        ticket, start = flow.waiting.popitem(last=False)
        ticket.waited_seconds = now - ticket.since
        self.waited_seconds += ticket.waited_seconds
        if ticket.waited_seconds < _LATE_SECONDS:
            ticket.time_out = None
        elif ticket.time_out is not None:
            self.late[ticket] = None
        ticket.since = now
        ticket.is_waiting = False
        self.running[ticket] = None
        self.window_cost += ticket.cost
        self.scheduler.cost_in_flight += ticket.cost
        flow.running += 1
        if not flow.used:
            self.scheduler.record_active(flow)
        flow.used += ticket.cost
        _run(start)
        flow.credit -= min(ticket.cost, MIN_HOLD_SECONDS)

    def _expire_soon(self) -> None:
        if (self.flows or self.late) and not self._is_expiry_scheduled:
            self._is_expiry_scheduled = True
            asyncio.get_running_loop().call_later(_EXPIRY_CHECK_SECONDS, self._expire)

    def _expire(self) -> None:
        """Frees the places that were held too long, and fails the requests that are overdue."""
        self._is_expiry_scheduled = False
        now = clocks.monotonic()
        cutoff = now - MIN_HOLD_SECONDS - _SLOWDOWN * self.scheduler.window
        for ticket in list(self.running):
            if ticket.since + _SLOWDOWN * ticket.cost <= cutoff:
                ticket.leave_window()
        for ticket in list(self._overdue(now)):
            if time_out := ticket.time_out:
                ticket.release()
                _run(time_out)
        if self.flows:
            self.start_soon()
        self._expire_soon()

    def _overdue(self, now: float) -> Iterator[Ticket]:
        timeout = self.scheduler.timeout_seconds
        for ticket in self.late:
            if ticket.waited_seconds + now - ticket.since >= timeout:
                yield ticket
        for flow in self.flows:
            for ticket in flow.waiting:
                if now - ticket.since < _LATEST_START * timeout:
                    break
                yield ticket


def _run(work: Callable[[], object]) -> None:
    """Calls `work`, and logs any exception.

    One connection's error must not stop the queue of the others.
    """
    try:
        work()
    except Exception:
        log.exception("a request failed")
