"""Runs one seed: a period with faults and mistakes, the remedies, and the final checks.

In a scripted run, `script.run_cases` takes the place of `World.run`.
"""

import asyncio
import contextlib
import math

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import PASSWORD, TIMEOUT_SECONDS, Api, Failed
from tests.simulated.simulator.members.backup_endings import check_final_backup, end_backups
from tests.simulated.simulator.members.backups import Bucket
from tests.simulated.simulator.members.checked_api import CheckedApi
from tests.simulated.simulator.members.clients.driver import Clients
from tests.simulated.simulator.members.clients.history import check_histories, check_past
from tests.simulated.simulator.members.clients.v3 import read_everything, stale_reads
from tests.simulated.simulator.members.clients.watchers import watch_everything
from tests.simulated.simulator.members.clients.workloads import probes
from tests.simulated.simulator.members.copies import offline_backup
from tests.simulated.simulator.members.drills import check_copy
from tests.simulated.simulator.members.invariants import Invariants
from tests.simulated.simulator.members.ledger import Ledger
from tests.simulated.simulator.members.moments import Moments
from tests.simulated.simulator.members.monitor import Monitor
from tests.simulated.simulator.members.nemesis import full_disk, small_quota
from tests.simulated.simulator.members.old_directories import open_old_directories
from tests.simulated.simulator.members.operator import Operator
from tests.simulated.simulator.members.oracle.v2_order import V2Order
from tests.simulated.simulator.members.oracle.v3_order import V3Order
from tests.simulated.simulator.members.remedies import apply_remedies
from tests.simulated.simulator.members.site import Site
from tests.simulated.simulator.members.standby import check_standby, compare_with_source
from tests.simulated.simulator.members.takeover import take_over
from tests.simulated.simulator.model.state import NO_END
from tests.simulated.simulator.system import age
from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.process import EPOCH
from vard_http._protobuf import messages as pb

FOUNDING_SECONDS = 4
RECOVERY_SECONDS = 120
IDLE_SECONDS = 24
"""Every ten seconds, a guard looks whether the log has stood still."""

CLOCK_ERROR_SECONDS = 0.1
"""Beside the skew. The clocks of a write's members are read at different moments."""


