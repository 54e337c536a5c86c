"""The steps that the scripts share."""

import asyncio
import contextlib
import sqlite3
from unittest.mock import patch

from tests.simulation.members.api import PASSWORD, Failed, method_of
from tests.simulation.members.clients import v2
from tests.simulation.members.clients.driver import all_rounds
from tests.simulation.members.clients.requests import Requests
from tests.simulation.members.clients.v3 import LONG_TTL
from tests.simulation.members.nemesis import links_between, reset_peer_connections
from tests.simulation.model.v3 import NO_SPACE
from tests.simulation.system.clock import SECOND
from vard_http.pb import administration as admin
from vard_http.pb import messages as pb

_POLL_SECONDS = 0.02


async def attempt(*jobs):
    """Runs them together. The oracle has checked each rejection, and other errors say nothing."""
    with contextlib.suppress(Failed):
        await all_rounds(*jobs)


async def until(is_done):
    """If that never happens, the run fails for lack of liveness."""
    while not is_done():  # noqa: ASYNC110
        await asyncio.sleep(_POLL_SECONDS)


@contextlib.asynccontextmanager
async def repeating(*jobs):
    """Calls each of these functions again and again, until the block ends."""

    async def repeat(job):
        while not has_ended:
            await attempt(job())
            await asyncio.sleep(0.0002)

    has_ended = False
    repeaters = asyncio.gather(*map(repeat, jobs))
    try:
        yield
    finally:
        has_ended = True
        await repeaters


class Script:
    def __init__(self, world, rng):
        self.world = world
        self.rng = rng
        self.hosts = world.site.hosts

    @property
    def leader(self):
        """Returns the latest one, or any member during an election."""
        leaders = [each for each in self.world.site.leaders if each.is_serving]
        return max(leaders or [self.world.site.any_host()], key=lambda each: each.replica.term)

    @property
    def followers(self):
        return [each for each in self.hosts if each is not self.leader]

    @property
    def state(self):
        return self.world.v3.latest(self.world.site.branch).state

    @property
    def requests(self):
        return Requests(self.world, self.leader, self.rng)

    def shuffled(self, *items):
        return self.rng.sample(items, len(items))

    def send(self, host, request, user="root"):
        return self.world.client.call(host, method_of(request), request, user=user)

    def send_v2(self, host, request):
        return v2.send(self.world, host, request)

    async def write(self, request):
        """Returns the response, or None for a rejection. It retries after a transient error."""
        while True:
            try:
                return await self.send(self.leader, request)
            except Failed as error:
                if error.is_rejection and not (error.needs_login or NO_SPACE in str(error)):
                    return None
            await asyncio.sleep(_POLL_SECONDS)

    async def grant(self, ttl=LONG_TTL):
        return (await self.write(pb.LeaseGrantRequest(ttl))).ID

    async def fill_windows(self):
        """The leader then holds back further entries from a follower that is cut off."""
        await self.write(pb.PutRequest(b"filler", bytes(4 * self.world.choices.append_bytes)))

    async def enable_auth(self):
        await self.write(admin.AuthUserAddRequest("root", PASSWORD))
        await self.write(admin.AuthUserGrantRoleRequest("root", "root"))
        await self.write(admin.AuthEnableRequest())

    async def log_in(self, user):
        if login := await self.write(admin.AuthenticateRequest(user, PASSWORD)):
            self.world.site.tokens[user] = login.token

    async def until_settled(self):
        """Afterwards all members serve, follow one leader, and have applied its log."""

        def is_settled():
            if not all(each.is_serving for each in self.hosts):
                return False
            leader = self.leader.replica
            position = (leader.me, leader.log_end[0])
            return all(
                (each.replica.leader, each.replica.applied) == position for each in self.hosts
            )

        await until(is_settled)

    async def move_leader(self, successor=None):
        successor = successor or self.rng.choice(self.followers)
        request = admin.MoveLeaderRequest(successor.replica.me)
        await attempt(self.world.api.call(self.leader, "Maintenance/MoveLeader", request))

    async def restart(self, host):
        """A member stores its state with a later entry. Without one, it would replay the log."""
        await self.write(pb.PutRequest(b"filler"))
        await self.until_settled()
        member = host.member
        host.terminate()
        await until(lambda: host.member is not member)
        await self.until_settled()

    @contextlib.contextmanager
    def cut_off(self, host):
        reset_peer_connections(self.world, host)
        with self.blocked(links_between([host], self.hosts)):
            yield

    def full_disk(self, host):
        self.world.may_lack_space = True
        return patch.object(host, "disk_error", sqlite3.SQLITE_FULL)

    @contextlib.contextmanager
    def slow_disks(self, hosts, seconds):
        """Each commit takes twice this time."""
        with contextlib.ExitStack() as stack:
            for host in hosts:
                stack.enter_context(patch.object(host, "write_times", (int(seconds * SECOND),)))
            yield

    @contextlib.contextmanager
    def blocked(self, links):
        network = self.world.system.network
        network.blocked |= links
        yield
        network.blocked -= links
