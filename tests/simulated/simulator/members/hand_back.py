"""What `vardctl standby hand-back` does, with an operator's --switch that may be wrong.

This is sound under any fault. `standby/hand_backs.py` has the scripted cases, and explains what
stands in for etcd.
"""

import asyncio
import contextlib
from unittest import mock

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.commands import new_path
from tests.simulated.simulator.members.drills import check_content
from tests.simulated.simulator.members.standby import hand_backs
from vard_http._backup.recovery.restore import read_snapshot_file
from vard_http._protobuf.messages import AlarmType
from vard_http._standby.errors import Refused
from vard_http._standby.hand_back.journal import Journal, Step
from vard_http._standby.hand_back.move import Move
from vard_http._standby.hand_back.preparation import prepare
from vard_http._standby.tasks import first_of
from vard_http._statemachine.mvcc import snapshot

WAIT_SECONDS = 3

_STARTS_EMPTY = "restores nothing"
_MISTAKES = (
    *("", "", "", "spares a member", "fails", "disarms", "is killed", "omits a member"),
    _STARTS_EMPTY,
)


async def hand_back(operator, site, rng):
    world = operator.world
    async with operator.forking(site):
        etcd = hand_backs.new_etcd(world, rng.choice((1, 1, 3)))
        try:
            await _HandBack(world, site, etcd, rng).run()
        finally:
            for host in etcd.hosts:
                host.set_disk({})
        site.start()
        await world.retry(lambda: hand_backs.abandon(site))


class _HandBack:
    def __init__(self, world, old, etcd, rng):
        self._world = world
        self._old = old
        self._etcd = etcd
        self._rng = rng
        self._mistake = rng.choice(_MISTAKES)
        self._journal = Journal(new_path(world))
        self._source = hand_backs.source_of(old)
        self._fence = None
        self._has_switched = False

    async def run(self):
        world = self._world
        urls = [host.client_url for host in self._etcd.hosts[: self._rng.choice((1, 3))]]
        try:
            record, _ = await prepare(self._source, urls, self._journal.snapshot)
        except hand_backs.ERRORS as error:
            raise Failed(f"{error}") from None
        world.system.trace("operator", f"the switch {self._mistake or 'is right'}")
        self._fence = (AlarmType.CORRUPT, record.fence)
        seconds = self._rng.uniform(0, 1) ** 3 if self._mistake == "is killed" else None
        with contextlib.suppress(*hand_backs.ERRORS):
            async with asyncio.timeout(seconds):
                await first_of(self._move(record), self._watch())
        await first_of(self._recover(), self._watch())
        self._check_etcd()
        self._check_outcome()

    def _new_move(self, record):
        return Move(self._source, self._journal, record, lambda _: None)

    async def _move(self, record):
        move = self._new_move(record)
        await move.fence_and_save()
        await first_of(move.watch_fence(), self._switch(move))

    async def _switch(self, move):
        old = self._old
        if self._mistake == "disarms":
            with contextlib.suppress(Failed):
                await hand_backs.abandon(old)
                await self._world.ledger.write(old.any_host())
        if self._mistake != "fails":
            for host in old.hosts[self._mistake == "spares a member" :]:
                host.stop()
        with mock.patch.object(snapshot, "without_hand_back_fence", dict):
            path = self._journal.snapshot
            check_content(self._world, read_snapshot_file(path, path.parent, skip_hash_check=False))
            for host in self._etcd.hosts if self._mistake != _STARTS_EMPTY else ():
                self._etcd.restore(host, path)
        for host in self._etcd.hosts[self._mistake == "omits a member" :]:
            host.start()
        if self._mistake == "fails":
            raise Refused("--switch failed")
        self._has_switched = True
        await move.conclude(WAIT_SECONDS, prefers_undo=False)

    async def _recover(self):
        """Repeats the command, and follows its advice until one side accepts writes."""
        while (record := self._journal.read()) and record.step is not Step.DONE:
            try:
                await self._new_move(record).conclude(1, prefers_undo=True)
            except hand_backs.ERRORS as error:
                self._world.system.trace("operator", f"the hand-back is unfinished: {error}")
                await asyncio.sleep(0.1)
                if self._journal.read().step is Step.RELEASING:
                    self._etcd.start()
                else:
                    self._etcd.stop()
                    self._old.start()

    async def _watch(self):
        while True:
            await asyncio.sleep(0.02)
            self._check_etcd()

    def _state(self, site):
        step = self._world.v3.latest(site.branch)
        return step and step.state

    @property
    def _is_released(self):
        state = self._state(self._etcd)
        return state and self._fence not in state.alarms and self._mistake != _STARTS_EMPTY

    def _check_etcd(self):
        if not self._is_released:
            return
        running = [host.name for host in self._old.hosts if host.is_serving]
        require(not running or self._world.choices.is_disturbed, "one_cluster_serves", running)
        found = self._state(self._etcd).latest
        expected = self._state(self._old).latest
        require(found.at(expected.number) is expected, "hand_backs_are_exact", expected.number)
        require(self._mistake != "omits a member", "hand_backs_are_exact", "a member is unchecked")

    def _check_outcome(self):
        world = self._world
        if self._journal.read():
            require(self._is_released, "hand_backs_end", "etcd is fenced")
            world.count("handed back")
            return
        require(not self._is_released, "one_cluster_serves", "both fences are removed")
        is_fenced = self._fence in self._state(self._old).alarms
        require(not is_fenced or world.choices.is_disturbed, "hand_backs_end", "the fence stays")
        has_cause = self._mistake or world.choices.is_disturbed or not self._has_switched
        require(has_cause, "hand_backs_end", "it is undone without a cause")
        world.count("hand-back undone")
