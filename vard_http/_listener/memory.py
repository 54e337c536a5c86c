"""Limits the memory that all clients hold in requests and unread responses.

| usage is above          | consequence                                                  |
| ----------------------- | ------------------------------------------------------------ |
| a quarter of the budget | large responses wait in a queue until memory is released     |
| half of the budget      | large requests are rejected; streams that cannot wait end    |
| the budget              | connections are closed                                       |

Because reads are delayed first, they never cause a write to be rejected. While anything is delayed
or rejected, unread HTTP/2 streams are reset, and then the connections of stalled clients are
closed. A client that keeps sending and reading is disconnected only if that has not freed enough.

The large response to an executed v2 write waits only while both of the first two rows apply, and
then ahead of all reads. The addresses take turns.

Reclaimable memory, which its owner can free at any time, counts only towards the last row.

If one address causes the shortage, the first two rows do not apply to clients that hold little.
"""

import asyncio
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable
from typing import Final, Protocol

import msgspec

from vard_http._listener.charges import Charges
from vard_http._listener.fairness.shares import Budget, SharePolicy
from vard_http._util.logger import Logger

log = Logger("wire")

DEFAULT_BUDGET_BYTES: Final = 256 << 20

MIN_BUDGET_REQUESTS: Final = 8
"""The budget is at least this multiple of --max-request-bytes.

Only half of it is open to large requests, and one exists as base64, decoded and as a log entry.
"""

LARGE_CALL_BYTES: Final = 8 << 10
"""A request that takes more memory is always counted, and is rejected while memory is short."""

CALL_OVERHEAD_BYTES: Final = 2 << 10
"""A call takes about this much memory besides its request and response."""

_HEADROOM_DIVISOR: Final = 16

_HEAVY_DIVISOR: Final = 8
"""An address with more than this fraction of the budget is to blame for a shortage."""

_LIGHT_DIVISOR: Final = 32
"""An address with less than this fraction is then spared."""

CHECK_INTERVAL_SECONDS: Final = 1.0

STALL_TIMEOUT_SECONDS: Final = 3.0
"""A client counts as stalled if it could have made progress for this long but has not."""

STARVATION_TIMEOUT_SECONDS: Final = 15.0
"""If no waiting response has been resumed for this long, the largest connections are closed."""


class Abortable(Protocol):
    """Represents a connection that can be closed to free its memory."""

    def abort(self) -> None:
        """Closes the connection immediately."""


class Reservation(Abortable):
    """Owns memory that outlives its connection, such as a proposal that is not yet applied."""

    def abort(self) -> None:
        """Does nothing, because there is no connection to close."""


type UnreadStreams = Callable[[], Iterable[tuple[int, Callable[[], None]]]]
"""Lists the size of each stalled stream of a connection, with a function that resets it."""


class _Usage(msgspec.Struct):
    """Records the memory of one connection. Times are seconds on the event loop's clock."""

    size: int = 0
    backlog: int = 0
    """Counts the part of `size` that waits for the client rather than for this member."""
    last_progress: float = 0.0
    deadline: float | None = None
    """The client must have sent more of its request by this time."""
    closing: bool = False
    """True if the connection was aborted, so that its memory is about to be released."""
    address: str = ""
    """Is empty if no single client owns the memory."""


