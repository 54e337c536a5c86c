"""What an operator does with a standby, in the steps of `vardctl standby`."""

import asyncio
import contextlib
import json

from msgspec.structs import replace

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from tests.simulation.members.ledger import ALL_KEYS, numbers_in
from vard_http.pb.messages import RangeResponse

_STALE_READ = replace(ALL_KEYS, serializable=True)


async def ask(world, standby, action, **options):
    query = {"action": action, "discard_v2": True, "accept_accounts": True, **options}
    return json.loads(await world.api.request(standby.any_host(), "POST", "/vard/standby", query))


async def take_over(world, rng, *, is_careful=False):
    """Unless careful, it may abort or give up at any step. A stopped source stays so."""
    source = world.site
    standby = world.standby
    for action in rng.choice(((), ("check", "prepare"))):
        await ask(world, standby, action)
    world.fenced_at = world.v3.source
    wait_seconds = 0 if is_careful else rng.choice((0, 0, 0, 1))
    state = (await ask(world, standby, "fence", wait_seconds=wait_seconds))["state"]
    if wait_seconds:
        raise Failed("vardctl has died, and the deadline has to end the fence")
    while state == "fencing" and (is_careful or rng.random() < 0.97):
        await asyncio.sleep(0.1)
        state = (await ask(world, standby, "progress"))["state"]
    await asyncio.sleep(rng.choice((0, 0.4)))
    if state != "drained" or (not is_careful and rng.random() < 0.3):
        await ask(world, standby, "abort")
        world.count("takeover aborted")
        return
    world.is_forcing_standby = False
    if is_careful or not world.choices.faults:  # A fault could stop the last member.
        await _finish_too_early(world, rng)
    _retire(source)
    while state == "drained":
        await asyncio.sleep(0.3)
        with contextlib.suppress(Failed):
            state = (await ask(world, standby, "finish"))["state"]
    _conclude(world, state, world.ledger.acknowledged_before(float("inf")))


async def _finish_too_early(world, rng):
    """Nothing may be promoted while one member of the source runs."""
    spared = world.site.any_host()
    for host in world.site.hosts:
        if host is not spared:
            host.kill()
    with contextlib.suppress(Failed):
        await ask(world, world.standby, "finish")
    await asyncio.sleep(rng.uniform(0, 0.2))


async def promote_by_force(world, rng):
    """May lose the writes that the standby does not have yet, but no others."""
    standby = world.standby
    if rng.random() < 0.5:
        is_running = not world.choices.faults and world.site.any_host()
        await ask(world, standby, "force" if is_running else "check-force")
        return
    copied = numbers_in(await standby.call("KV/Range", _STALE_READ, RangeResponse))
    world.is_forcing_standby = True
    _retire(world.site)
    state = None
    while state is None:
        await asyncio.sleep(0.3)
        try:
            state = (await ask(world, standby, "force"))["state"]
        except Failed as error:
            if "never had a complete copy" in str(error):
                state = "seeding"
    _conclude(world, state, copied)


def _retire(source):
    source.is_retired = True
    source.stop()


def _conclude(world, state, inherited):
    """Moves the clients to the standby, or else starts the source again."""
    if state != "promoted":
        world.site.is_retired = False
        world.site.start()
        raise Failed(f"the standby is {state}")
    world.operator.inherited = inherited
    world.end_monitoring()
    world.site = world.standby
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
    if status["state"] == "paused":
        await ask(world, standby, "resume")
    if status["state"] != "following" or not status["healthy"]:
        raise Failed(f"the standby is {status['state']}: {status['problem']}")
    await standby.until_serving()
    if expected - numbers_in(await standby.call("KV/Range", _STALE_READ, RangeResponse)):
        raise Failed("the standby lags")
