"""Lets a fault wait until something is under way, and prefers what is rare."""

import asyncio
from collections import Counter, defaultdict

MAX_WAIT_SECONDS = 2


class Moments:
    def __init__(self, rng):
        self._rng = rng
        self.counts = Counter()
        self._waiting = []
        self._awaited = defaultdict(list)

    def reach(self, host, name):
        """`name` is a kind of write, a sync, a slice, or the text of a log line."""
        self.counts[name] += 1
        for reached in self._awaited.pop(name, ()):
            reached.set_result(host)
        if self._waiting and self._rng.random() * self.counts[name] < 0.5:
            self._waiting.pop().set_result((host, name))

    async def until(self, name, seconds):
        """Returns the next host that reaches this moment, or None."""
        reached = asyncio.get_running_loop().create_future()
        self._awaited[name].append(reached)
        await asyncio.wait([reached], timeout=seconds)
        return reached.result() if reached.done() else None

    async def wait(self):
        """Returns a host and what it is doing, or None."""
        reached = asyncio.get_running_loop().create_future()
        self._waiting.append(reached)
        await asyncio.wait([reached], timeout=MAX_WAIT_SECONDS)
        if reached.done():
            return reached.result()
        self._waiting.remove(reached)
        return None
