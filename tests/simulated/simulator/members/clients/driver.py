"""Starts the rounds of a run's clients at random times.

They come in bursts. Requests then share log entries and overlap, and each costs less to simulate.
"""

import asyncio
import contextlib
import math

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed


def bursts(workload):
    """Marks a client of which many rounds may be unfinished. Of any other, only one is."""
    workload.max_burst = math.inf
    return workload


def in_pairs(workload):
    """Marks a client whose rounds last long, and that would otherwise have few."""
    workload.max_burst = 2
    return workload


def rarely(workload):
    """Marks a client whose rounds take long to simulate."""
    workload.is_rare = True
    return workload


async def all_rounds(*rounds):
    """Waits for all, and lets no failed request hide a violation."""
    outcomes = await asyncio.gather(*rounds, return_exceptions=True)
    if errors := [each for each in outcomes if isinstance(each, BaseException)]:
        raise min(errors, key=lambda error: isinstance(error, Failed))


class Clients:
    def __init__(self, world, workloads, pause_seconds):
        """Each of `workloads` is a function for one round."""
        self._world = world
        self._pause = pause_seconds
        self._starters = []
        self._aimed = None
        self._rounds = {workload: [] for workload in workloads}
        self._background = []

    def start(self):
        self._starters = [self._world.spawn(self._start_rounds(each)) for each in self._rounds]

    async def _start_rounds(self, workload):
        world = self._world
        rng = world.system.stream(workload.__name__)
        unfinished = self._rounds[workload]
        burst = min(world.choices.burst, getattr(workload, "max_burst", 1))
        pause = world.choices.drill_ms / 1000 if hasattr(workload, "is_rare") else self._pause
        while True:
            await asyncio.sleep(rng.uniform(0, 2 * pause))
            if len(unfinished) < 2 * burst - 1:
                for _ in range(rng.randint(1, burst)):
                    self._start_round(workload, rng)

    def start_now(self, workload, host):
        """Can be called from within a member."""
        if self._starters and (self._aimed is None or self._aimed.done()):
            loop = self._starters[0].get_loop()
            self._aimed = self._world.spawn(self._run_round(workload, loop.rng, host), loop)

    def start_on(self, host, workloads, rng):
        """Starts a round of each of these that the run has."""
        for workload in filter(self._rounds.__contains__, workloads):
            self._start_round(workload, rng, host)

    def start_in_background(self, job):
        """Runs a part of a round that the round does not wait for. Its requests may fail."""

        async def run():
            with contextlib.suppress(Failed):
                await job

        self._background.append(self._world.spawn(run()))
        self._background[-1].add_done_callback(self._background.remove)

    def _start_round(self, workload, rng, host=None):
        unfinished = self._rounds[workload]
        unfinished.append(self._world.spawn(self._run_round(workload, rng, host)))
        unfinished[-1].add_done_callback(unfinished.remove)

    async def _run_round(self, workload, rng, host=None):
        world = self._world
        try:
            host = host or world.site.any_host()
            if not host.is_serving or host.replica.is_standby:
                return  # It has stopped, or has yet to apply the promotion.
            await workload(world, host, rng)
        except Failed as error:
            is_expected = error.is_rejection or not world.is_calm
            require(is_expected, "calm_requests_succeed", f"{workload.__name__}: {error}")
        else:
            world.count(workload.__name__)

    def stop(self):
        for starter in self._starters:
            starter.cancel()

    async def finish(self):
        """A request that never gets a response makes the run fail here."""
        for workload, unfinished in self._rounds.items():
            if unfinished:
                self._world.system.trace("all", f"waiting for {workload.__name__}")
                await asyncio.wait(unfinished)
        while self._background:
            self._world.system.trace("all", "waiting for requests in the background")
            await asyncio.wait(self._background)
