"""Sets up the cluster and the applications' machines, and acts as the operator."""

import asyncio
import contextlib
import math
from itertools import count

from tests.simulated.simulator.client import history
from tests.simulated.simulator.client.balancer import PORT, Balancer
from tests.simulated.simulator.client.cancelling import Canceller
from tests.simulated.simulator.members.api import PASSWORD
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.script import blocked_links
from tests.simulated.simulator.system.process import Machine, Process
from tests.simulated.simulator.system.releases import CURRENT, last_release
from vard_http.client import AsyncClient, ClientError, v3
from vard_http.client.v3 import accounts

APPLICATION_MACHINES = 2
DATA = "/data/"
QUIET = "/quiet/"
"""Writers change the keys below DATA. Only the operator writes below QUIET, and rarely."""


class Scene:
    """Holds what the applications, the faults and the checks of one run share."""

    def __init__(self, world, plan):
        self.world = world
        self.plan = plan
        self.hosts = world.site.hosts
        self.histories = [history.History()]
        """Each cluster that has run at these addresses has one."""
        self.release = last_release() if plan.last_release else CURRENT
        self.errors = self.release.module("client.errors")
        self.v3 = self.release.module("client.v3")
        self.processes = [
            self._new_process(f"app{n}", n) for n in range(1, APPLICATION_MACHINES + 1)
        ]
        self.client_side = [process.machine for process in self.processes]
        """The machines whose connections to the members carry the applications' requests."""
        self.cancellers = {
            process: Canceller(process, world.system.stream(process.machine.name), plan)
            for process in self.processes
        }
        self.has_faults = True
        """Is true during the first phase, even in a calm run."""
        self.taken_until = {}
        """For a lock's key, the time until which a deletion may be the operator's doing."""
        self.on_acquired = lambda process: None
        self._urls = [host.client_url for host in self.hosts]
        self._serials = count(1)
        self._is_replacing = False
        self._operator = self._connect(v3.AsyncClient if plan.api == 3 else AsyncClient, self._urls)

    @property
    def history(self):
        return self.histories[-1]

    @property
    def seconds(self):
        return self.world.seconds

    def unique(self):
        return f"value{next(self._serials)}"

    def new_client(self):
        """Returns an application's client."""
        module = self.v3 if self.plan.api == 3 else self.release.module("client.operations")
        return self._connect(module.AsyncClient, self._urls)

    async def start(self):
        world = self.world
        world.end_monitoring()  # The other runs check the members.
        world.patch.setattr(world.invariants, "check", lambda host, replica: None)
        for release in world.choices.releases:
            recorder = history.record_v3 if self.plan.api == 3 else history.record_v2
            recorder(world, release, lambda changes: self.history.record(changes))
            system = release.module("_util.system")
            world.patch.setattr(system, "seconds_since_boot", lambda: world.seconds)
        for host in self.hosts:
            host.flags["auto-compaction-retention"] = "0s"
            host.flags["watch-progress-notify-interval"] = ("10m", "2s")[world.system.seed % 2]
        await self._found_cluster(writes=0)
        if self.plan.balancer:
            await self._start_balancer()

    async def replace_cluster(self, *, has_same_id, writes):
        """Founds another cluster at the same addresses. Applications see it after some writes."""
        if self._is_replacing:
            return
        self._is_replacing = True
        self.history.replaced_at = self.seconds
        token = {} if has_same_id else {"initial-cluster-token": self.unique()}
        for host in self.hosts:
            host.set_disk({})
            host.flags |= token
        self.histories.append(history.History())
        self.history.has_same_id = has_same_id
        with blocked_links(self.world, links_between(self.client_side, self.hosts)):
            await self._found_cluster(writes)
        self._is_replacing = False

    # The operator's requests

    async def write(self, key):
        """Gives a key a new value, however many tries that takes."""
        operator = self._operator
        put = operator.put if self.plan.api == 3 else operator.set
        await self._retry(lambda: put(key, self.unique()))

    async def compact_regularly(self):
        """Keeps about the last second of the history."""
        while True:
            revision = max((each.revision for each in self.history.latest.values()), default=1)
            await asyncio.sleep(1)
            with contextlib.suppress(ClientError):
                await self._operator.compact(revision)

    async def revoke_locks(self, prefix, rng):
        """Now and then deletes a key of a lock, or in v3 revokes its lease."""
        while True:
            await asyncio.sleep(rng.uniform(0, 5))
            queue = [key for key in self.history.latest if key.startswith(prefix)]
            for key in rng.sample(queue, rng.randint(0, len(queue))):
                before = self.taken_until.get(key, 0)
                self.taken_until[key] = math.inf  # It stays so if the request gets no response.
                with contextlib.suppress(ClientError):
                    if self.plan.api == 3 and rng.random() < 0.5:
                        await self._operator.revoke(int(key.removeprefix(prefix), 16))
                    else:
                        await self._operator.delete(key)
                    self.taken_until[key] = max(before, self.seconds)

    # Setting up

    def _new_process(self, name, number):
        return Process(Machine(self.world.system, name, f"127.0.8.{number}"))

    def _connect(self, client_class, urls):
        login = {"username": "root", "password": PASSWORD} if self.plan.auth else {}
        return client_class(urls, **login)

    async def _start_balancer(self):
        process = self._new_process("balancer", 100)
        address = process.machine.address

        async def listen():
            self._balancer = Balancer(self.world.system.network, address, self.hosts)

        self.world.spawn(listen(), process)
        await asyncio.sleep(0.01)
        self.client_side = [process.machine]
        self._urls = [f"http://{address}:{PORT}"]

    async def _found_cluster(self, writes):
        """The first keys make sure that no two clusters ever have the same state."""
        self.world.site.start()
        await self.world.site.until_serving()
        for key in (f"{DATA}first", f"{QUIET}first", *[f"{DATA}more"] * writes):
            await self.write(key)
        if self.plan.auth:
            calls = (accounts.add_user("root", PASSWORD), accounts.add_role("root"))
            for call in (*calls, accounts.grant_role("root", "root"), accounts.enable_auth()):
                await self._retry(lambda call=call: self._call_unless_done(call))

    async def _call_unless_done(self, call):
        try:
            await self._operator.call(call)
        except v3.Refused as error:
            if "already" not in str(error):
                raise

    async def _retry(self, attempt):
        while True:
            with contextlib.suppress(ClientError):
                return await attempt()
            await asyncio.sleep(0.2)