class MemoryBudget:
    """Tracks the bytes that connections buffer, and keeps their sum below `limit`."""

    def __init__(
        self, limit: int = DEFAULT_BUDGET_BYTES, shares: SharePolicy | None = None
    ) -> None:
        self.shares = shares or SharePolicy()
        """The other budgets of the same clients use it too."""
        self._by_address: Counter[str] = Counter()
        self._heavy: dict[str, None] = {}
        self.limit = limit
        self.abandoned = Charges()
        self.unread_streams: dict[Abortable, UnreadStreams] = {}
        """Connections with unsent data on their streams register here."""
        self.reclaimable_bytes = 0
        """Is not part of `used_bytes`. See `set_reclaimable`."""
        self._reclaimable: dict[Callable[[], object], int] = {}
        self._is_reclaim_due = False
        self._reserved_bytes = 0
        self._backlog_bytes = 0
        self._closing_bytes = 0
        self._usage: dict[Abortable, _Usage] = {}
        self._waiting: OrderedDict[Callable[[], object], None] = OrderedDict()
        self._waiting_writes: dict[str, deque[Callable[[], object]]] = {}
        """Has a queue for each address, in the order of their turns."""
        self._last_wakeup = 0.0
        """Records when a waiter was last woken, or when the first one started to wait."""
        self._waking = False
        self._timer: asyncio.TimerHandle | None = None

    @property
    def used_bytes(self) -> int:
        return self._reserved_bytes + self.abandoned.size

    @property
    def is_used_up(self) -> bool:
        """Returns whether usage and reclaimable memory together exceed the budget."""
        return self.used_bytes - self._closing_bytes + self.reclaimable_bytes > self.limit

    @property
    def saturated(self) -> bool:
        """Returns whether the requests that wait for this member alone use half of the budget."""
        return self.used_bytes - self._backlog_bytes > self.limit // 2

    @property
    def under_pressure(self) -> bool:
        """Returns whether more than half of the budget is used."""
        return self.used_bytes > self.limit // 2

    def rejects_large_request(self, *, is_held_back: bool, address: str = "") -> bool:
        """Returns whether memory is too scarce to accept a large request from this client.

        A client that is held back is rejected a little sooner, which leaves room for others.
        """
        headroom = self.limit // _HEADROOM_DIVISOR if is_held_back else 0
        return self.used_bytes > self.limit // 2 - headroom and not self.spares(address)

    def spares(self, address: str) -> bool:
        """Returns whether a client is exempt from a shortage. Ask only during one."""
        self._blame_heavy()
        light_bytes = self.limit // _LIGHT_DIVISOR
        return (
            self.shares.is_enabled
            and bool(self._heavy)
            and bool(address)
            and self._by_address[address] < light_bytes
            and self.used_bytes < self.limit - light_bytes
        )

    def _blame_heavy(self) -> None:
        for address in self._heavy:
            self.shares.record(Budget.BUFFERS, address)

    def delays(self, address: str) -> bool:
        """Returns whether a client's large responses must wait."""
        return self.congested and not self.spares(address)

    @property
    def congested(self) -> bool:
        """Returns whether large responses must wait. See `when_uncongested`."""
        return self._backlog_bytes > self.limit // 4

    def counted_bytes(self, response_bytes: int) -> int:
        """Returns how much of a long response counts: at most what delays further ones.

        So a client that keeps reading also gets a response that is larger than the budget.
        """
        return min(response_bytes, self.limit // 4 + 1)

    def when_uncongested(self, wake: Callable[[], object]) -> None:
        """Calls `wake` once the congestion has ended. Waiters are woken in order of arrival."""
        self._start_waiting()
        self._waiting[wake] = None
        self._wake_soon()

    def when_write_may_respond(self, wake: Callable[[], object], address: str) -> None:
        """Calls `wake` ahead of all reads, and during a congestion too unless memory is short."""
        self._start_waiting()
        self._waiting_writes.setdefault(address, deque()).append(wake)
        self._wake_soon()

    def _start_waiting(self) -> None:
        if not (self._waiting or self._waiting_writes):
            self._last_wakeup = asyncio.get_running_loop().time()

    def stop_waiting(self, wake: Callable[[], object]) -> None:
        """Undoes `when_uncongested`, so that the queue does not keep an ended call alive."""
        self._waiting.pop(wake, None)

    async def uncongested(self, address: str = "") -> None:
        """Waits until the congestion has ended."""
        while self.delays(address):
            woken = asyncio.Event()
            self.when_uncongested(woken.set)
            try:
                await woken.wait()
            finally:
                self.stop_waiting(woken.set)

    def can_reserve(self, size: int, *, low_priority: bool = False, address: str = "") -> bool:
        """Returns whether `size` more bytes fit. A `low_priority` caller gets half the budget."""
        needed = self.used_bytes + size
        if needed <= self.limit // 2:
            return True
        if low_priority:
            return self.spares(address) and needed <= self.limit
        leaves_headroom = needed <= self.limit - self.limit // _HEADROOM_DIVISOR
        if self.shares.is_enabled and address in self._heavy and not leaves_headroom:
            self.shares.record(Budget.BUFFERS, address)
            return False
        return needed <= self.limit

    def reserve(
        self,
        connection: Abortable,
        size: int,
        timeout: float | None,
        *,
        restart_timeout: bool = False,
        server_bytes: int = 0,
        progressed: bool = False,
        address: str = "",
    ) -> bool:
        """Sets a connection's usage to `size` bytes. Returns False if nothing is left to track.

        A `timeout` means that the server waits for input, and closes the connection after that many
        seconds. It runs from the first call that gave one, or from now with `restart_timeout`.
        `server_bytes` is the part of `size` that waits for this member, not for the client.
        `progressed` says that the client has sent or read a substantial amount.
        """
        if not size and timeout is None:
            self.release(connection)
            return False
        usage = self._usage.get(connection)
        if usage is None:
            usage = self._usage[connection] = _Usage(address=address)
        if usage.closing:
            return True
        loop = asyncio.get_running_loop()
        if progressed or not usage.backlog:
            usage.last_progress = loop.time()
        self._resize(usage, size, size - server_bytes)
        if timeout is None:
            usage.deadline = None
        elif restart_timeout or usage.deadline is None:
            usage.deadline = loop.time() + timeout
        if self.used_bytes > self.limit:
            self._close_stalled(self.limit)
            self._close_largest(self.limit)
        if self._reclaimable:
            self._reclaim_soon()
        if self._timer is None:
            self._timer = loop.call_later(CHECK_INTERVAL_SECONDS, self._tick)
        return True

    def release(self, connection: Abortable) -> None:
        """Releases all memory reserved for a connection."""
        usage = self._usage.pop(connection, None)
        if usage is not None:
            self._closing_bytes -= usage.size if usage.closing else 0
            self._resize(usage, 0, 0)

    def set_reclaimable(self, reclaim: Callable[[], object], size: int) -> None:
        """Sets the size of the memory that `reclaim` can free. It may fill what is unused.

        `reclaim` is called when the budget `is_used_up`. That happens in a callback of its own, so
        it interrupts neither a write nor a reservation.
        """
        self.reclaimable_bytes += size - self._reclaimable.pop(reclaim, 0)
        if size:
            self._reclaimable[reclaim] = size
            self._reclaim_soon()

    def _reclaim_soon(self) -> None:
        if self.is_used_up and not self._is_reclaim_due:
            self._is_reclaim_due = True
            asyncio.get_running_loop().call_soon(self._reclaim)

    def _reclaim(self) -> None:
        self._is_reclaim_due = False
        for reclaim in list(self._reclaimable):
            reclaim()

    def is_stalled(self, connection: Abortable) -> bool:
        """Returns whether the member has waited STALL_TIMEOUT_SECONDS for a client's progress."""
        usage = self._usage.get(connection)
        cutoff = asyncio.get_running_loop().time() - STALL_TIMEOUT_SECONDS
        return usage is not None and usage.backlog > 0 and usage.last_progress <= cutoff

    def _resize(self, usage: _Usage, size: int, backlog: int) -> None:
        self._reserved_bytes += size - usage.size
        self._backlog_bytes += backlog - usage.backlog
        if address := usage.address:
            held = self._by_address.pop(address, 0) + size - usage.size
            if held:
                self._by_address[address] = held
            if held > self.limit // _HEAVY_DIVISOR:
                self._heavy[address] = None
            elif address in self._heavy:
                del self._heavy[address]
        usage.size = size
        usage.backlog = backlog
        if self._waiting or self._waiting_writes:
            self._wake_soon()

    def _next_writer(self) -> str | None:
        """Returns the address whose write may respond now, if there is one.

        A spared client may go on writing large values. If its responses waited, the values that
        they show would pile up.
        """
        if not (self.congested and self.under_pressure):
            return next(iter(self._waiting_writes), None)
        for address in self._waiting_writes:
            if address and self._by_address[address] < self.limit // _LIGHT_DIVISOR:
                return address if self.spares(address) else None
        return None

    @property
    def _may_wake(self) -> bool:
        if self._waiting_writes:
            return self._next_writer() is not None
        return bool(self._waiting) and not self.congested

    def _wake_soon(self) -> None:
        if not self._waking and self._may_wake:
            self._waking = True
            asyncio.get_running_loop().call_soon(self._wake)

    def _wake(self) -> None:
        """Wakes a single waiter, because its response may cause congestion again."""
        self._waking = False
        if not self._may_wake:
            return
        if not (self.congested and self.under_pressure):  # A spared client's turn frees nothing.
            self._last_wakeup = asyncio.get_running_loop().time()
        address = self._next_writer()
        if address is None:
            wake, _ = self._waiting.popitem(last=False)
        else:
            writes = self._waiting_writes.pop(address)
            wake = writes.popleft()
            if writes:
                self._waiting_writes[address] = writes
        wake()
        self._wake_soon()

    def _reset_unread_streams(self) -> None:
        """Resets the largest ones until the backlog is well below the point of congestion."""
        streams = [stream for unread in self.unread_streams.values() for stream in unread()]
        for size, reset in sorted(streams, key=lambda stream: -stream[0]):
            if self._backlog_bytes <= self.limit // 8:
                break
            log.debug("client buffers exceed the memory budget: resetting a stream", unread=size)
            reset()

    def _close_stalled(self, target: int) -> None:
        """Closes stalled connections, longest stalled first, until usage is at most `target`."""
        stalled = [item for item in self._usage.items() if self.is_stalled(item[0])]
        self._close_until(target, sorted(stalled, key=lambda item: item[1].last_progress))

    def _close_largest(self, target: int) -> None:
        self._close_until(target, sorted(self._usage.items(), key=lambda item: -item[1].size))

    def _close_until(self, target: int, candidates: list[tuple[Abortable, _Usage]]) -> None:
        for connection, usage in candidates:
            if self.used_bytes - self._closing_bytes <= target:
                break
            if not self._closing_bytes:
                log.warning(
                    "client buffers exceed the memory budget: closing connections",
                    limit=self.limit,
                )
            self._close(connection, usage)

    def _close(self, connection: Abortable, usage: _Usage) -> None:
        if not usage.closing and connection in self._usage:
            usage.closing = True
            self._closing_bytes += usage.size
            connection.abort()

    def _tick(self) -> None:
        """Closes the connections that have timed out or that keep other responses waiting."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        for connection, usage in list(self._usage.items()):
            if usage.deadline is not None and usage.deadline < now:
                self._close(connection, usage)
        if self.congested or self.under_pressure:
            self._blame_heavy()
            self._reset_unread_streams()
        if self._waiting or self.under_pressure:
            self._close_stalled(self.limit // 4)
        has_waiters = self._waiting or self._waiting_writes
        if has_waiters and now - self._last_wakeup >= STARVATION_TIMEOUT_SECONDS:
            # Congestion ends when the backlog alone is down to a quarter of the budget.
            self._close_largest(self.limit // 4 + self.used_bytes - self._backlog_bytes)
        self._timer = loop.call_later(CHECK_INTERVAL_SECONDS, self._tick) if self._usage else None
