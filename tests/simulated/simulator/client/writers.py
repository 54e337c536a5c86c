"""Applications that write, and check that each outcome which they were told is true."""

import asyncio
import itertools
from collections import Counter

from tests.simulated.simulator.client.application import Application
from tests.simulated.simulator.client.cancelling import Cancelled
from tests.simulated.simulator.client.scene import DATA

COUNTER = f"{DATA}counter"
LONG_TTL = 10_000


class Writer(Application):
    """Sends every kind of write. Each has an effect by which it can be found in the history."""

    instances = 2

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._claims = []
        """Pairs the effect of each write with the numbers of times that it may have happened."""

    async def work(self):
        started = self.scene.seconds
        plan = self.scene.plan
        of_api = {2: [self._append], 3: [self._revoke, self._write_several]}
        writes = [self._put, self._delete, *of_api[plan.api]]
        if plan.api == 3 and plan.conflicts:
            writes.append(self._draw_number)
        await self.rng.choice(writes)()
        self.worked_at = started

    def check(self):
        effects = Counter()
        for history in self.scene.histories:
            changes = history.changes(DATA)
            effects.update(each.key if each.value is None else each.value for each in changes)
            numbers = [int(each.value.split()[0]) for each in history.changes(COUNTER)]
            is_counting = numbers == list(range(1, len(numbers) + 1))
            self.require(is_counting, "writes_happen_once", f"the counter was {numbers}")
        for effect, allowed in self._claims:
            details = f"{effect} happened {effects[effect]} times, not one of {allowed}"
            self.require(effects[effect] in allowed, "writes_happen_once", details)

    async def _send(self, effect, coroutine):
        """Sends a write. `effect` is the value that it writes, or the key that it deletes."""
        try:
            result = await self.call(coroutine)
        except self.failures as error:
            is_open = isinstance(error, self.scene.errors.OutcomeUnknown | Cancelled)
            self._claims.append((effect, {0, 1} if is_open else {0}))
            self.trace(f"{effect}: {type(error).__name__} {error}")
            self.count("write with an unknown outcome" if is_open else "write rejected")
            raise
        self._claims.append((effect, {1}))
        self.count("write acknowledged")
        return result

    async def _put(self, key=None, **options):
        value = self.scene.unique()
        put = self.client.put if self.scene.plan.api == 3 else self.client.set
        await self._send(value, put(key or f"{DATA}{self.rng.randrange(4)}", value, **options))

    async def _append(self):
        value = self.scene.unique()
        await self._send(value, self.client.create_in_order(f"{DATA}queue", value))

    async def _delete(self):
        key = f"{DATA}{self.scene.unique()}"
        history = self.scene.history
        await self._put(key)
        await self._remove(key, history, self.client.delete(key))

    async def _revoke(self):
        key = f"{DATA}{self.scene.unique()}"
        history = self.scene.history
        lease = await self.call(self.client.grant(LONG_TTL))
        await self._put(key, lease=lease)
        await self._remove(key, history, self.client.revoke(lease))

    async def _remove(self, key, history, coroutine):
        await self._send(key, coroutine)
        if history is not self.scene.history:  # The key was in a cluster that is gone.
            self._claims.pop()

    async def _write_several(self):
        """Makes a revision with several events."""
        value = self.scene.unique()

        async def commit():
            async with self.client.txn() as txn:
                txn.put(f"{DATA}a", value)
                txn.put(f"{DATA}b", f"with {value}")

        await self._send(value, commit())

    async def _draw_number(self):
        token = self.scene.unique()

        async def draw(txn):
            counter = await txn.get(COUNTER)
            await asyncio.sleep(self.rng.choice((0, 0.5)))  # Conflicts need time.
            number = int(counter.text.split()[0]) + 1 if counter else 1
            txn.put(COUNTER, f"{number} {token}")
            txn.put(f"{DATA}drawn", token)
            return number

        await self._send(token, self.client.transact(draw))


class Keeper(Application):
    """Keeps a key alive with a value that counts up, and now and then starts over with another."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._key = None
        self._value = 0

    async def work(self):
        key = f"/services/{self.scene.unique()}"
        self._value = 0
        await self.call(self._serve(key), has_deadline=False)

    def has_recovered(self, since):
        change = self.scene.history.latest.get(self._key)
        return change is not None and change.value == str(self._value)

    def check(self):
        for history in self.scene.histories:
            changes = sorted(history.changes("/services/"), key=lambda change: change.key)
            for earlier, later in itertools.pairwise(changes):
                # A delayed write may create a key that was lost, and the next refresh corrects it.
                if later.key == earlier.key and earlier.value and later.value:
                    self.require(int(later.value) >= int(earlier.value), "last_value_wins", later)

    async def _serve(self, key):
        async with self.client.keep(key, "0", ttl=self.scene.plan.ttl) as keep:
            self._key = key
            while self.scene.has_faults and self.rng.random() > 0.03:
                await asyncio.sleep(self.rng.uniform(0, 1))
                self._value += 1
                await self._set(keep)
            if not self.scene.has_faults:
                await asyncio.Event().wait()

    async def _set(self, keep):
        """Even a `set` that fails or is cancelled has stated the wanted value."""
        setting = asyncio.ensure_future(keep.set(str(self._value)))
        await asyncio.sleep(0)
        try:
            await self.call(setting)
        except self.failures as error:
            self.trace(f"set({self._value}): {type(error).__name__} {error}")
        else:
            self.count("kept value set")
