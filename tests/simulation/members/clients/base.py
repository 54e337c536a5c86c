"""What the clients have in common that compare their responses with the committed log."""

import asyncio

from tests.simulation.members.api import Api


class ExactClient:
    """Runs while the monitor does. It has no timeout, so a missing response fails the run."""

    concurrency = 1
    """How many of its steps may be unfinished."""

    def __init__(self, world):
        self.world = world
        self.reference = world.monitor.reference
        self.api = Api(timeout_seconds=None)

    @property
    def now(self):
        """In microseconds of true time."""
        return self.world.system.scheduler.now

    async def step(self, host, rng):
        """Each client supplies its own. It may raise Failed."""
        raise NotImplementedError

    async def finish(self, steps):
        """Runs once the cluster has recovered. `steps` are the tasks of the unfinished steps."""
        if steps:
            await asyncio.wait(steps)

    def check_history(self):
        """Runs at the end, also if the monitor has ended earlier."""
