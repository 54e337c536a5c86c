"""Keeps one client from using up a budget that all share, and names the client that tries.

A client may take all but a small part of what the others have left. So one that is alone loses
little, and each further one still finds room.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from enum import StrEnum
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("wire")

REPORTED_SECONDS: Final = 60.0

_MAX_REPORTED: Final = 100

_ADDRESS_DIVISOR: Final = 16
"""An address leaves this fraction of a budget to other addresses."""

_CONNECTION_DIVISOR: Final = 8
"""A connection leaves more, for the other programs on its host."""

_BLAME_DIVISOR: Final = 8
"""A client with a smaller fraction of a budget is not the reason why that is full."""

_MIN_SHARED_SLOTS: Final = 4

_ORDINARY_SCANS: Final = 8
"""A client is not named for this many at once, which a page of the web UI may ask for."""


class Budget(StrEnum):
    """Names the budgets that clients share. The values are labels of a metric."""

    CONNECTIONS = "connections"
    BUFFERS = "buffers"
    READ_MEMORY = "read-memory"
    V3_WATCHES = "v3-watches"
    V2_WATCHES = "v2-watches"
    LEASE_QUERIES = "lease-queries"
    PASSWORD_CHECKS = "password-checks"
    SNAPSHOTS = "snapshots"
    HASHES = "hashes"
    JSON_CALLS = "json-calls"
    SCANS = "scans"


class _Refusal(NamedTuple):
    at: float
    still_holds: Callable[[], bool]


class SharePolicy:
    """Says whether a member's clients have shares, and remembers who has reached one."""

    def __init__(self, *, is_enabled: bool = False) -> None:
        self.is_enabled = is_enabled
        self._refusals: dict[tuple[Budget, str], _Refusal] = {}

    def record(
        self, budget: Budget, address: str, still_holds: Callable[[], bool] = lambda: False
    ) -> None:
        """Names a client for REPORTED_SECONDS, and beyond that while it `still_holds` its share."""
        key = (budget, address or "unix")
        now = clocks.monotonic()
        last = self._refusals.get(key)
        if last is None and len(self.reached()) >= _MAX_REPORTED:
            return
        if last is None or now - last.at >= REPORTED_SECONDS:
            log.warning("a client has reached its share", budget=budget.value, address=key[1])
        self._refusals[key] = _Refusal(now, still_holds)

    def reached(self) -> list[tuple[Budget, str]]:
        cutoff = clocks.monotonic() - REPORTED_SECONDS
        self._refusals = {
            key: refusal
            for key, refusal in self._refusals.items()
            if refusal.at > cutoff or refusal.still_holds()
        }
        return list(self._refusals)


class Shares:
    """Counts what each client holds of a budget. A `limit` of 0 means none."""

    def __init__(self, budget: Budget, limit: int, policy: SharePolicy | None) -> None:
        self._budget = budget
        self._limit = limit
        self._policy = policy or SharePolicy()
        self._used = 0
        self._by_address: Counter[str] = Counter()
        self._by_connection: Counter[str] = Counter()

    def take(self, address: str, amount: int = 1, connection: str = "") -> bool:
        """Takes `amount` of the budget for a client, and returns True.

        Returns False, and takes nothing, if that would exceed the client's share.
        """
        free = self._limit - self._used
        # No share is reached while more is free than any client has to leave.
        is_scarce = self._limit > 0 and free - amount < self._limit // _CONNECTION_DIVISOR
        if is_scarce and free - amount < self._left_for_others(address, connection):
            self._blame(address)
            return False
        self._used += amount
        self._by_address[address] += amount
        if connection:
            self._by_connection[connection] += amount
        return True

    def give_back(self, address: str, amount: int = 1, connection: str = "") -> None:
        self._used -= amount
        _subtract(self._by_address, address, amount)
        if connection:
            _subtract(self._by_connection, connection, amount)

    def _left_for_others(self, address: str, connection: str) -> int:
        if not self._policy.is_enabled:
            return 0
        free = self._limit - self._used
        by_address = (free + self._by_address[address]) // _ADDRESS_DIVISOR
        by_connection = (free + self._by_connection[connection]) // _CONNECTION_DIVISOR
        return max(by_address, by_connection) if connection else by_address

    def _blame(self, address: str) -> None:
        held = self._by_address[address]
        if held > self._limit // _BLAME_DIVISOR:
            self._policy.record(self._budget, address, lambda: self._by_address[address] > held / 2)


def _subtract(counts: Counter[str], key: str, amount: int) -> None:
    counts[key] -= amount
    if not counts[key]:
        counts.pop(key)


class Slots:
    """Works like a semaphore of which one address cannot hold all, unless it is very small.

    With `is_soft`, one address may hold the whole `limit`, and the slots for the others are added
    to it. That is for a limit which etcd has too, so that no client gets less than there.
    """

    def __init__(
        self, budget: Budget, limit: int, policy: SharePolicy | None, *, is_soft: bool = False
    ) -> None:
        self._budget = budget
        self._policy = policy or SharePolicy()
        self._share = limit
        for_others = max(1, limit // _ADDRESS_DIVISOR) if self._policy.is_enabled else 0
        if is_soft:
            limit += for_others
        elif limit >= _MIN_SHARED_SLOTS:
            self._share -= for_others
        self._all = asyncio.Semaphore(limit)
        self._by_address: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def acquire(self, address: str) -> Callable[[], None]:
        """Waits for a slot, and returns the function that frees it."""
        own = self._by_address.setdefault(address, asyncio.Semaphore(self._share))
        if own.locked():
            self._policy.record(self._budget, address, own.locked)
        await own.acquire()
        try:
            await self._all.acquire()
        except asyncio.CancelledError:
            own.release()
            raise

        def release() -> None:
            self._all.release()
            own.release()

        return release

    @asynccontextmanager
    async def hold(self, address: str) -> AsyncIterator[None]:
        release = await self.acquire(address)
        try:
            yield
        finally:
            release()


class ScanLock(asyncio.Lock):
    """Locks so that nobody waits behind more than one request of each other address."""

    def __init__(self, policy: SharePolicy) -> None:
        super().__init__()
        self._policy = policy
        self._requests: Counter[str] = Counter()
        self._by_address: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @asynccontextmanager
    async def hold(self, address: str) -> AsyncIterator[None]:
        owner = address if self._policy.is_enabled else ""
        own = self._by_address.setdefault(owner, asyncio.Lock())
        self._requests[address] += 1
        try:
            if self._requests[address] > _ORDINARY_SCANS:
                self._policy.record(Budget.SCANS, address)
            async with own, self:
                yield
        finally:
            _subtract(self._requests, address, 1)
