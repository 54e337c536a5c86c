import asyncio
import json

import pytest

from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from vard_http._standby import session

pytestmark = pytest.mark.ci

PROFILE = "members:size=1,standby_size=3,budget_percent=0,skew_percent=0,counts_as_large=0,kill"


async def lose_source_and_leader(world):
    for site in world.sites:
        site.start()
    await asyncio.sleep(30)
    world.site.stop()
    world.standby.leaders[0].stop()
    for seconds in range(1, 8):
        await asyncio.sleep(1)
        status = json.loads(
            await world.api.request(world.standby.any_host(), "GET", "/vard/standby")
        )
        assert seconds <= status["lag_seconds"] < seconds + 5 < status["verified_seconds_ago"]
    assert world.standby.leaders


def test_an_election_does_not_raise_the_lag_to_the_age_of_the_last_verification():
    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        world.end_monitoring()
        run(lose_source_and_leader(world))


async def restart_before_a_verification(world):
    for site in world.sites:
        site.start()
    await asyncio.sleep(3)
    await world.ledger.write(world.site.any_host())
    await asyncio.sleep(1)
    world.site.stop()
    await asyncio.sleep(10)
    world.standby.stop()
    world.standby.start()
    await world.standby.until_serving()
    await asyncio.sleep(1)
    status = json.loads(await world.api.request(world.standby.any_host(), "GET", "/vard/standby"))
    assert (status["revision"], status["verified_seconds_ago"]) == (2, None)
    assert status["lag_seconds"] > 10


def test_a_restart_does_not_lower_the_lag_of_a_copy_that_has_not_been_verified(monkeypatch):
    monkeypatch.setattr(session, "verify_regularly", lambda *_: asyncio.Event().wait())
    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        world.end_monitoring()
        run(restart_before_a_verification(world))


async def reconnect_to_an_empty_source(world):
    for site in world.sites:
        site.start()
    await asyncio.sleep(3)
    world.site.stop()
    world.site.start()
    await asyncio.sleep(10)
    status = json.loads(await world.api.request(world.standby.any_host(), "GET", "/vard/standby"))
    assert (status["revision"], status["problem"]) == (1, "")
    assert status["lag_seconds"] < 3


def test_a_large_source_that_never_had_a_key_is_followed_again():
    """Leases or users can make it too large for a hash, and its only revision has no event."""
    profile = PROFILE.replace("counts_as_large=0", "counts_as_large=1")
    with simulated_world(profile, 0, Schedule()) as (world, run):
        world.end_monitoring()
        run(reconnect_to_an_empty_source(world))
