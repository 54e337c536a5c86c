"""What happens to a standby while it follows, and what must hold once that has ended."""

import asyncio
import contextlib

from tests.simulated.simulator.members import nemesis
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.clients.history import check_past
from tests.simulated.simulator.members.clients.v3 import read_everything
from tests.simulated.simulator.members.host import STAGED
from tests.simulated.simulator.members.oracle.standby import differences
from tests.simulated.simulator.members.standby.queries import SHORT_WAIT_SECONDS, ask, copied_writes
from vard_http._protobuf import messages as pb

SMALL_MESSAGE_BYTES = 100_000
"""With `small_buffers`, a standby receives no larger message."""


def _standby_of(world):
    if world.standby is None:
        raise Failed("there is no standby any more")
    return world.standby


async def tend_standby(operator, site, rng):
    world = operator.world
    standby = _standby_of(world)
    for action in rng.choice((["check"], ["verify"], ["hash"], ["pause", "resume"])):
        await ask(world, standby, action)
        await world.api.request(standby.any_host(), "GET", "/metrics")
        await asyncio.sleep(rng.uniform(0, 1.5))


async def outrun_standby(operator, site, rng):
    """The source compacts what a paused standby has not copied, which then needs a snapshot."""
    world = operator.world
    standby = _standby_of(world)
    await ask(world, standby, "pause")
    await asyncio.sleep(rng.uniform(0.1, 1))
    with contextlib.suppress(Failed):
        await operator.compact(world.site, rng)
    await ask(world, standby, "resume")


async def interrupt_staging(operator, site, rng):
    """Rows are staged for only a few milliseconds, which other faults rarely hit."""
    world = operator.world
    host = await world.moments.until(STAGED, seconds=3)
    if host is None:
        raise Failed("no rows are staged")
    await asyncio.sleep(rng.choice((0, 0.001, 0.004)))
    await rng.choice((nemesis.kill, nemesis.terminate, nemesis.reset_connections))(world, host, rng)


async def overload_watch(operator, site, rng):
    """Writes a revision that is too large for the standby's watch."""
    world = operator.world
    if not world.choices.small_buffers or rng.random() < 0.5:
        raise Failed("that would take long")
    with contextlib.suppress(Failed):
        await world.site.call("KV/Put", pb.PutRequest(b"huge", bytes(SMALL_MESSAGE_BYTES)))
    await world.retry(lambda: world.site.call("KV/DeleteRange", pb.DeleteRangeRequest(b"huge")))


async def check_standby(world):
    """Ends an abandoned takeover, and raises Failed until the standby has every write."""
    standby = world.standby
    expected = world.ledger.acknowledged_before(float("inf"))
    status = await ask(world, standby, "progress")
    if (status["deadline_seconds"] or 0) > SHORT_WAIT_SECONDS:
        await ask(world, standby, "abort")
    if status["state"] == "paused" or status["retry_seconds"]:
        await ask(world, standby, "resume")
    if status["state"] != "following" or not status["healthy"]:
        raise Failed(f"the standby is {status['state']}: {status['problem']}")
    await standby.until_serving()
    if expected - await copied_writes(standby):
        raise Failed("the standby lags")


async def compare_with_source(world, rng):
    """Raises Failed until each member has all that an idle source has, without a takeover."""
    for host in world.standby.hosts:
        if not host.is_serving or (different := differences(world, host.replica)):
            raise Failed(f"{host.name} has other {host.is_serving and different}")
    state = world.v3.source.state
    for host in world.standby.hosts:
        await read_everything(world, host, state)
        for _ in range(3):
            await check_past(world, host, state.latest, rng)
    world.count("standby compared")


ACTIONS = (tend_standby, outrun_standby, interrupt_staging, overload_watch)
