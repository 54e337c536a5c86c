"""What an operator does with a standby, in the steps of `vardctl standby`."""

import asyncio
import contextlib

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.standby.link import cut_off
from tests.simulated.simulator.members.standby.promotion import conclude, retire
from tests.simulated.simulator.members.standby.queries import SHORT_WAIT_SECONDS, ask, copied_writes
from vard_http._protobuf.administration import AuthRoleAddRequest
from vard_http._protobuf.messages import AlarmType
from vard_http._standby.messages import UNWATCHED

NOTICE_SECONDS = 1
"""Without faults, a standby notices a broken fence this soon."""


async def take_over(world, rng, *, is_careful=False):
    """Unless careful, it may abort or give up at any step. A stopped source stays so."""
    source = world.site
    standby = world.standby
    for action in rng.choice(((), ("check", "prepare"))):
        await ask(world, standby, action)
    world.fenced_at = world.v3.source
    wait_seconds = 0 if is_careful else rng.choice((0, 0, 0, 0, SHORT_WAIT_SECONDS))
    state = (await ask(world, standby, "fence", wait_seconds=wait_seconds))["state"]
    if wait_seconds:
        raise Failed("vardctl has died, and the deadline has to end the fence")
    while state == "fencing" and (is_careful or rng.random() < 0.97):
        await asyncio.sleep(0.1)
        state = (await ask(world, standby, "progress"))["state"]
    await asyncio.sleep(rng.choice((0, 0.4)))
    if state != "drained" or (not is_careful and rng.random() < 0.25):
        await ask(world, standby, "abort")
        world.count("takeover aborted")
        return
    if not is_careful and rng.random() < 0.6:
        await _break_fence(world, rng)
    if rng.random() < 0.3 and _is_fenced(world):
        await ask(world, standby, "fence")  # The operator repeats the command.
    world.is_forcing_standby = False
    if is_careful or not world.choices.faults:  # A fault could stop the last member.
        await _finish_too_early(world, rng)
    if not _is_fenced(world):
        raise Failed("a fence that is removed just before the stop is a documented limit")
    retire(source)
    while state == "drained":
        await asyncio.sleep(0.3)
        try:
            state = (await ask(world, standby, "finish"))["state"]
        except Failed as error:
            if UNWATCHED in str(error):
                require(world.choices.is_disturbed, "watched_fences_promote", error)
                state = "unsure of the fence"
    conclude(world, state, world.ledger.acknowledged_before(float("inf")))


def _is_fenced(world):
    if not world.orders:
        return True  # A scenario without the oracle has nobody who disarms alarms.
    return any(kind == AlarmType.CORRUPT for kind, _ in world.v3.source.state.alarms)


async def _break_fence(world, rng):
    """The standby notices that by itself, or at least does not vouch for a fence it cannot see."""
    source = world.site
    is_cut_off = rng.random() < 0.3
    with cut_off(world, source.hosts if is_cut_off else ()):
        if rng.random() < 0.3:
            await source.call("Auth/RoleAdd", AuthRoleAddRequest(f"late-{rng.getrandbits(32)}"))
        else:
            await source.disarm(AlarmType.CORRUPT)
            if rng.random() < 0.5:
                await world.ledger.write(source.any_host())
        await asyncio.sleep(NOTICE_SECONDS)
        status = await ask(world, world.standby, "fence" if is_cut_off else "progress")
    is_noticed = status["state"] != "drained" or world.choices.is_disturbed
    require(is_noticed, "broken_fences_abort", status)
    raise Failed("the fence is broken")


async def _finish_too_early(world, rng):
    """Nothing may be promoted while one member of the source runs."""
    spared = world.site.any_host()
    for host in world.site.hosts:
        if host is not spared:
            host.kill()
    with cut_off(world, [spared] if rng.random() < 0.3 else ()), contextlib.suppress(Failed):
        await ask(world, world.standby, "finish")
    await asyncio.sleep(rng.uniform(0, 0.2))


async def promote_by_force(world, rng):
    """May lose the writes that the standby does not have yet, but no others."""
    standby = world.standby
    if rng.random() < 0.5:
        is_running = not world.choices.faults and world.site.any_host()
        await ask(world, standby, "force" if is_running else "check-force")
        return
    copied = await copied_writes(standby)
    world.is_forcing_standby = True
    retire(world.site)
    state = None
    while state is None:
        await asyncio.sleep(0.3)
        try:
            state = (await ask(world, standby, "force"))["state"]
        except Failed as error:
            if "never had a complete copy" in str(error):
                state = "seeding"
    conclude(world, state, copied)
