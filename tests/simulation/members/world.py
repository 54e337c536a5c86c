"""Runs one seed: a period with faults and mistakes, the remedies, and the final checks."""

import asyncio

from tests.simulation.durability import require
from tests.simulation.members.api import PASSWORD, Api, Failed
from tests.simulation.members.backups import Bucket
from tests.simulation.members.clients.driver import Clients
from tests.simulation.members.invariants import Invariants
from tests.simulation.members.ledger import Ledger
from tests.simulation.members.monitor import Monitor
from tests.simulation.members.operator import Operator
from tests.simulation.members.remedies import apply_remedies
from tests.simulation.members.site import Site
from tests.simulation.members.takeover import check_standby
from vard_http.pb import messages as pb

FOUNDING_SECONDS = 4
RECOVERY_SECONDS = 120


class World:
    def __init__(self, system, choices, schedule, root, patch):
        self.system = system
        self.root = root
        self.choices = choices
        self.monitor = Monitor(self, patch)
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
        self._remedy_seconds = choices.remedy_ms / 1000
        workloads = (_write_ledger, _check_ledger, *choices.workloads)
        permitted = [each for each in workloads if schedule.permits(("client", each.__name__))]
        self._clients = Clients(self, permitted)

    def _make_site(self):
        flags = dict(self.choices.flags)
        if self.choices.backup_minutes:
            flags["backup-interval"] = f"{self.choices.backup_minutes}m"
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

    @property
    def has_good_clocks(self):
        jumps = ("wall_clock_jump", "monotonic_jump", "boot_without_a_date")
        return self.choices.skew_percent <= 2 and not any(map(self.system.counts.get, jumps))

    def end_monitoring(self):
        self.monitor.is_active = False
        self._clients.cancel_exact()

    def count(self, event):
        self.system.counts[event] += 1

    async def run(self, seconds):
        choices = self.choices
        for site in self.sites:
            site.start()
        remedies = self.spawn(self._apply_remedies())
        self._clients.start()
        actors = [self.spawn(self._repeat("nemesis", choices.faults, choices.fault_ms))]
        # With many faults, the cluster may not form before they end.
        await asyncio.wait([self.spawn(self.site.until_serving())], timeout=FOUNDING_SECONDS)
        actors.append(self.spawn(self._repeat("operator", choices.actions, choices.action_ms)))
        await asyncio.sleep(seconds)
        for actor in actors:
            actor.cancel()
        self._clients.stop()
        self._remedy_seconds = 1
        self.system.trace("all", "faults end")
        _, pending = await asyncio.wait([self.spawn(self._recover())], timeout=RECOVERY_SECONDS)
        states = {host.name: host.is_serving or host.advice for host in self.hosts}
        require(not pending, "liveness", states)
        remedies.cancel()

    def spawn(self, job):
        def check(task):
            if not task.cancelled() and task.exception():
                self.system.fail(task.exception())

        task = asyncio.create_task(job)
        task.add_done_callback(check)
        return task

    async def _repeat(self, actor, actions, pause_ms):
        """Starts each action without waiting for the earlier ones."""
        number = 0
        while actions:
            number += 1
            rng = self.system.stream(f"{actor} {number}")
            await asyncio.sleep(rng.uniform(0, 2 * pause_ms / 1000))
            if self._schedule.permits((actor, number)):
                self._unfinished.append(self.spawn(self._act(actor, rng.choice(actions), rng)))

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
            await asyncio.sleep(self._remedy_seconds)
            for site in self.sites:
                await apply_remedies(self, site)

    async def _recover(self):
        await asyncio.gather(*self._unfinished)
        while True:
            try:
                if self.standby:
                    await check_standby(self)
                await self._check_site(self.site)
                return await self._clients.finish()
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
        if any(each.alarm == pb.AlarmType.NOSPACE for each in alarms.alarms):
            raise Failed("the operator has yet to disarm NOSPACE")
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
