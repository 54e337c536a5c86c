"""Applications that contend for a lock, and compare `held` and `lost` with the history."""

import asyncio
import contextlib

from tests.simulated.simulator.client.application import Application

LOCK = "/locks/job/"
MANY = "/many"

NOTICE_SECONDS = 0.5
"""Without faults, a holder learns within this time that the operator has deleted its key."""


class Contender(Application):
    """Takes a lock or wins an election, holds it for a while, and releases it."""

    instances = 3

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._lock = None

    async def work(self):
        hold = self.rng.choice((self._lock_in_block, self._lock_with_timeout, self._lead))
        await self.call(hold(), has_deadline=False)

    def sample(self):
        if self._lock is None or not self._lock.held:
            return
        key = self._lock.key
        history, lost_at = self._loss(key, self._lock.fencing_index)
        if lost_at is None:
            queue = [each for each in history.latest.values() if each.key.startswith(LOCK)]
            first = min(queue, key=lambda change: change.created)
            self.require(first.key == key, "one_holder", f"it has {key}, but {first} is first")
            return
        was_taken = lost_at <= self.scene.taken_until.get(key, 0) or lost_at == history.replaced_at
        self.require(was_taken, "one_holder", f"{key} has expired at {lost_at}, and is held")
        limit = NOTICE_SECONDS if self.scene.plan.is_calm else self.scene.plan.ttl
        is_recent = self.scene.seconds <= lost_at + limit
        self.require(is_recent, "losses_are_reported", f"{key} is gone since {lost_at}")

    def _loss(self, key, created):
        """Returns the history that has this key, and when the key was lost, or None."""
        for history in reversed(self.scene.histories):
            if deletion := history.deletions.get((key, created)):
                return history, deletion.seconds
            if key in history.latest and history.latest[key].created == created:
                return history, history.replaced_at
        return self.require(False, "one_holder", f"{key} never existed at {created}")

    def _new(self, make):
        self._lock = make("job", ttl=self.scene.plan.ttl, text=self.name, prefix="/locks")
        return self._lock

    async def _lock_in_block(self):
        async with self._new(self.client.lock):
            check_release = await self._hold()
        check_release()

    async def _lock_with_timeout(self):
        lock = self._new(self.client.lock)
        if await lock.acquire(timeout=self.rng.choice((0, 1, 20))):
            try:
                check_release = await self._hold()
            finally:
                await lock.release()
            check_release()

    async def _lead(self):
        async with self._new(self.client.election) as election:
            await election.campaign(self.name)
            check_release = await self._hold()
        check_release()

    async def _hold(self):
        """Waits, and returns a function that checks `lost` after the release."""
        lock = self._lock
        key, created = lock.key, lock.fencing_index
        self.trace(f"holds {key}")
        self.count("lock acquired")
        self.scene.on_acquired(self.process)
        self.worked_at = self.scene.seconds
        long = (1.5 * self.scene.plan.ttl,) if self.scene.has_faults else ()
        await asyncio.sleep(self.rng.choice((0.01, 0.3, 1, *long)))
        _, lost_at = self._loss(key, created)
        self.trace(f"releases {key}")

        def check_release():
            if lock.lost.is_set():
                self.count("lock lost")
                has_cause = not self.scene.plan.spares_locks or key in self.scene.taken_until
                self.require(has_cause, "losses_are_reported", f"needless: {lock.reason}")
            else:
                details = f"{key} was lost at {lost_at}, and released without `lost`"
                self.require(lost_at is None, "losses_are_reported", details)

        return check_release


class ManyHolders(Application):
    """Holds many locks, elections and kept keys with one client, for the whole run."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._held = set()
        self._losses = []

    async def work(self):
        async with asyncio.TaskGroup() as group:
            for number in range(self.scene.plan.holder_count):
                group.create_task(self._hold(number))

    async def _hold(self, number):
        ttl = self.scene.plan.ttl
        while True:
            with contextlib.suppress(*self.failures):
                if number % 10 == 0:
                    async with self.client.keep(f"{MANY}/kept{number}", "", ttl=ttl):
                        await asyncio.Event().wait()
                make = self.client.election if number % 10 == 1 else self.client.lock
                async with make(str(number), ttl=ttl, prefix=MANY) as lock:
                    if not lock.held:
                        await lock.campaign(self.name)
                    self._held.add(number)
                    await lock.lost.wait()
                    self._held.remove(number)
                    self._losses.append(f"{number}: {lock.reason}")
            await asyncio.sleep(1)

    def has_recovered(self, since):
        return len(self._held) == self.scene.plan.holder_count * 9 // 10

    def sample(self):
        if not self.scene.plan.spares_locks:
            return
        self.require(not self._losses, "holders_outlast_slowness", self._losses[:3])
        kept = [key for key, _ in self.scene.history.deletions if key.startswith(f"{MANY}/kept")]
        self.require(not kept, "holders_outlast_slowness", f"{kept} have expired")
