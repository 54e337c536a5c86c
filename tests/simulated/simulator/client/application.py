"""The base of the programs that use the client."""

import asyncio
import contextlib

from tests.simulated.simulator.client.cancelling import Cancelled
from tests.simulated.simulator.durability import require


class Application:
    """Repeats a piece of work with one client on one machine, and checks what it is told."""

    instances = 1
    """A run has so many, on different machines."""

    def __init__(self, scene, name, process, client):
        self.scene = scene
        self.name = name
        self.process = process
        self.client = client
        self.rng = scene.world.system.stream(name)
        self.call = scene.cancellers[process].run
        self.failures = (scene.errors.ClientError, Cancelled)
        self.worked_at = 0.0
        """When the latest piece of work that has succeeded began, in seconds."""

    async def run(self):
        while True:
            with contextlib.suppress(*self.failures):
                await self.work()
            await asyncio.sleep(self.rng.uniform(0.05, 0.6))

    async def work(self):
        raise NotImplementedError

    def has_recovered(self, since):
        """Returns whether it works as if there had been no faults before `since`."""
        return self.worked_at >= since

    def sample(self):
        """Checks the present state. It is called many times a second."""

    def check(self):
        """Checks the whole run, after its end."""

    def require(self, condition, guarantee, details):
        require(condition, guarantee, f"{self.name}: {details}")

    def trace(self, text):
        self.scene.world.system.trace(self.process.machine.name, f"{self.name} {text}")

    def count(self, event):
        self.scene.world.count(event)
