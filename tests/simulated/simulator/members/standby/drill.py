"""The script of the cases about a standby, which run while nothing else happens.

Beside random faults, a refusal or an abort proves nothing, and few runs reach a given state. Here
each case sets its state up, and knows the outcome. A case begins and ends with a standby that
follows.
"""

import asyncio
import contextlib
from unittest import mock

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed, method_of
from tests.simulated.simulator.members.clients.driver import all_rounds
from tests.simulated.simulator.members.clients.requests import Requests
from tests.simulated.simulator.members.clients.v3 import LONG_TTL, read_everything
from tests.simulated.simulator.members.oracle.standby import differences
from tests.simulated.simulator.members.script import Script, until
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.queries import ask
from vard_http._protobuf import messages as pb
from vard_http._standby import backlog, follower, governor, reconciler, verification
from vard_http._standby import differences as settings
from vard_http._statemachine import ApplierCommand
from vard_http._statemachine.mvcc.standby import commands

PATIENCE_SECONDS = 8
"""Without faults, a standby does within this time whatever it does by itself."""

_TURN_TIMES = (20, 100)
"""In microseconds. With slower members, each case would have to allow for far more time."""

_CLIENT_SECONDS = 0.1
"""The clients run for this long before the first case, so that the ledger has entries."""

_NEEDS_LOGIN = ("user name is empty", "auth token", "auth store", "authentication is not enabled")

_SAVINGS = (
    (reconciler, "POLL_SECONDS", 0.3),
    (reconciler, "_MAX_REST_SECONDS", 0),
    (reconciler, "_IDLE_ACCOUNTS_SECONDS", 3),
    (governor, "REST_FACTOR", 0),
    (follower, "RETRY_SECONDS", 0.05),
    (follower, "MAX_LOGIN_RETRY_SECONDS", 0.2),
    (governor, "MIN_BACKOFF_SECONDS", 0.1),
    (settings, "_MAX_PROBED_BYTES", 0),
    (settings, "_MAX_PROBED_OPERATIONS", 0),
)
"""Shorter waits, and no probing of the source's limits, which costs more than all other checks."""

_BACKLOG_LIMITS = {
    name: getattr(backlog, name) for name in ("MAX_BYTES", "_REVISIONS_PER_RESPONSE")
}


async def call(site, request):
    """Is repeated after a login, if it needs one."""
    method = method_of(request)
    try:
        return await site.call(method, request)
    except Failed as error:
        if not any(text in str(error) for text in _NEEDS_LOGIN):
            raise
    return await site.call(method, request)


def alarm(action, kind, member):
    return pb.AlarmRequest(pb.AlarmAction[action], member, kind)


