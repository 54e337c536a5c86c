"""A cluster whose members start only when a script says so, and what it can expect of them."""

import asyncio
import json
from contextlib import contextmanager
from functools import partial

import pytest

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.host import Host
from tests.simulated.simulator.members.ledger import ALL_KEYS, numbers_in
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.script import PATIENCE_SECONDS, blocked_links, until
from tests.simulated.simulator.members.site import Site
from tests.simulated.simulator.system.disk import read_image
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._replica import start
from vard_http._replica.disk import snapshotter

_REMEDY = "members_serve_or_advise"


class ScriptedHost(Host):
    """It stays down after an exit, and leaves it to the script whether that was right."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.is_copy = True
        self.has_served = False
        self.events = []
        """Like `has_served`, these are since the last `boot`."""
        self.fatal_event = None
        """The member is killed when it logs this."""

    @property
    def image(self):
        return read_image(self.directory)

    @property
    def identity(self):
        return self.replica.incarnation_id, self.replica.me

    def set(self, **flags):
        """None removes a flag."""
        for name, value in flags.items():
            self.flags[name.replace("_", "-")] = value
        self.flags = {name: value for name, value in self.flags.items() if value is not None}

    def boot(self, image=None, **flags):
        """Without an image, it restarts on the files that it has."""
        self.stop()
        if image is not None:
            self.set_disk(image)
        self.set(**flags)
        self.has_served = False
        self.events = []
        self.start()

    def kill(self, how="is killed", *, loses_power=False):
        self.is_enabled = False
        super().kill(how, loses_power=loses_power)

    def _after_turn(self):
        self.has_served |= self.is_serving

    def on_log(self, level, event, fields):
        self.events.append(event)
        if event == self.fatal_event:
            self.kill_soon(self.process, "is killed")
        super().on_log(level, event, fields)

    def on_forced(self):
        """The script compares the incarnations."""

    def on_error(self, error, module):
        """The script expects an exit, or a repair."""

    def _describe(self):
        return f"{self.name}: {'it serves' if self.is_serving else self.advice}"

    async def serves(self):
        await until(lambda: self.is_serving or not self.process, _REMEDY, describe=self._describe)
        require(self.is_serving, _REMEDY, self._describe())

    async def waits(self, advice):
        """Also requires that it has not opened a directory, and does not change its mind."""
        await until(
            lambda: advice in self.advice or self.has_served, _REMEDY, describe=self._describe
        )
        await asyncio.sleep(0.3)
        require(self.process and not self.replica, "unfit_members_stay_out", self._describe())

    async def warns(self, text):
        def has_warned():
            return any(text in event for event in self.events)

        await until(has_warned, _REMEDY, describe=lambda: f"{self.name} has not logged {text!r}")

    async def exits(self, advice, *, may_serve=False):
        await until(lambda: not self.process, "unfit_members_stay_out", describe=self._describe)
        require(may_serve or not self.has_served, "unfit_members_stay_out", self.name)
        require(advice in self.advice, _REMEDY, self._describe())

    async def shut_down(self):
        self.terminate()
        await until(lambda: not self.process, describe=self._describe)


class Cluster(Site):
    """Its data is a set of numbers, which no other cluster of the run uses. Odd ones are in v2."""

    host_class = ScriptedHost

    def __init__(self, world, size, **flags):
        super().__init__(world, "c", "127.0.7", size, {"election-timeout": 500})
        self.world = world
        self.set(pre_vote=world.choices.pre_vote, **flags)
        for host in self.hosts:
            host.set_disk({})

    def set(self, **flags):
        for host in self.hosts:
            host.set(**flags)

    def boot(self, images=None, hosts=None):
        """`images` are by the members' names."""
        hosts = hosts or self.hosts
        for host in hosts:
            host.stop()
        for host in hosts:
            host.boot(images and images[host.name])

    def clone(self, original, **flags):
        """Returns another machine, which is not among `hosts`, with a member's name."""
        clone = self.new_host()
        clone.set_disk({})
        for name, value in original.flags.items():
            if name != "data-dir" and not name.endswith("-urls"):
                clone.flags[name] = value
        clone.set(**{"initial_advertise_peer_urls": original.peer_url} | flags)
        return clone

    async def grow(self, *, learner):
        """Adds a member, and starts it."""
        host = self.new_host()
        self.hosts.append(host)
        await self.insist(lambda: self.add(host, learner=learner))
        host.boot({}, initial_cluster=self.initial_cluster)
        return host

    @property
    def images(self):
        return {host.name: host.image for host in self.hosts}

    @property
    def follower(self):
        return self._rng.choice([host for host in self.hosts if host not in self.leaders])

    async def write(self, host, api=3, value=b""):
        """Returns a set of the new number."""
        number = 2 * next(self.world.system.serials) + (api == 2)

        def send():
            if api == 2:
                body = f"value={value.decode()}"
                return self.world.api.request(host, "PUT", f"/v2/keys/ledger/{number}", body)
            return self.world.api.call(host, "KV/Put", pb.PutRequest(b"ledger/%d" % number, value))

        await self.insist(send)
        self.world.count("write acknowledged")
        return frozenset([number])

    async def read(self, host):
        api = self.world.api
        found = numbers_in(await api.call(host, "KV/Range", ALL_KEYS, pb.RangeResponse))
        listing = await api.request(host, "GET", "/v2/keys/ledger?quorum=true", allow=[404])
        nodes = json.loads(listing).get("node", {}).get("nodes", ())
        return found | {int(node["key"].removeprefix("/ledger/")) for node in nodes}

    async def insist(self, attempt):
        """A request can fail during an election, or just after a change of the members."""
        deadline = self.world.seconds + PATIENCE_SECONDS
        while True:
            try:
                return await attempt()
            except Failed as error:
                require(self.world.seconds < deadline, "liveness", error)
            await asyncio.sleep(0.3)

    async def serves(self, data, hosts=None):
        """Requires one incarnation, with exactly this data."""
        hosts = hosts or self.hosts
        for host in hosts:
            await host.serves()
        found = await self.insist(lambda: self.read(hosts[0]))
        require(found == data, "acknowledged_writes_kept", f"{sorted(found)}, not {sorted(data)}")
        incarnations = {host.replica and host.replica.incarnation_id for host in hosts}
        require(len(incarnations) == 1, "histories_never_mix", incarnations)

    async def shut_down(self, hosts=None):
        """Changes the leader first, because a member stores its commit index with a new term."""
        hosts = hosts or self.hosts
        await asyncio.sleep(0.25)
        (leader,) = self.leaders
        successor = next(host for host in hosts if host is not leader)
        request = admin.MoveLeaderRequest(successor.replica.me)
        await self.world.api.call(leader, "Maintenance/MoveLeader", request)
        await asyncio.sleep(0.25)
        await asyncio.gather(*(host.shut_down() for host in hosts))

    def cut_off(self, host):
        """Blocks the links to all other machines, also to clones. The connections stay open."""
        others = [each for each in self.world.machines if each.address != host.address]
        return blocked_links(self.world, links_between([host], others))


@contextmanager
def retaining_entries(count):
    """Members that start meanwhile keep this many log entries before a snapshot."""
    with pytest.MonkeyPatch.context() as patch:
        settings = partial(start.ReplicaSettings, catch_up_entries=count)
        patch.setattr(start, "ReplicaSettings", settings)
        patch.setattr(snapshotter, "RETAINED_LOG_BYTES", 1 << 30)
        yield