class World:
    def __init__(self, system, choices, schedule, root, patch):
        self.system = system
        self.root = root
        self.choices = choices
        self.machines = []
        self.moments = Moments(system.stream("moments"))
        self.v2 = V2Order(self)
        self.v3 = V3Order(self)
        self.orders = ()
        """Is empty until `start_oracle`, as that would be slow with the data of some tests."""
        self.client = CheckedApi(self, timeout_seconds=None)
        """It has no timeout, so a missing response fails the run."""
        self.vard_clients = {}
        self.is_calm = False
        self.is_in_situation = False
        """If so, a script of `situations` controls all faults, and the oracle is stricter."""
        self.is_ending = False
        self.may_lack_space = "quota-mode" in choices.flags or any(
            fault in choices.faults for fault in (small_quota, full_disk)
        )
        self.has_late_messages = False
        """True during a fault of late_messages.py. These would undo each other."""
        self.is_forcing_standby = False
        self.fenced_at = None
        """The source's step when the last takeover began."""
        self.patch = patch
        self.monitor = Monitor(self, patch)
        self.invariants = Invariants(self)
        self.api = Api()
        self.ledger = Ledger(self)
        self.operator = Operator(self)
        self.bucket = Bucket(patch, root / "bucket", is_encrypted=choices.encrypted)
        self.site = self.source = self._make_site()
        """The cluster that clients use, and the one that they have used first."""
        self.standby = self._make_standby() if self.choices.standby_size else None
        self._schedule = schedule
        self._rng = system.stream("world")
        self._unfinished = []
        self._remedies = None
        self._remedy_seconds = choices.remedy_ms / 1000
        workloads = (_write_ledger, _check_ledger, *choices.workloads)
        permitted = [each for each in workloads if schedule.permits(("client", each.__name__))]
        self.clients = Clients(self, permitted, choices.request_ms / 1000 * len(workloads))

    def _make_site(self):
        flags = dict(self.choices.flags)
        if self.choices.backup_minutes:
            flags["backup-interval"] = f"{self.choices.backup_minutes}m"
            if self.choices.backup_minutes < 1:
                flags["backup-keep"] = 2
            flags["backup-dir"] = self.bucket.directory
            flags["backup-continuous"] = self.choices.continuous
            if self.choices.encrypted:
                flags["backup-recipient"] = age.RECIPIENT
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
    def has_clock_jumps(self):
        jumps = ("wall_clock_jump", "monotonic_jump", "boot_without_a_date")
        return any(map(self.system.counts.get, jumps))

    @property
    def clock_error(self):
        """A member's date differs from the true one by at most this many microseconds."""
        if self.has_clock_jumps:
            return math.inf
        return CLOCK_ERROR_SECONDS * SECOND + 3 * self.choices.skew * self.system.scheduler.now

    @property
    def seconds(self):
        return self.system.scheduler.now / SECOND

    def date_at(self, time):
        return EPOCH + time * 1000

    def end_monitoring(self):
        self.monitor.is_active = False

    def read_between_slices(self, host):
        """A random read would rarely arrive while a write is half applied."""
        if self.orders and host.is_serving and not host.is_copy and host.site is self.site:
            self.clients.start_now(stale_reads, host)

    def count(self, event):
        self.system.counts[event] += 1

    async def run(self, seconds):
        """Runs random faults and actions for about this long, and then the final checks."""
        choices = self.choices
        if choices.old_directories:
            await self.in_time(open_old_directories(self, self._rng))
        await self.start()
        actors = [self.spawn(self._repeat("nemesis", choices.faults, choices.fault_ms))]
        # With many faults, the cluster may not form before they end.
        await asyncio.wait([self.spawn(self.site.until_serving())], timeout=FOUNDING_SECONDS)
        if choices.calm:
            await self.in_time(self._begin_calm())
        actors.append(self.spawn(self._repeat("routine", choices.routine, choices.routine_ms)))
        actors.append(self.spawn(self._repeat("operator", choices.actions, choices.action_ms)))
        await asyncio.sleep(seconds * choices.duration_percent / 100)
        for actor in actors:
            actor.cancel()
        await self.finish()

    async def start(self):
        """Starts the oracle, the clusters, the operator's remedies and the clients."""
        self.start_oracle()
        self.site.start()
        if self.standby:
            asyncio.get_running_loop().call_later(self.choices.standby_delay, self.standby.start)
        self._remedies = self.spawn(self._apply_remedies())
        self.clients.start()
        if not self.choices.early_faults:
            await self.in_time(self.site.until_serving())

    def stop_clients(self):
        """Lets the clients start no further rounds, and tells those under way to end."""
        self.clients.stop()
        self.is_ending = True

    async def finish(self):
        """Requires that the clusters recover, and checks their data."""
        self.stop_clients()
        if self.choices.calm:
            await asyncio.sleep(IDLE_SECONDS)
        self._remedy_seconds = 1
        self.system.trace("all", "faults end")
        await self.in_time(self._recover(self._rng))
        if not self.choices.calm:
            await self.in_time(self._end(self._rng))
        self._remedies.cancel()

    async def in_time(self, job):
        """Runs the job, and fails the run if it takes longer than a recovery may."""
        _, pending = await asyncio.wait([self.spawn(job)], timeout=RECOVERY_SECONDS)
        states = {host.name: host.is_serving or host.advice for host in self.hosts}
        require(not pending, "liveness", states)

    def start_oracle(self):
        self.orders = (self.v2, self.v3)
        self.api = CheckedApi(self, TIMEOUT_SECONDS)
        for order in self.orders:
            for release in self.choices.releases:
                order.install(self.patch, release)

    async def _begin_calm(self):
        """Until a cluster has formed, members rightly warn of absent peers."""
        for site in self.sites:
            await site.until_serving()
        await asyncio.sleep(1)
        self.is_calm = True
        Clients(self, [probes], pause_seconds=0.7).start()

    def spawn(self, job, loop=None):
        def check(task):
            if not task.cancelled() and task.exception():
                self.system.fail(task.exception())

        task = (loop or asyncio).create_task(job)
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
                host, moment = await self._aim(rng)
                self.system.trace(actor, f"{name} at {host.name}, at {moment}")
                await action(self, host, rng)
            else:
                self.system.trace(actor, name)
                await action(self.operator, rng.choice(self.sites), rng)
                self.count("operator's action")
        except Failed as error:
            self.system.trace(actor, f"abandons {name}: {error}")
        else:
            self.count(name)

    async def _aim(self, rng):
        reached = rng.random() < 0.5 and await self.moments.wait()
        if reached and reached[0] in self.hosts:
            return reached
        return rng.choice(self.hosts), "any moment"

    async def _apply_remedies(self):
        while True:
            await asyncio.sleep(self._remedy_seconds)
            for site in self.sites:
                await apply_remedies(self, site)

    async def retry(self, attempt):
        """Returns its first result. A job that never succeeds makes the run fail."""
        while True:
            try:
                return await attempt()
            except Failed as error:
                self.system.trace("all", f"not yet: {error}")
            await asyncio.sleep(0.5)

    async def _recover(self, rng):
        await asyncio.gather(*self._unfinished)
        await self.retry(lambda: self._check_recovery(rng))

    async def _check_recovery(self, rng):
        if self.standby:
            await check_standby(self)
        await self.clients.finish()
        await self._free_space()
        await self._until_expired()
        if self.standby:
            await compare_with_source(self, rng)
        if self.standby and self.choices.final_takeover:
            self.is_calm = False
            await take_over(self, rng, is_careful=True)
            raise Failed("the takeover has yet to be checked")
        if self.choices.backup_minutes and self.site is self.source:
            await check_final_backup(self)
        await self._check_site(self.site)

    async def _end(self, rng):
        """What a member has only in memory can hide what is wrong on its disk."""
        host = rng.choice(self.site.hosts)
        await self.retry(lambda: self._read_all_rows(host, rng))
        restarted = [host, *rng.sample(self.standby.hosts, 1)] if self.standby else [host]
        for each in restarted:
            rng.choice((each.kill, each.terminate))()
        await asyncio.sleep(0.1)
        await self.retry(lambda: self._read_all_rows(host, rng))
        if self.standby:
            await self.retry(lambda: compare_with_source(self, rng))
        if self.choices.backup_minutes and self.site is self.source:
            await end_backups(self, rng)

    async def _read_all_rows(self, host, rng):
        _require_serving([host])
        await self.ledger.check(host, self.operator.inherited)
        _require_serving([host])
        latest = self.v3.step_of(host.replica).state.latest
        await watch_everything(self, host)
        for _ in range(2):
            await check_past(self, host, latest, rng)
        _require_serving([host])
        await check_histories(self, host, rng)

    async def _free_space(self):
        if self.choices.quota_bytes:
            for first, end in ((b"runaway/", NO_END), (b"bulk/", b"bulk0")):
                deleted = await self.site.call("KV/DeleteRange", pb.DeleteRangeRequest(first, end))
            with contextlib.suppress(Failed):  # It may be compacted already.
                await self.site.call("KV/Compact", pb.CompactionRequest(deleted.header.revision))

    async def _until_expired(self):
        """Nothing is renewed any more. After a jump of the date, a TTL may last for long."""
        self.system.trace("all", "waiting for leases and keys to expire")
        while True:
            replica = self.site.any_host().replica
            if replica.is_standby:
                raise Failed("a member has yet to apply the promotion")
            leases = self.v3.step_of(replica).state.leases.values()
            nodes = () if self.has_clock_jumps else self.v2.step_of(replica).state.nodes.values()
            if all(each.ttl > 3 for each in leases) and not any(each.expires for each in nodes):
                return
            await asyncio.sleep(0.3)

    async def _check_site(self, site):
        """Raises Failed while the cluster is still recovering."""
        for host in site.hosts:
            _require_serving([host])
            await self.ledger.write(host)
            _require_serving([host])
            await self.ledger.check(host, self.operator.inherited)
            _require_serving([host])
            await read_everything(self, host)
        alarms = await site.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
        if any(each.alarm == pb.AlarmType.NOSPACE for each in alarms.alarms):
            raise Failed("the operator has yet to disarm NOSPACE")
        require(not alarms.alarms, "no_false_alarm", alarms)
        await asyncio.sleep(0.2)
        _require_serving(site.hosts)
        replicas = [host.replica for host in site.hosts]
        histories = {replica.incarnation_id for replica in replicas} | {
            self.operator.wanted_incarnation
        }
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
        await check_copy(self, site.any_host(), offline_backup, None)


def _require_serving(hosts):
    if not all(host.is_serving for host in hosts):
        raise Failed("a member has stopped")


async def _write_ledger(world, host, rng):
    await world.ledger.write(host)


async def _check_ledger(world, host, rng):
    await world.ledger.check(host)
    await asyncio.sleep(0.5)