class Drill(Script):
    """Offers the steps on a source and its standby. `leader` and `hosts` are the standby's."""

    uses_oracle = True

    def __init__(self, world, rng):
        super().__init__(world, rng)
        self.source = world.site
        self.standby = world.standby
        self.site = self.standby or self.source

    async def set_up(self):
        world = self.world
        for module, constant, value in _SAVINGS:
            world.patch.setattr(module, constant, value)
        world.choices.turn_times = _TURN_TIMES
        for host in world.hosts:
            host.turn_times = _TURN_TIMES
        await asyncio.sleep(_CLIENT_SECONDS)
        world.stop_clients()
        await world.clients.finish()
        with link.without_metrics(self.source):
            await self.fill()

    async def fill(self):
        """Writes the data with which the first case begins."""
        await self.standby.until_serving()
        await self.write(8)
        await self.until_equal()

    async def run_case(self, case):
        try:
            with link.without_metrics(self.source):
                await super().run_case(case)
        except Failed as error:
            require(False, "calm_requests_succeed", f"{case.name}: {error}")

    @property
    def state(self):
        """The model's state of the source."""
        return self.world.v3.source.state

    @property
    def fences(self):
        return {member for kind, member in self.state.alarms if kind == pb.AlarmType.CORRUPT}

    # The source

    async def send(self, *requests):
        """Returns the last response."""
        for request in requests:
            response = await call(self.source, request)
        return response

    async def write(self, count):
        """Sends this many random writes at once, and then one that is sure to add a revision."""

        async def send_one():
            requests = Requests(self.world, self.source.any_host(), self.rng)
            (make,) = self.rng.choices((requests.put, requests.delete, requests.txn), (4, 1, 2))
            with contextlib.suppress(Failed):
                await self.send(make())

        await all_rounds(*[send_one() for _ in range(count)])
        await self.send(pb.PutRequest(b"last", self.rng.randbytes(4)))

    async def grant(self):
        """Returns the ID of a new lease that outlasts the run."""
        return (await self.send(pb.LeaseGrantRequest(LONG_TTL + self.rng.randrange(100)))).ID

    async def grant_again(self, lease):
        ttl = self.state.leases[lease].ttl + 1
        await self.send(pb.LeaseRevokeRequest(lease), pb.LeaseGrantRequest(ttl, lease))

    async def compact(self):
        await self.send(pb.CompactionRequest(self.state.latest.number))

    async def disarm(self):
        await self.send(*(alarm("DEACTIVATE", pb.AlarmType.CORRUPT, each) for each in self.fences))

    async def start(self, site, hosts=None):
        for host in hosts or site.hosts:
            host.start()
        await until(lambda: site.leaders and all(host.is_serving for host in hosts or site.hosts))

    # The standby

    async def ask(self, action, **options):
        return await ask(self.world, self.standby, action, **options)

    async def try_to(self, action, **options):
        """Returns None if the standby refuses, or says that it was interrupted."""
        try:
            return await self.ask(action, **options)
        except Failed as error:
            if not str(error).startswith(("status 409", "status 503")):
                raise
            self.world.system.trace("operator", f"{action}: {error}")
            return None

    async def require_refusal(self, *actions, **options):
        for action in actions:
            status = await self.try_to(action, **options)
            require(status is None, "unsafe_actions_are_refused", f"{action}: {status}")

    async def require_no_effect(self, *outdated):
        """A proposal that has timed out may still be committed, after others."""
        host = self.leader
        outcomes = []
        for command in outdated:
            entry = ApplierCommand(commands.KIND_STANDBY, commands.encode_standby_command(command))
            host.process.call_soon(host.replica.proposals.propose_as_leader, entry, outcomes.append)
        await until(lambda: len(outcomes) == len(outdated), seconds=PATIENCE_SECONDS)
        require(not any(outcomes), "the_standby_is_exact", outcomes)

    async def until_status(self, guarantee, seconds=PATIENCE_SECONDS, **fields):
        """Returns the standby's status as soon as it has these fields."""
        status = None

        async def has_fields():
            nonlocal status
            status = await self.ask("status")
            return all(status[name] == value for name, value in fields.items())

        await until(
            has_fields,
            guarantee,
            seconds=seconds,
            describe=lambda: f"{status} lacks {fields}",
            poll_seconds=0.05,
        )
        return status

    async def until_following(self, seconds=PATIENCE_SECONDS):
        name = "the_standby_keeps_following"
        return await self.until_status(name, seconds, state="following", healthy=True)

    def _differences(self):
        running = (host for host in self.standby.hosts if host.replica)
        return [name for host in running for name in differences(self.world, host.replica)]

    async def until_equal(self, seconds=PATIENCE_SECONDS):
        await until(
            lambda: not self._differences(),
            "the_standby_is_exact",
            seconds=seconds,
            describe=self._differences,
        )
        await self.until_following(seconds)

    async def compare_values(self):
        """`until_equal` reads no values, and no past revisions."""
        await self.until_equal()
        await read_everything(self.world, self.standby.any_host(), self.state)

    @contextlib.asynccontextmanager
    async def paused(self):
        await self.ask("pause")
        yield
        await self.ask("resume")

    @contextlib.contextmanager
    def without_warnings(self):
        """A standby recovers from most of its own errors by connecting again, and logs that.

        With the smaller limits that a seed may choose, it would rightly warn of its backlog.
        """
        self.world.is_calm = True
        with mock.patch.multiple(backlog, **_BACKLOG_LIMITS):
            yield
        self.world.is_calm = False

    def unobserved(self):
        """Otherwise the oracles reject a standby that stops, or a member without that role."""
        return mock.patch.object(self.world, "standby", None)

    @contextlib.contextmanager
    def sized(self, *, is_large):
        """A large store is compared by pages of keys instead of a hash."""
        hashed_bytes = 0 if is_large else 1 << 30
        with mock.patch.multiple(verification, MAX_HASHED_BYTES=hashed_bytes, _PAGE_KEYS=3):
            yield

    # Takeovers

    async def fence(self, **options):
        await self.ask("fence", **options)
        await self.until_drained()

    async def until_drained(self):
        """From here on, a promotion must lose nothing."""
        await self.until_status("intact_fences_hold", state="drained")
        require(len(self.fences) == 1, "one_cluster_serves", "the drained source has no fence")
        different = differences(self.world, self.leader.replica)
        require(not different, "takeovers_are_exact", different)

    async def until_aborted(self, seconds=PATIENCE_SECONDS):
        status = await self.until_status("broken_fences_abort", seconds, state="following")
        require(status["abort_reason"], "status_is_true", status)
        require(not self.fences, "aborts_take_effect", "the source is still fenced")
        await self.until_equal()

    async def abort(self):
        await self.ask("abort")
        await self.until_aborted()

    async def require_no_promotion(self, **options):
        """`invariants` notices a promotion, because the operator has not retired the source."""
        status = await self.try_to("finish", **options)
        require(not status or status["state"] != "promoted", "one_cluster_serves", status)
