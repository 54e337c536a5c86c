"""Cases in which a hand-back must wait, be undone, or release etcd.

A restored cluster that has kept the fence stands in for etcd. No client moves to it, so the old
cluster can serve again afterwards. A case begins and ends with that cluster serving.
"""

import asyncio
import contextlib
from unittest import mock

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import PASSWORD, Failed
from tests.simulated.simulator.members.commands import new_path
from tests.simulated.simulator.members.script import suite
from tests.simulated.simulator.members.site import Site
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.drill import PATIENCE_SECONDS, Drill, alarm, call
from vard_http._dial.tls import Tls
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.fences import alarms_of_hand_back
from vard_http._protobuf.messages import AlarmType
from vard_http._standby.errors import Refused
from vard_http._standby.hand_back.journal import Journal, Step
from vard_http._standby.hand_back.members import CALL_ERRORS
from vard_http._standby.hand_back.move import Move
from vard_http._standby.hand_back.preparation import prepare, require_no_vard
from vard_http._standby.source import Source
from vard_http._statemachine.mvcc import snapshot

ERRORS = (Refused, OSError, *CALL_ERRORS)


def new_etcd(world, size, subnet="127.0.5"):
    """It claims 3.5, because 3.4 would get a write that no simulated client has sent."""
    return Site(world, "e", subnet, size, {"election-timeout": 500, "claim-version": "3.5.30"})


def restore_with_fence(etcd, path):
    with mock.patch.object(snapshot, "without_hand_back_fence", dict):
        for host in etcd.hosts:
            etcd.restore(host, path)


def source_of(site):
    return Source([host.client_url for host in site.hosts], Tls(), "root", PASSWORD)


def _urls(site):
    return [host.client_url for host in site.hosts]


async def _set_fence(site, action, fence):
    try:
        async with source_of(site).connect(site.any_host().client_url) as connection:
            await connection.set_fence(action, fence)
    except CALL_ERRORS as error:
        raise Failed(str(error)) from None


async def abandon(site):
    """Removes each CORRUPT alarm, as `vardctl alarm disarm --yes` does. Raises Failed."""
    raised = await site.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
    for each in raised.alarms:
        if each.alarm == AlarmType.CORRUPT:
            await _set_fence(site, pb.AlarmAction.DEACTIVATE, each.memberID)


async def _require_refusal(job):
    with contextlib.suppress(Refused):
        await job
        require(False, "unsafe_actions_are_refused", job.__qualname__)


class _Command:
    """`vardctl standby hand-back` with one FILE. Each `repeat` is another run of it."""

    def __init__(self, drill, old=None, etcd_size=1):
        self.drill = drill
        self.old = old or drill.source
        self.etcd = new_etcd(drill.world, etcd_size)
        self.journal = Journal(new_path(drill.world))
        self.move = None

    @property
    def step(self):
        record = self.journal.read()
        return record and record.step

    async def set_fence(self, site, action):
        """Acts as `vardctl alarm disarm` does on the old cluster, and anybody can on etcd."""
        await _set_fence(site, pb.AlarmAction[action], self.move.record.fence)

    def is_fenced(self, site):
        alarms = self.drill.world.v3.latest(site.branch).state.alarms
        return (AlarmType.CORRUPT, self.move.record.fence) in alarms

    def _new_move(self, record):
        return Move(source_of(self.old), self.journal, record, lambda _: None)

    async def prepare(self):
        to = _urls(self.etcd)[:1]
        record, _ = await prepare(source_of(self.old), to, self.journal.snapshot)
        self.move = self._new_move(record)

    async def begin(self):
        await self.prepare()
        await self.move.fence_and_save()
        require(self.is_fenced(self.old), "one_cluster_serves", "the old cluster has no fence")

    async def start_etcd(self):
        self.etcd.reverts += 1
        restore_with_fence(self.etcd, self.journal.snapshot)
        await self.drill.start(self.etcd)

    async def repeat(self, *, prefers_undo, seconds=0, **changes):
        move = self._new_move(replace(self.journal.read(), **changes))
        try:
            await move.conclude(seconds, prefers_undo=prefers_undo)
        except ERRORS as error:
            self.drill.world.system.trace("operator", f"the hand-back is unfinished: {error}")

    async def require_no_change(self, *preferences, **changes):
        """Neither a fence nor the journal may change."""

        def state():
            sites = (site for site in (self.old, self.etcd) if site.branch)
            return self.step, [*map(self.is_fenced, sites)]

        before = state()
        for prefers_undo in preferences or (False, True):
            await self.repeat(prefers_undo=prefers_undo, **changes)
            require(state() == before, "hand_backs_are_exact", f"{state()}, not {before}")

    async def change_under_fence(self, site, request):
        await self.set_fence(site, "DEACTIVATE")
        await call(site, request)
        await self.set_fence(site, "ACTIVATE")

    async def undo(self):
        self.etcd.stop()
        await self.drill.start(self.old)
        await self.repeat(prefers_undo=True, seconds=PATIENCE_SECONDS)
        require(not (self.step or self.is_fenced(self.old)), "hand_backs_end", self.step)
        self.drill.world.count("hand-back undone")

    async def release(self, **changes):
        await self.repeat(prefers_undo=False, seconds=PATIENCE_SECONDS, **changes)
        is_done = self.step is Step.DONE and not self.is_fenced(self.etcd)
        require(is_done and self.is_fenced(self.old), "hand_backs_end", self.step)
        self.drill.world.count("handed back")

    async def give_up_etcd(self):
        self.etcd.stop()
        await self.drill.start(self.old)
        await self.set_fence(self.old, "DEACTIVATE")

    async def interrupt_removal(self, expected_step, *, prefers_undo):
        """`vardctl` is killed while its request may take effect, so the journal must know."""
        with link.delaying_removal() as removal:
            run = self.drill.world.spawn(self.repeat(prefers_undo=prefers_undo, seconds=5))
            await removal.begun()
            require(self.step is expected_step, "one_cluster_serves", self.step)
            run.cancel()
            await asyncio.wait([run])


