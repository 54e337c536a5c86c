"""What an operator does with a standby, in the steps of `vardctl standby`."""

import asyncio
import contextlib
import json

from msgspec.structs import replace

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from tests.simulation.members.ledger import ALL_KEYS, numbers_in
from vard_http.pb.messages import RangeResponse


async def ask(world, standby, action):
    query = {"action": action, "discard_v2": True}
    return json.loads(await world.api.request(standby.any_host(), "POST", "/vard/standby", query))


async def take_over(world, rng):
    """May abort, or give up at any step. Once the source is stopped, it stays so."""
    source = world.site
    standby = world.standby
    state = (await ask(world, standby, "fence"))["state"]
    while state == "fencing" and rng.random() < 0.97:
        await asyncio.sleep(0.1)
        state = (await ask(world, standby, "progress"))["state"]
    if state != "drained" or rng.random() < 0.3:
        await ask(world, standby, "abort")
        world.count("takeover aborted")
        return
    for host in source.hosts:
        host.is_retired = True
    source.stop()
    while state == "drained":
        await asyncio.sleep(0.3)
        with contextlib.suppress(Failed):
            state = (await ask(world, standby, "finish"))["state"]
    if state != "promoted":
        for host in source.hosts:
            host.is_retired = False
        source.start()
        raise Failed(f"the standby is {state}")
    world.operator.inherited = world.ledger.acknowledged_before(float("inf"))
    world.site = standby
    world.standby = None
    world.count("standby promoted")


async def check_standby(world):
    """Ends an abandoned takeover, and raises Failed until the standby has every write."""
    standby = world.standby
    expected = world.ledger.acknowledged_before(float("inf"))
    status = await ask(world, standby, "progress")
    require(status["state"] != "stopped", "the_standby_keeps_following", status)
    if status["state"] in ("fencing", "drained"):
        await ask(world, standby, "abort")
    if status["state"] != "following" or not status["healthy"]:
        raise Failed(f"the standby is {status['state']}: {status['problem']}")
    await standby.until_serving()
    stale_read = replace(ALL_KEYS, serializable=True)
    if expected - numbers_in(await standby.call("KV/Range", stale_read, RangeResponse)):
        raise Failed("the standby lags")
