"""Starts the steps of a run's clients at random times."""

import asyncio
import contextlib
import inspect
from functools import partial

from tests.simulation.members.api import Failed


class Clients:
    def __init__(self, world, workloads):
        """Each of `workloads` is an ExactClient's class, or a function for one step."""
        self._world = world
        self._workloads = workloads
        self._pause = world.choices.request_ms / 1000 * len(workloads)
        self._starters = {}
        self._steps = {workload: [] for workload in workloads}
        self._exact = {each: each(world) for each in workloads if inspect.isclass(each)}

    def start(self):
        for workload in self._workloads:
            self._starters[workload] = self._world.spawn(self._start_steps(workload))

    async def _start_steps(self, workload):
        world = self._world
        name = workload.__name__
        rng = world.system.stream(name)
        client = self._exact.get(workload)
        step = client.step if client else partial(workload, world)
        unfinished = self._steps[workload]

        async def run_step():
            with contextlib.suppress(Failed):
                await step(world.site.any_host(), rng)
                world.count(name)

        while True:
            await asyncio.sleep(rng.uniform(0, 2 * self._pause))
            if len(unfinished) < (client.concurrency if client else 1):
                unfinished.append(world.spawn(run_step()))
                unfinished[-1].add_done_callback(unfinished.remove)

    def _cancel(self, workload):
        for task in (self._starters[workload], *self._steps[workload]):
            task.cancel()

    def cancel_exact(self):
        for workload in self._exact:
            self._cancel(workload)

    def stop(self):
        """An exact client keeps waiting for its responses."""
        for workload, starter in self._starters.items():
            if workload in self._exact:
                starter.cancel()
            else:
                self._cancel(workload)

    async def finish(self):
        for workload, client in self._exact.items():
            if self._world.monitor.is_active:
                self._world.system.trace("all", f"waiting for {workload.__name__}")
                await client.finish(self._steps[workload])
            client.check_history()
