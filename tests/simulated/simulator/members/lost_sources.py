"""A source goes back in time. Its standby has the lost writes, and must stop and keep them."""

import asyncio
import contextlib

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import copies
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.forks import restore_all
from tests.simulated.simulator.members.oracle.stores import summarize_state, summarize_store
from tests.simulated.simulator.members.standby.queries import ask, copied_writes
from tests.simulated.simulator.model.state import EMPTY
from tests.simulated.simulator.system.disk import read_image


async def replace_source(operator, site, rng):
    """A paused standby sees the source again only when that may have passed its revision."""
    world = operator.world
    with operator.using_standby() as standby, operator.changing_members():
        go_back = await _save_source(operator, rng)
        written = await world.ledger.write(world.site.any_host())
        await asyncio.sleep(rng.choice((0.05, 0.5)))
        if rng.random() < 0.5:
            await operator.compact(world.site, rng)
            await asyncio.sleep(1.2)  # The standby polls for compactions.
        if written not in await copied_writes(standby):
            raise Failed("the standby lags")
        is_paused = rng.random() < 0.7
        if is_paused:
            await ask(world, standby, "pause")
        world.standby = None
        operator.has_forked = True
        world.end_monitoring()
        lost = world.v3.source.state.latest
        go_back()
    await world.source.until_serving()
    if is_paused and rng.random() < 0.8:
        await _pass(world, lost.number + rng.randrange(3))
    for _ in range(2):  # The second resumption compares everything again.
        await world.retry(lambda: _resume_and_check(world, standby, lost))
    standby.stop()


async def _save_source(operator, rng):
    """Returns a function that takes the source back to this moment."""
    source = operator.world.site
    host = source.any_host()
    written = await operator.world.ledger.check(host)
    await operator.world.ledger.write(host)  # It shows that there is no fence.
    if len(source.hosts) > 1 or rng.random() < 0.2:
        content = await copies.online_backup(operator.world, host, rng)
        return lambda: restore_all(operator, source, content, written, source.hosts)
    image = read_image(host.directory)

    def revert():
        operator.inherited = written
        source.reverts += 1
        host.set_disk(image)
        host.start()

    return revert


async def _pass(world, revision):
    for _ in range(50):
        if world.v3.source.state.latest.number < revision:
            with contextlib.suppress(Failed):
                await world.ledger.write(world.source.any_host())


async def _resume_and_check(world, standby, lost):
    await ask(world, standby, "resume")
    while not _is_documented_limit(world, standby, lost):
        await asyncio.sleep(0.3)
        status = await ask(world, standby, "progress")
        found = summarize_store(standby.any_host().replica.mvcc)
        expected = summarize_state(EMPTY._replace(latest=lost.at(found["revision"])))
        is_kept = all(found[name] == expected[name] for name in ("revision", "keys"))
        require(
            is_kept or _is_documented_limit(world, standby, lost), "histories_never_mix", status
        )
        if status["state"] == "paused":
            raise Failed("another action has paused the standby")
        if status["state"] == "stopped":
            world.count("standby stopped")
            with contextlib.suppress(Failed):
                status = await ask(world, standby, "fence")
                require(status["state"] == "stopped", "histories_never_mix", status)
            return


def _is_documented_limit(world, standby, lost):
    """The source has compacted the standby's last revision, or has repeated it by chance."""
    state = world.v3.source.state
    last = lost.at(standby.any_host().replica.mvcc.revisions.revision)
    other = state.latest.at(last.number)
    return state.compacted >= last.number or {*other.events} <= {*last.events}
