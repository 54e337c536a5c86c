"""The two sides of a move, the faults that they can have, and a client that writes to both."""

import asyncio
import contextlib
from itertools import count
from typing import NamedTuple

import prometheus_client

from tests.simulated.simulator.bad_days.terminal import Terminal, freeze
from tests.simulated.simulator.members.api import Api, Failed
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.members.site import Site
from vard_http._protobuf import messages as pb

WAIT_SECONDS = 6
"""The --wait of the commands. Three events at one step take less."""

_SHORTER_WAITS = {
    "_standby.source.TIMEOUT_SECONDS": 1,
    "_standby.supervision.OLD_SOURCE_POLL_SECONDS": 0.5,
    "_standby.follower.MAX_LOGIN_RETRY_SECONDS": 0.5,
    "_standby.takeover._CONNECT_SECONDS": 2,
    "_standby.differences._MAX_PROBED_BYTES": 0,
    "_standby.differences._MAX_PROBED_OPERATIONS": 0,
    "_vardctl.commands.cluster.standby_queries.RETRY_SECONDS": 3,
    "_vardctl.commands.cluster.standby_queries._ACTION_TIMEOUT_SECONDS": 4,
    "_vardctl.commands.cluster.standby_queries._COMPARISON_TIMEOUT_SECONDS": 6,
    "_vardctl.commands.cluster.standby_takeover.RETRY_SECONDS": 3,
    "_vardctl.commands.cluster.standby_takeover._LATE_STOP_SECONDS": 0.5,
    "_vardctl.commands.cluster.standby_takeover._SLOW_STOP_SECONDS": 1,
    "_vardctl.commands.cluster.standby_takeover._DEADLINE_MARGIN_SECONDS": 1,
    "_vardctl.commands.cluster.hand_back._RECOVERY_SECONDS": 2,
}
"""An idle second costs as much as a busy one. The limits of the fence's watch are unchanged."""

_FLAGS = {"election-timeout": 500, "corrupt-check-time": "0s", "memory-limit-bytes": -1}

_WRITE_SECONDS = 0.2
_DISARM_SECONDS = 2


class Write(NamedTuple):
    """Describes an acknowledged put."""

    key: bytes
    revision: int
    site: Site


class Scene:
    """Holds the `source`, which serves at first, and the `target`, which is to replace it."""

    def __init__(self, world, release, source_size, target_size):
        self.world = world
        self.release = release
        self.terminal = Terminal(world, release)
        self.source = self.new_site("a", "127.0.3", source_size)
        self.target = self.new_site("b", "127.0.4", target_size)
        self.writes = []
        self.faults = {}
        """Maps the name of each victim to the name of its fault, and the function that ends it."""
        self._cuts = {}
        self._numbers = count()
        self._api = Api(_WRITE_SECONDS)
        world.end_monitoring()  # The other runs check the members.
        world.patch.setattr(world.invariants, "check", lambda host, replica: None)
        # The checks before a takeover read /metrics several times, at half the cost of a day.
        world.patch.setattr(prometheus_client, "generate_latest", lambda _: b"")
        for name, value in _SHORTER_WAITS.items():
            world.patch.setattr(release.path(name), value)

    def new_site(self, name, subnet, size):
        site = Site(self.world, name, subnet, size, _FLAGS)
        for host in site.hosts:
            host.release = self.release
            host.turn_times = (20, 100)
        return site

    @property
    def sides(self):
        return self.source, self.target

    def other(self, site):
        return self.target if site is self.source else self.source

    async def start(self, site):
        """Starts the members that are down, and gives them the time for an election."""
        site.start()
        for _ in range(40):
            if site.leaders and all(host.is_serving for host in site.hosts):
                return
            await asyncio.sleep(0.05)

    async def until_following(self, standby):
        def is_verified():
            state = standby.leaders and standby.leaders[0].replica.mvcc.standby
            return state and state.phase == "following" and state.verified_at_ns

        await until(is_verified)

    # Faults

    def kill(self, victim, hosts):
        for host in hosts:
            host.stop()
        self.faults[victim] = ("killed", lambda: [host.start() for host in hosts])

    def pause(self, victim, processes):
        thaws = [freeze(process) for process in processes if process]
        self.faults[victim] = ("paused", lambda: [thaw() for thaw in thaws])

    def cut_off(self, victim, machines):
        """Only the client still reaches these."""
        everybody = (*self.source.hosts, *self.target.hosts, self.terminal.machine)
        self._cuts[victim] = links_between(machines, set(everybody) - set(machines))
        self._update_links()
        self.faults[victim] = ("cut", lambda: (self._cuts.pop(victim), self._update_links()))

    def _update_links(self):
        self.world.system.network.blocked = set().union(*self._cuts.values())

    def end_fault(self, victim):
        if victim in self.faults:
            self.faults.pop(victim)[1]()

    # Clients

    async def write(self, site):
        """Tries each member, and returns whether one has acknowledged a put."""
        for host in site.hosts:
            key = b"%d" % next(self._numbers)
            with contextlib.suppress(Failed):
                response = await self._api.call(host, "KV/Put", pb.PutRequest(key), user="")
                self.writes.append(Write(key, response.header.revision, site))
                self.world.system.trace("client", f"{host.name} acknowledges {self.writes[-1][:2]}")
                return True
        return False

    async def accepting_sides(self):
        results = await asyncio.gather(*map(self.write, self.sides))
        return [site for site, has_written in zip(self.sides, results, strict=True) if has_written]

    async def disarm(self, site, *, as_etcd):
        """Does what `etcdctl alarm disarm` does, and returns whether that has removed an alarm.

        A side that stands in for etcd accepts this whatever the alarm is.
        """
        source_module = self.release.module("_standby.source")
        tls = self.release.module("_dial.tls").Tls()
        errors = (TimeoutError, source_module.CallFailed)
        for host in site.hosts:
            with contextlib.suppress(*errors):
                source = source_module.Source([host.client_url], tls, "", "")
                async with (
                    asyncio.timeout(_DISARM_SECONDS),
                    source.connect(host.client_url) as connection,
                ):
                    return await self._disarm_through(connection, as_etcd=as_etcd)
        return False

    async def _disarm_through(self, connection, *, as_etcd):
        messages = self.release.module("_protobuf.messages")
        action = messages.AlarmAction.DEACTIVATE
        alarms = await connection.alarms()
        for kind, member in alarms:
            if as_etcd:
                await connection.set_fence(action, member)
            else:
                request = messages.AlarmRequest(action, member, kind)
                await connection.call("Maintenance/Alarm", request, messages.AlarmResponse, 2)
        return bool(alarms)


def store_of(site):
    """Returns the most advanced v3 store among the running members, or None."""
    replicas = [host.replica for host in site.hosts if host.replica]
    return max(replicas, key=lambda replica: replica.applied).mvcc if replicas else None


def missing_at(site, writes):
    store = store_of(site)
    return [write[:2] for write in writes if not store.revisions.get_live(write.key)]


def urls_of(site):
    return ",".join(host.client_url for host in site.hosts)
