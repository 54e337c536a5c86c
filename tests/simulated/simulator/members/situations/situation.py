"""The script of the situations, with the steps that send requests under the oracle."""

import asyncio
import contextlib

from tests.simulated.simulator.members.api import PASSWORD, Failed, method_of
from tests.simulated.simulator.members.clients import v2
from tests.simulated.simulator.members.clients.requests import Requests
from tests.simulated.simulator.members.clients.v3 import LONG_TTL
from tests.simulated.simulator.members.script import POLL_SECONDS, Script, attempt, until
from tests.simulated.simulator.model.v3 import NO_SPACE
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb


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


class Situation(Script):
    """Runs its cases on the world's own cluster, where the oracle checks each response."""

    uses_oracle = True

    def __init__(self, world, rng):
        super().__init__(world, rng)
        world.is_in_situation = True

    @property
    def state(self):
        return self.world.v3.latest(self.world.site.branch).state

    @property
    def requests(self):
        return Requests(self.world, self.leader, self.rng)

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
            await asyncio.sleep(POLL_SECONDS)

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

    async def restart(self, host):
        """A member stores its state with a later entry. Without one, it would replay the log."""
        await self.write(pb.PutRequest(b"filler"))
        await self.until_settled()
        member = host.member
        host.terminate()
        await until(lambda: host.member is not member)
        await self.until_settled()
