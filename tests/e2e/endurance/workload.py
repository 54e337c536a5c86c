"""Loads one API at a fixed rate, and checks what its clients have seen so far."""

import asyncio
import base64
import contextlib
import itertools
import random
import time
from collections import Counter
from collections.abc import Coroutine, Iterator
from typing import Any, Final

from msgspec.structs import replace

from tests.e2e.endurance.apis import V2, V3, Api, Keys, summary
from tests.e2e.endurance.site import PATIENCE_SECONDS, USER, Site, eventually
from tests.e2e.faults import checks
from tests.e2e.faults.checks import Verdict
from tests.e2e.faults.history import History, Hold, UniqueWrite, WatchLog
from vard_http.client import ClientError, ClusterUnavailable

WATCHED: Final = f"{USER}/watched"
DIRECTORY: Final = f"/{WATCHED}/"
"""Its keys are never deleted, so the newest of them says which moment a read shows."""

TTL_SECONDS: Final = 5

LARGE_BYTES: Final = {"v2": 3_000, "v3": 48_000}
"""One such value a second fills the Raft log and the key history in about 35 minutes."""


class Workload:
    """Runs writers, watchers, lock holders and a lease holder, each with a client of its own."""

    def __init__(self, api: type[V2] | type[V3], site: Site, rng: random.Random) -> None:
        self.name = api.name
        self.history = History()
        self.errors: Counter[str] = Counter()
        self._api = api
        self._site = site
        self._rng = rng
        self._expiry_times: list[float] = []
        self._early_expiries: list[str] = []
        self._first_members = itertools.cycle(range(len(site.members)))
        self._clients: list[Api] = []
        self._stopping = False

    def connect(self, user: str = USER) -> Api:
        """Returns a new client of all members. Each one tries another member first."""
        first = next(self._first_members)
        members = self._site.members[first:] + self._site.members[:first]
        self._clients.append(self._api(**self._site.access(self.name, *members, user=user)))
        return self._clients[-1]

    def watchers(self) -> list[Coroutine[Any, Any, None]]:
        """Returns coroutines that never end. Call it after the first write."""
        since = self.history.unique_writes[0].index
        self.history.watched = [WatchLog(f"w{number} {WATCHED}", since) for number in (1, 2)]
        return [self._watch(self.connect(), log) for log in self.history.watched]

    def workers(self) -> list[Coroutine[Any, Any, None]]:
        """Returns coroutines that end after `stop`."""
        return [
            self._write(self.connect(), "small", keys=200, size=30, pause=0.5),
            self._write(self.connect(), "large", keys=10, size=LARGE_BYTES[self.name], pause=1),
            self._write(self.connect(), "kept", keys=10**9, size=30, pause=5),
            self._contend(self.connect(), "a"),
            self._contend(self.connect(), "b"),
            self._hold_leases(self.connect()),
        ]

    def stop(self) -> None:
        self._stopping = True

    async def close(self) -> None:
        for api in self._clients:
            await api.client.close()

    async def mark(self, name: str) -> None:
        """Writes a key, and repeats that until it is acknowledged. Raises Stuck."""
        api = self.connect()
        await eventually(f"{self.name} takes a write", lambda: self._put(api, name, name))

    @property
    def acknowledged(self) -> int:
        """Returns the highest index of an acknowledged write."""
        return max(write.index for write in self.history.unique_writes)

    async def _put(self, api: Api, name: str, value: str) -> int:
        invoked = time.monotonic()
        index = await api.put(DIRECTORY + name, value)
        write = UniqueWrite(DIRECTORY + name, summary(value), invoked, time.monotonic(), index)
        self.history.unique_writes.append(write)
        return index

    @contextlib.contextmanager
    def _counting_errors(self) -> Iterator[None]:
        """An error proves nothing. The checks require progress instead."""
        try:
            yield
        except ClientError as error:
            detail = "" if isinstance(error, ClusterUnavailable) else f": {str(error)[:60]}"
            self.errors[type(error).__name__ + detail] += 1

    async def _write(self, api: Api, name: str, *, keys: int, size: int, pause: float) -> None:
        for number in itertools.count():
            if self._stopping:
                return
            filling = base64.urlsafe_b64encode(self._rng.randbytes(size * 3 // 4)).decode()
            with self._counting_errors():
                await self._put(api, f"{name}/{number % keys}", f"{name}.{number} {filling}")
            await asyncio.sleep(pause)

    async def _watch(self, api: Api, log: WatchLog) -> None:
        """Uses a single watch for the whole run, because the client promises to resume it."""
        while True:
            try:
                async for event in api.watch(DIRECTORY, log.since):
                    log.events.append(event)
                    log.reached = event.index
            except ClusterUnavailable:
                if log.events:
                    raise
            await asyncio.sleep(1)

    async def _contend(self, api: Api, name: str) -> None:
        holds = self.history.long_holds.setdefault("lock", [])
        while not self._stopping:
            lock = api.client.lock("one", ttl=TTL_SECONDS, prefix=f"/{USER}/locks")
            with self._counting_errors():
                async with lock:
                    acquired = now = time.monotonic()
                    until = now + self._rng.choice([1, 1, 2, 3 * TTL_SECONDS])
                    position = len(holds)
                    holds.append(Hold(name, lock.fencing_index, acquired, expires=0))
                    # The clock is read first, so the lock was still held at `now`.
                    while lock.held and now < until and not self._stopping:
                        holds[position] = replace(holds[position], expires=now)
                        await asyncio.sleep(0.1)
                        now = time.monotonic()
            await asyncio.sleep(0.5)

    async def _hold_leases(self, api: Api) -> None:
        for number in itertools.count():
            if self._stopping:
                return
            with self._counting_errors():
                await self._hold_lease(api, f"/{USER}/leases/{number}")
            await asyncio.sleep(1)

    async def _hold_lease(self, api: Api, key: str) -> None:
        """Renews a key a few times and abandons it. It must expire, and not before its time."""
        renewed = time.monotonic()
        renew = await api.put_expiring(key, TTL_SECONDS)
        for _ in range(self._rng.randrange(6)):
            await asyncio.sleep(1)
            sent = time.monotonic()
            with self._counting_errors():
                await renew()
                renewed = sent

        async def has_expired() -> bool:
            return not await api.exists(key)

        await eventually(f"{key} expires in {self.name}", has_expired)
        self._expiry_times.append(time.monotonic())
        if (lasted := time.monotonic() - renewed) < TTL_SECONDS:
            self._early_expiries.append(f"{key} was gone {lasted:.2f} s after its renewal")

    async def check_keys(self, where: str, found: Keys, at_least: int) -> Verdict:
        """Checks that `found` is what the events add up to, at an index of `at_least` or more."""
        name = f"{where} has every acknowledged write"
        moment = max([at_least, *(index for _, index in found.values())])
        log = self.history.watched[0]

        async def has_arrived() -> bool:
            return log.reached >= moment

        await eventually(f"the {self.name} watch reaches {moment}", has_arrived)
        latest = {event.key: event for event in log.events if event.index <= moment}
        writes = [UniqueWrite(e.key, e.value or "", 0, 0, e.index) for e in latest.values()]
        return replace(checks.acknowledged_writes_survive(writes, found), name=name)

    def check_history(self) -> list[Verdict]:
        """Returns the verdicts that need no request."""
        history = self.history
        writes = history.unique_writes
        seen = {event.index: event.value for event in history.watched[0].events}
        changed = [
            f"{write.key} at {write.index} is {seen[write.index]}, not {write.value}"
            for write in writes
            if seen.get(write.index, write.value) != write.value
        ]
        return [
            checks.watches_complete(history.watched, [], {w.index: w.key for w in writes}),
            checks.expect_none("events have the written values", changed, f"{len(writes)} writes"),
            replace(checks.long_holds_exclusive(history.long_holds), name="a lock has one holder"),
            checks.expect_none(
                "no key expires early", self._early_expiries, f"{len(self._expiry_times)} expired"
            ),
            checks.expect_none("the clients make progress", self._stalls(), "all"),
        ]

    def acknowledged_long_ago(self) -> int:
        """Returns the highest index that every watcher and copy has had time to receive."""
        long_ago = time.monotonic() - PATIENCE_SECONDS
        writes = self.history.unique_writes
        return max((w.index for w in writes if (w.returned or 0) < long_ago), default=0)

    def _stalls(self) -> list[str]:
        writes = self.history.unique_writes
        holds = self.history.long_holds.get("lock", [])
        due = self.acknowledged_long_ago()
        stalls = [
            f"{log.watcher} is stuck at {log.reached}"
            for log in self.history.watched
            if log.reached < due
        ]
        successes = {
            "write": writes[-1].invoked,
            "lock": max([writes[0].invoked, *(hold.expires for hold in holds)]),
            "expiry": max([writes[0].invoked, *self._expiry_times]),
        }
        return stalls + [
            f"no {what} for {PATIENCE_SECONDS:g} s"
            for what, last in successes.items()
            if time.monotonic() - last > PATIENCE_SECONDS and not self._stopping
        ]
