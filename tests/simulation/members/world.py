"""Runs one seed: a period with faults and mistakes, the remedies, and the final checks."""

import asyncio
import contextlib
import os
import tempfile
from pathlib import Path

import pytest

from tests.simulation.budgets import choose_budgets
from tests.simulation.durability import require
from tests.simulation.failure import build_failure
from tests.simulation.members.api import PASSWORD, Api, Failed
from tests.simulation.members.backups import Bucket
from tests.simulation.members.choices import Choices
from tests.simulation.members.host import log_event
from tests.simulation.members.invariants import Invariants, Undetectable
from tests.simulation.members.ledger import Ledger
from tests.simulation.members.operator import Operator
from tests.simulation.members.remedies import apply_remedies
from tests.simulation.members.site import Site
from tests.simulation.members.takeover import check_standby
from tests.simulation.result import RunResult
from tests.simulation.system.process import Machine, Process
from tests.simulation.system.seams import simulated_system
from vard_http.pb import messages as pb
from vard_http.util.logger import Logger

NAME = "members"

SECONDS_PER_STEP = 0.015
"""The default of 1,000 steps is long enough for several repairs."""

RECOVERY_SECONDS = 120
TRACE_LINES = 150

_MEMORY_DISK = "/dev/shm" if os.path.isdir("/dev/shm") else None


class World:
    def __init__(self, system, schedule, root, patch):
        self.system = system
        self.root = root
        self.choices = Choices(system.seed)
        self.invariants = Invariants(self)
        self.api = Api()
        self.ledger = Ledger(self)
        self.operator = Operator(self)
        self.bucket = Bucket(patch, root / "bucket")
        self.site = self._make_site()
        """The cluster that clients use."""
        self.standby = self._make_standby() if self.choices.standby_size else None
        self._schedule = schedule
        self._unfinished = []

    def _make_site(self):
        flags = dict(self.choices.flags)
        if self.choices.backup_interval:
            flags["backup-interval"] = self.choices.backup_interval
            flags["backup-dir"] = self.bucket.directory
            flags["backup-continuous"] = "true"
        return Site(self, "n", "127.0.1", self.choices.size, flags)

    def _make_standby(self):
        flags = dict(self.choices.flags)
        flags["standby-of"] = ",".join(host.client_url for host in self.site.hosts)
        flags["standby-user"] = f"root:{PASSWORD}"
        return Site(self, "s", "127.0.2", self.choices.standby_size, flags)

    @property
    def sites(self):
        return [self.site, self.standby] if self.standby else [self.site]

    @property
    def hosts(self):
        return [host for site in self.sites for host in site.hosts]

    def count(self, event):
        self.system.counts[event] += 1

    async def run(self, seconds):
        choices = self.choices
        for site in self.sites:
            site.start()
        remedies = self._spawn(self._apply_remedies())
        rounds = (_write_ledger, _check_ledger, *choices.workloads)
        actors = [
            *(self._spawn(self._run_client(each)) for each in rounds),
            self._spawn(self._repeat("nemesis", choices.faults, choices.fault_pause)),
        ]
        # With many faults, the cluster may not form before they end.
        await asyncio.wait([self._spawn(self.site.until_serving())], timeout=seconds)
        actors.append(self._spawn(self._repeat("operator", choices.actions, choices.action_pause)))
        await asyncio.sleep(seconds)
        for actor in actors:
            actor.cancel()
        self.system.trace("all", "faults end")
        _, pending = await asyncio.wait([self._spawn(self._recover())], timeout=RECOVERY_SECONDS)
        states = {host.name: host.is_serving or host.advice for host in self.hosts}
        require(not pending, "liveness", states)
        remedies.cancel()

    def _spawn(self, job):
        def check(task):
            if not task.cancelled() and task.exception():
                self.system.fail(task.exception())

        task = asyncio.create_task(job)
        task.add_done_callback(check)
        return task

    async def _run_client(self, one_round):
        name = one_round.__name__
        rng = self.system.stream(name)
        is_permitted = self._schedule.permits(("client", name))
        while is_permitted:
            await asyncio.sleep(rng.uniform(0, 2 * self.choices.request_pause))
            with contextlib.suppress(Failed):
                await one_round(self, self.site.any_host(), rng)
                self.count(name)

    async def _repeat(self, actor, actions, pause):
        """Starts each action without waiting for the earlier ones."""
        number = 0
        while actions:
            number += 1
            rng = self.system.stream(f"{actor} {number}")
            await asyncio.sleep(rng.uniform(0, 2 * pause))
            if self._schedule.permits((actor, number)):
                self._unfinished.append(self._spawn(self._act(actor, rng.choice(actions), rng)))

    async def _act(self, actor, action, rng):
        name = action.__name__
        try:
            if actor == "nemesis":
                host = rng.choice(self.hosts)
                self.system.trace(actor, f"{name} at {host.name}")
                await action(self, host, rng)
            else:
                self.system.trace(actor, name)
                await action(self.operator, rng.choice(self.sites), rng)
        except Failed as error:
            self.system.trace(actor, f"abandons {name}: {error}")
        else:
            self.count(name)

    async def _apply_remedies(self):
        while True:
            await asyncio.sleep(1)
            for site in self.sites:
                await apply_remedies(self, site)

    async def _recover(self):
        await asyncio.gather(*self._unfinished)
        while True:
            try:
                if self.standby:
                    await check_standby(self)
                return await self._check_site(self.site)
            except Failed as error:
                self.system.trace("all", f"not recovered yet: {error}")
            await asyncio.sleep(1)

    async def _check_site(self, site):
        """Raises Failed while the cluster is still recovering."""
        for host in site.hosts:
            _require_serving([host])
            await self.ledger.write(host)
            _require_serving([host])
            await self.ledger.check(host, self.operator.inherited)
        alarms = await site.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
        require(not alarms.alarms, "no_false_alarm", alarms)
        await asyncio.sleep(0.2)
        _require_serving(site.hosts)
        replicas = [host.replica for host in site.hosts]
        histories = {replica.history_id for replica in replicas} | {self.operator.wanted_history}
        require(len(histories - {0}) == 1, "histories_never_mix", histories)
        if len({each.applied for each in replicas}) > 1 or any(
            each.is_writing for each in replicas
        ):
            raise Failed("the members are still applying entries")
        if len(replicas[0].cluster.members) != len(replicas):
            raise Failed("the member list differs from the machines")
        digests = {replica.machine.digest() for replica in replicas}
        require(len(digests) == 1, "state_machine_safety", "the members' states differ")
        for host in site.hosts:
            host.check_tasks()


