"""A source's watch reports another value than the source has, as bugs of etcd have done."""

import asyncio
import contextlib

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.standby.queries import ask
from vard_http._protobuf import messages as pb

_KEY = b"altered"


async def alter_event(operator, site, rng):
    """A standby with the wrong value must find that out, and then refuse a takeover."""
    with operator.changing_members():  # No restore may replace the source meanwhile.
        await _alter_and_verify(operator, rng)


async def _alter_and_verify(operator, rng):
    world = operator.world
    with operator.using_standby() as standby:
        if (await ask(world, standby, "progress"))["state"] != "following":
            raise Failed("the standby is not ready")
        world.standby = None
        world.end_monitoring()
    for release in world.choices.releases:
        _alter_events(world.patch, release.module("_standby.events"))
    await world.retry(lambda: world.site.call("KV/Put", pb.PutRequest(_KEY, b"right")))
    await world.retry(lambda: _verify(world, standby, rng))
    standby.stop()


def _alter_events(patch, events):
    change_of = events.change_of

    def altered(kv, position):
        return change_of(replace(kv, value=b"wrong") if kv.key == _KEY else kv, position)

    patch.setattr(events, "change_of", altered)


async def _verify(world, standby, rng):
    await ask(world, standby, "resume")  # Another action may have paused it.
    await asyncio.sleep(0.1)
    read = await standby.call("KV/Range", pb.RangeRequest(_KEY, serializable=True))
    if not read.kvs:
        raise Failed("the standby lags")
    if b"wrong" not in read.kvs[0]:
        return  # It has got the key in a snapshot.
    # Before a takeover, a large store is not compared again if that was done recently.
    actions = (
        ("verify", "hash") if world.choices.counts_as_large else ("verify", "check", "prepare")
    )
    with contextlib.suppress(Failed):
        status = await ask(world, standby, rng.choice(actions))
        read = await standby.call("KV/Range", pb.RangeRequest(_KEY, serializable=True))
        require(b"wrong" not in read.kvs[0], "differences_are_noticed", status)
    if (await ask(world, standby, "progress"))["state"] != "stopped":
        raise Failed("the standby has yet to compare the key")
    with contextlib.suppress(Failed):
        status = await ask(world, standby, "fence")
        require(status["state"] == "stopped", "differences_are_noticed", status)
    world.count("altered event noticed")
