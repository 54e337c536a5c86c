"""The machines that an operator means to be one cluster."""

import asyncio
from itertools import count

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.commands import run_command
from tests.simulated.simulator.members.host import Host
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb


class Site:
    host_class = Host

    def __init__(self, world, name, subnet, size, flags):
        self.hosts = []
        self.branch = None
        """That of the member which has last applied an entry."""
        self.tokens = {}
        """Clients send a user's token to all members."""
        self.reverts = 0
        """How often its disks have gone back. That begins another history under the same ID."""
        self.may_force = False
        """True if the operator has destroyed a quorum. Otherwise forcing is bad advice."""
        self.is_retired = False
        """If so, not even an unfinished action of the operator starts a member."""
        self._world = world
        self._name = name
        self._subnet = subnet
        self._flags = flags
        self._numbers = count(1)
        self._rng = world.system.stream(f"site {name}")
        self.hosts += [self.new_host() for _ in range(size)]
        self.configure("new")

    def new_host(self):
        number = next(self._numbers)
        host = self.host_class(
            self._world, self, f"{self._name}{number}", f"{self._subnet}.{number}", self._flags
        )
        host.release = self._rng.choice(self._world.choices.releases)
        if self._world.choices.priorities:
            host.flags["leader-priority"] = self._rng.randrange(3)
        return host

    @property
    def initial_cluster(self):
        return ",".join(f"{host.name}={host.peer_url}" for host in self.hosts)

    def configure(self, state):
        for host in self.hosts:
            host.flags |= {"initial-cluster": self.initial_cluster, "initial-cluster-state": state}

    def restore(self, host, *source):
        """`source` has the arguments of `vard-http restore` that choose a state."""
        host.set_disk({})
        cluster = ("--name", host.name, "--initial-cluster", self.initial_cluster)
        run_command("restore", "--bump-revision=0", *source, "--data-dir", host.directory, *cluster)

    def start(self):
        for host in self.hosts:
            host.start()

    def stop(self):
        for host in self.hosts:
            host.stop()

    @property
    def leaders(self):
        """Includes those that do not know yet that they are deposed."""
        return [host for host in self.hosts if host.replica and host.replica.is_leader]

    def any_host(self):
        """Returns one that serves, as a load balancer would. Raises Failed."""
        serving = [host for host in self.hosts if host.is_serving]
        if not serving:
            raise Failed("no member serves")
        return self._rng.choice(serving)

    async def call(self, method, request, response_type=None):
        return await self._world.api.call(self.any_host(), method, request, response_type)

    async def members(self):
        """Returns the members by peer URL, as of a linearizable read."""
        host = self.any_host()
        api = self._world.api
        if self is self._world.standby:
            await api.request(host, "POST", "/vard/standby", {"action": "progress"})
        else:
            await api.call(host, "KV/Range", pb.RangeRequest(b"barrier"))
        reply = await api.call(
            host, "Cluster/MemberList", pb.MemberListRequest(), pb.MemberListResponse
        )
        return {member.peerURLs[0]: member for member in reply.members}

    async def add(self, host, *, learner=False):
        """Runs `vardctl member add`, and gives the host the settings that it prints."""
        urls = {*await self.members()}
        is_listed = host.peer_url in urls
        urls.add(host.peer_url)
        listed = (f"{each.name}={each.peer_url}" for each in self.hosts if each.peer_url in urls)
        host.flags["initial-cluster-state"] = "existing"
        if not self._world.choices.auto_rejoin:
            host.flags["initial-cluster"] = ",".join(listed)
        if not is_listed:
            await self.call("Cluster/MemberAdd", admin.MemberAddRequest([host.peer_url], learner))

    async def disarm(self, *kinds):
        raised = await self.call("Maintenance/Alarm", pb.AlarmRequest(), pb.AlarmResponse)
        for each in raised.alarms:
            if each.alarm in kinds:
                request = pb.AlarmRequest(pb.AlarmAction.DEACTIVATE, each.memberID, each.alarm)
                await self.call("Maintenance/Alarm", request)

    async def until_serving(self, hosts=None):
        while not all(host.is_serving for host in hosts or self.hosts):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
