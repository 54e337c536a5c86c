"""A continuous backup soon has all writes before a time, whichever leader has stored them."""

import asyncio

import pytest

from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system.clock import SECOND
from vard_http._backup.locations.local import LocalDirectory
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.restore import read_location
from vard_http._backup.recovery.target import Target
from vard_http._protobuf import messages as pb

pytestmark = pytest.mark.ci

PROFILE = "members:size=3,backup_minutes=60,election_ms=500,skew_percent=0,budget_percent=0,kill"
MARGIN = SECOND // 20
UPLOAD_SECONDS = 0.3
"""Covers the upload itself, and the steps in which the leader waits for the next."""


@pytest.mark.parametrize("pause_seconds", [1.6, 2, 2.5])
def test_a_paused_leader_hides_no_write_of_its_successor(pause_seconds):
    """When it resumes, it stores its last entries with the current time."""

    async def put(host):
        response = await world.api.call(host, "KV/Put", pb.PutRequest(b"key", b"value"))
        writes.append((world.system.scheduler.now, response.header.revision))

    async def scenario():
        await world.site.until_serving()
        await asyncio.sleep(5)
        (leader,) = world.site.leaders
        others = [host for host in world.site.hosts if host is not leader]
        await put(leader)
        leader.process.pause(int(pause_seconds * SECOND))
        await asyncio.sleep(1.1)  # The others elect a leader.
        for _ in range(10):
            await put(others[0])
            await asyncio.sleep(0.3)
        await asyncio.sleep(5)
        source = Source(LocalDirectory(world.bucket.directory), world.bucket.identities)
        for time, revision in writes[:-1]:
            target = Target(time_ns=world.date_at(time + MARGIN))
            assert read_location(source, target, "", world.root / "restored").revision == revision

    writes = []
    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        world.site.start()
        run(scenario())


def test_the_location_has_each_write_two_seconds_later():
    async def scenario():
        await world.site.until_serving()
        await asyncio.sleep(5)
        (leader,) = world.site.leaders
        source = Source(LocalDirectory(world.bucket.directory), world.bucket.identities)
        for _ in range(10):
            response = await world.api.call(leader, "KV/Put", pb.PutRequest(b"key", b"value"))
            await asyncio.sleep(2 + UPLOAD_SECONDS)
            newest = read_location(source, Target(), "", world.root / "restored")
            assert newest.revision == response.header.revision

    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        world.site.start()
        run(scenario())
