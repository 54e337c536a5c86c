"""Decides when the requests of one client start.

A client has two limits. Its *time slice* bounds what it does in one iteration of the event loop.
Its *window* bounds the cost of its requests in flight, and so the part of Raft's queues that is
ahead of another client's request. A request beyond either limit waits here, still encoded.

Each client has limits of its own, so the event loop serves the clients in turn. A client's
connections take turns by deficit round robin.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

import msgspec

from vard_http.net.fairness import costs
from vard_http.util import clocks, threads
from vard_http.util.logger import Logger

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


class ClientId(NamedTuple):
    user: str
    address: str


class Scheduler(Protocol):
    """What a queue needs of `scheduler.FairScheduler`, which documents these names."""

    window: float
    slice_seconds: float

    def record_active(self, flow: Flow) -> None: ...


class Ticket(msgspec.Struct, eq=False):
    """A request's place in the queue, and then in the window."""

    flow: Flow
    cost: float
    since: float
    """The monotonic time at which the request began to wait or to run."""
    is_waiting: bool = False
    uses_reserve: bool = False

    def wait(self, start: Callable[[], object]) -> None:
        """Calls `start` in the request's turn. It is required if the ticket `is_waiting`."""
        self.flow.waiting[self] = start
        self.flow.client.enqueue(self.flow)

    def add_cost(self, cost: float) -> None:
        """Corrects the estimate once the request has been decoded."""
        client = self.flow.client
        if self not in client.running:
            return
        self.cost += cost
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
        if self not in client.running:
            flow.waiting.pop(self, None)
            return
        del client.running[self]
        flow.running -= 1
        if self.uses_reserve:
            client.reserve_cost -= self.cost
        else:
            client.window_cost -= self.cost
        if client.is_window_limited:
            client.start_soon()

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
    """The requests of one connection."""

    __slots__ = ("client", "credit", "running", "used", "waiting")

    def __init__(self, client: ClientQueue) -> None:
        self.client = client
        self.waiting: OrderedDict[Ticket, Callable[[], object]] = OrderedDict()
        self.running = 0
        self.credit = QUANTUM
        self.used = 0.0
        """The cost of its requests in the scheduler's current period."""

    def request(self, cost: float, now: float) -> Ticket:
        """Returns the ticket for a complete request, which starts now unless it `is_waiting`."""
        client = self.client
        scheduler = client.scheduler
        ticket = Ticket(self, cost, now)
        if not client.flows and client.window_cost < scheduler.window:
            client.window_cost += cost
        elif not (self.running or self.waiting) and client.reserve_cost + cost <= RESERVE:
            ticket.uses_reserve = True
            client.reserve_cost += cost
        else:
            ticket.is_waiting = True
            return ticket
        client.running[ticket] = None
        self.running += 1
        if not self.used:
            scheduler.record_active(self)
        self.used += cost
        return ticket

    def spend(self, seconds: float) -> None:
        """Counts the time that a request has taken on the event loop."""
        client = self.client
        if seconds and not self.used:
            client.scheduler.record_active(self)
        # A pause of the process would make this connection look heavy, and so all others light.
        self.used += seconds if seconds < costs.REQUEST else costs.REQUEST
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
        self.slice_left = self.scheduler.slice_seconds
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
        while self.flows and self.window_cost < self.scheduler.window and now <= slice_end:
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
        if self.flows and self.window_cost < self.scheduler.window:
            self.start_soon()
        elif self.flows:
            self._wait_for_window()

    def _start_next(self, flow: Flow, now: float) -> None:
        ticket, start = flow.waiting.popitem(last=False)
        self.waited_seconds += now - ticket.since
        ticket.since = now
        ticket.is_waiting = False
        self.running[ticket] = None
        self.window_cost += ticket.cost
        flow.running += 1
        if not flow.used:
            self.scheduler.record_active(flow)
        flow.used += ticket.cost
        _run(start)
        flow.credit -= min(ticket.cost, MIN_HOLD_SECONDS)

    def _wait_for_window(self) -> None:
        self.is_window_limited = True
        if not self._is_expiry_scheduled:
            self._is_expiry_scheduled = True
            asyncio.get_running_loop().call_later(_EXPIRY_CHECK_SECONDS, self._expire)

    def _expire(self) -> None:
        """Frees the places of the requests that have held them too long. They keep running."""
        self._is_expiry_scheduled = False
        cutoff = clocks.monotonic() - MIN_HOLD_SECONDS - _SLOWDOWN * self.scheduler.window
        for ticket in list(self.running):
            if ticket.since + _SLOWDOWN * ticket.cost <= cutoff:
                ticket.release()
        if self.flows:
            self.start_soon()


def _run(work: Callable[[], object]) -> None:
    """One connection's error must not stop the queue of the others."""
    try:
        work()
    except Exception:
        log.exception("a request failed")