def _changes(drill):
    name = f"late-{drill.rng.getrandbits(32)}"
    return pb.PutRequest(name.encode()), admin.AuthRoleAddRequest(name)


_OTHER_ALARM = (AlarmType.CORRUPT, 1)


async def refuse_to_begin(drill):
    command = _Command(drill)
    await drill.send(alarm("ACTIVATE", *_OTHER_ALARM))
    await _require_refusal(command.prepare())
    await drill.send(alarm("DEACTIVATE", *_OTHER_ALARM))
    command.journal.snapshot.touch()
    await _require_refusal(command.prepare())
    command.journal.snapshot.unlink()
    with command.journal.locked(), contextlib.suppress(Refused), command.journal.locked():
        require(False, "one_cluster_serves", "two commands work on one journal")


async def start_wrong_etcd(drill):
    """The old cluster has stopped, but what has started in its place lacks the snapshot's data."""
    command = _Command(drill)
    etcd = command.etcd
    await command.begin()
    command.old.stop()
    await command.require_no_change()
    etcd.hosts[0].set_disk({})
    await drill.start(etcd)
    await command.require_no_change()
    await call(etcd, alarm("ACTIVATE", *_OTHER_ALARM))
    await command.require_no_change(False)
    compaction = pb.CompactionRequest(drill.state.latest.number)
    for request in (*_changes(drill), drill.rng.choice((pb.LeaseGrantRequest(100), compaction))):
        await command.start_etcd()
        await command.change_under_fence(etcd, request)
        await command.require_no_change(False)
    await command.start_etcd()
    await call(etcd, alarm("ACTIVATE", *_OTHER_ALARM))
    await command.require_no_change(False)
    await call(etcd, alarm("DEACTIVATE", *_OTHER_ALARM))
    await command.set_fence(etcd, "DEACTIVATE")
    await command.require_no_change()
    await command.undo()


async def change_old_cluster(drill):
    """The snapshot is then outdated for good."""
    for request in (*_changes(drill), alarm("ACTIVATE", *_OTHER_ALARM)):
        command = _Command(drill)
        await command.begin()
        await command.change_under_fence(command.old, request)
        with contextlib.suppress(Refused, TimeoutError):
            async with asyncio.timeout(1):
                await command.move.watch_fence()
        require(command.step is Step.UNDOING, "hand_backs_are_exact", request)
        await command.undo()
    await drill.send(alarm("DEACTIVATE", *_OTHER_ALARM))


async def change_while_saving(drill):
    command = _Command(drill)
    await command.prepare()
    with link.delaying(admin.SnapshotRequest) as saving:
        refusal = drill.world.spawn(_require_refusal(command.move.fence_and_save()))
        await saving.begun()
        require(command.step is Step.SAVING, "hand_backs_end", "no journal has the fence")
        await command.change_under_fence(command.old, _changes(drill)[0])
    await refusal
    await command.undo()


async def disarm_old_cluster(drill):
    """It accepts writes, so this FILE must never release etcd, nor end a later hand-back."""
    command = _Command(drill)
    await command.begin()
    await _require_refusal(_Command(drill).prepare())
    await command.set_fence(command.old, "DEACTIVATE")
    beside = _Command(drill)
    beside.journal = Journal(command.journal.snapshot.with_name("another"))
    await _require_refusal(beside.prepare())
    switching = command.journal.read()
    await command.start_etcd()
    await command.repeat(prefers_undo=False, is_isolated=True)
    require(command.is_fenced(command.etcd) and not command.step, "one_cluster_serves", "etcd")
    await _require_refusal(_Command(drill).prepare())  # etcd has its URL.
    command.etcd.stop()
    later = _Command(drill)
    await later.begin()
    command.journal.write(switching)
    await drill.start(command.etcd)
    await command.repeat(prefers_undo=False, is_isolated=True)
    require(command.step is Step.UNDOING, "hand_backs_are_exact", "superseded")
    later.old.stop()
    await later.require_no_change()  # etcd has the snapshot of the first.
    command.journal.write(switching)
    await command.require_no_change(has_strict_fence=False)  # as in a journal of 0.12
    command.etcd.stop()
    await later.undo()


