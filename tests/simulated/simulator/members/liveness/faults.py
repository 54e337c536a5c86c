"""Injects the faults of the prelude, which pass, and those of a situation, which last."""

import asyncio

from msgspec.structs import force_setattr

from tests.simulated.simulator.members import nemesis
from tests.simulated.simulator.members.liveness.situation import CUT, PRIORITIES
from tests.simulated.simulator.system.clock import SECOND

SYNC_MS = (150, 300, 400)
PERIODS_SECONDS = (4, 7, 10, 15)

_HANG_TIME = 10_000 * SECOND

_PRIORITY_SECONDS = 2
"""Priorities take effect this late, or a leader would act on them before any other fault shows."""

_PRELUDE_FAULTS = (
    nemesis.kill,
    nemesis.kill_leaders,
    nemesis.terminate,
    nemesis.pause,
    nemesis.slow_disk,
    nemesis.hang_disk,
    nemesis.partition,
    nemesis.isolate_leader,
    nemesis.reset_connections,
)


async def play_prelude(world, rng):
    """Injects a few random faults, and returns when they have ended."""

    async def inject(fault):
        await asyncio.sleep(rng.uniform(0, 3))
        host = rng.choice(world.hosts)
        world.system.trace("nemesis", f"{fault.__name__} at {host.name}")
        await fault(world, host, rng)

    await asyncio.gather(*map(inject, rng.choices(_PRELUDE_FAULTS, k=rng.randrange(4))))


class LastingFaults:
    """Starts the faults of a situation. `hosts` maps its letters to machines."""

    def __init__(self, world, rng, situation, hosts, on_failure):
        """`on_failure` receives the letter of a member that is about to crash or pause."""
        self.sync_seconds = dict.fromkeys(hosts, 0.0)
        """How long the commits of each slow disk take, and 0 for any other."""
        self._world = world
        self._rng = rng
        self._situation = situation
        self._hosts = hosts
        self._on_failure = on_failure
        self._repeaters = []

    def start(self):
        loop = asyncio.get_running_loop()
        for kind, members in sorted(self._situation.faults):
            if kind == CUT:
                self._cut(*(self._hosts[member] for member in members))
            elif kind in PRIORITIES:
                priority = int(kind.removeprefix("priority"))
                loop.call_later(_PRIORITY_SECONDS, _set_priority, self._hosts[members], priority)
            elif kind == "slow":
                self._slow_down(members)
            elif kind == "hung":
                self._hosts[members].write_times = (_HANG_TIME,)
            elif kind == "down":
                self._hosts[members].stop()
            elif kind in ("crashes", "pauses"):
                self._repeaters.append(self._world.spawn(self._fail_periodically(kind, members)))

    def stop_repeating(self):
        for task in self._repeaters:
            task.cancel()

    def _slow_down(self, member):
        """Varies the commits' times a little, so that the disks do not stay in step."""
        seconds = (self._situation.sync_ms or self._rng.choice(SYNC_MS)) / 1000
        self.sync_seconds[member] = seconds
        half = seconds * SECOND / 2  # It passes both before and after a commit.
        self._hosts[member].write_times = tuple(int(half * share) for share in (0.8, 1, 1.2))

    def _cut(self, one, other):
        """Drops all packets. Half of the time, both ends also learn of that at once."""
        network = self._world.system.network
        network.blocked |= nemesis.links_between([one], [other])
        if self._rng.random() < 0.5:
            for connection in list(network.connections):
                if {connection.process.machine, connection.other.process.machine} == {one, other}:
                    connection.reset()

    async def _fail_periodically(self, kind, member):
        rng = self._rng
        host = self._hosts[member]
        period = self._situation.period_seconds or rng.choice(PERIODS_SECONDS)
        downtime = rng.uniform(0.1, 3)
        await asyncio.sleep(rng.uniform(0, period))
        while True:
            self._on_failure(member)
            if kind == "crashes":
                host.stop()
                await asyncio.sleep(downtime)
                host.start()
                await asyncio.sleep(period - downtime)
            else:
                self._world.system.trace(host.name, f"pauses for {downtime:.1f} s")
                if host.process:
                    host.process.pause(int(downtime * SECOND))
                await asyncio.sleep(period)


def _set_priority(host, priority):
    """Also changes the running member, because a restart would change who leads."""
    host.flags["leader-priority"] = priority
    if host.replica:
        force_setattr(host.replica.settings, "leader_priority", priority)
    elif host.process:
        host.kill()