def _require_serving(hosts):
    if not all(host.is_serving for host in hosts):
        raise Failed("a member has stopped")


async def _write_ledger(world, host, rng):
    await world.ledger.write(host)


async def _check_ledger(world, host, rng):
    await world.ledger.check(host)
    await asyncio.sleep(0.5)


def run_members(profile, seed, steps, schedule, *, full_trace=False):
    """Raises SimulationFailed with the end of the trace, or with all of it."""
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=_MEMORY_DISK)))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setattr(Logger, "_log", log_event)
        system = stack.enter_context(simulated_system(seed))
        choose_budgets(patch, seed)
        world = World(system, schedule, root, patch)

        def trace():
            lines = system.lines if full_trace else system.lines[-TRACE_LINES:]
            return "\n".join(lines).replace(str(root), "")

        clients = Process(Machine(system, "clients", "127.0.9.1"))
        try:
            system.run(clients.create_task(world.run(steps * SECONDS_PER_STEP)))
        except Undetectable:
            world.count("ended at a documented limit")
        except Exception as error:
            raise build_failure(trace(), error, profile, seed, steps) from error
        counts = system.counts
        return RunResult(
            system.scheduler.steps,
            system.scheduler.now // 1000,
            len(world.invariants.leaders),
            len(world.invariants.entries),
            counts["write acknowledged"],
            counts["ledger read"],
            counts,
            trace() if full_trace else "",
        )