async def interrupt_disarm(drill):
    """An undo clears whichever alarms that has left on members of 0.12."""
    for has_fence in (True, False):
        command = _Command(drill)
        await command.begin()
        fence = command.move.record.fence
        async with source_of(command.old).connect(_urls(command.old)[0]) as connection:
            await connection.set_fence(pb.AlarmAction.ACTIVATE, alarms_of_hand_back(fence)[0])
            if not has_fence:
                await connection.set_fence(pb.AlarmAction.DEACTIVATE, fence)
        await command.repeat(prefers_undo=True)
        require(not (command.step or drill.state.alarms), "hand_backs_end", drill.state.alarms)


async def reject_disarm(drill):
    """Another alarm can still be disarmed."""
    command = _Command(drill)
    await command.begin()
    await drill.send(alarm("ACTIVATE", *_OTHER_ALARM), alarm("DEACTIVATE", *_OTHER_ALARM))
    request = alarm("DEACTIVATE", AlarmType.CORRUPT, command.move.record.fence)
    async with source_of(command.old).connect(_urls(command.old)[0]) as connection:
        with contextlib.suppress(*CALL_ERRORS):
            await connection.call("Maintenance/Alarm", request, pb.AlarmResponse)
    require(drill.fences == {command.move.record.fence}, "one_cluster_serves", drill.fences)
    await command.undo()


async def interrupt_undo(drill):
    command = _Command(drill)
    await command.begin()
    await command.interrupt_removal(Step.UNDOING, prefers_undo=True)
    command.old.stop()
    await command.start_etcd()
    await command.require_no_change()
    await command.undo()


async def interrupt_release(drill):
    command = _Command(drill)
    await command.begin()
    await command.start_etcd()
    await command.require_no_change(False)
    command.old.stop()
    await command.interrupt_removal(Step.RELEASING, prefers_undo=True)
    releasing = command.journal.read()
    await drill.start(command.old)
    await command.require_no_change()
    await command.release(is_isolated=True)
    command.old.stop()
    command.journal.write(releasing)  # As if it had been killed after the removal.
    await command.release()
    command.journal.write(releasing)
    command.etcd.reverts += 1
    command.etcd.hosts[0].set_disk({})
    await drill.start(command.etcd)
    await command.require_no_change(False)
    await command.give_up_etcd()
    await _require_refusal(require_no_vard(source_of(command.old), command.journal.snapshot))


async def move_three_members(drill):
    """All old members must have stopped, and all of etcd's must have been compared."""
    old = new_etcd(drill.world, 3, subnet="127.0.6")
    await drill.start(old)
    command = _Command(drill, old, etcd_size=3)
    await call(old, pb.PutRequest(b"moved"))
    await command.begin()
    *stopped, spared = drill.rng.sample(old.hosts, 3)
    for host in stopped:
        host.stop()
    await command.start_etcd()
    with link.short_timeouts():
        await command.require_no_change()
        await command.require_no_change(False, is_isolated=True)
    spared.stop()
    omitted = drill.rng.choice([host for host in command.etcd.hosts[1:] if not _leads(host)])
    omitted.stop()
    await command.require_no_change(False)
    await drill.start(command.etcd)
    await command.release()
    command.etcd.stop()


def _leads(host):
    return host in host.site.leaders


async def restore_two_clusters(drill):
    """Each member was restored as a cluster of its own."""
    command = _Command(drill)
    await command.begin()
    command.old.stop()
    await command.start_etcd()
    other = new_etcd(drill.world, 1, subnet="127.0.4")
    restore_with_fence(other, command.journal.snapshot)
    await drill.start(other)
    await command.require_no_change(False, etcd_urls=(*_urls(command.etcd), *_urls(other)))
    other.stop()
    await command.undo()


class _HandBackDrill(Drill):
    """Runs without a standby. `source` is the old cluster."""

    async def set_up(self):
        self._forking = contextlib.AsyncExitStack()
        await self._forking.enter_async_context(self.world.operator.forking(self.source))
        await super().set_up()

    async def fill(self):
        await self.send(pb.PutRequest(b"leased", lease=await self.grant()))
        await self.compact()
        await self.write(8)
        if self.rng.random() < 0.5:
            await self.send(
                admin.AuthUserAddRequest("root", PASSWORD),
                admin.AuthUserGrantRoleRequest("root", "root"),
                admin.AuthEnableRequest(),
            )

    async def tear_down(self):
        await self._forking.aclose()


CASES = suite(
    "hand_back_drill",
    _HandBackDrill,
    (
        refuse_to_begin,
        start_wrong_etcd,
        change_old_cluster,
        change_while_saving,
        disarm_old_cluster,
        interrupt_disarm,
        reject_disarm,
        interrupt_undo,
        interrupt_release,
        move_three_members,
        restore_two_clusters,
    ),
)
