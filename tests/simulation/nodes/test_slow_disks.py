"""Runs complete members whose every write takes most of an election timeout."""

import pytest
from msgspec import structs

from tests.simulation.nodes.loop import SECOND
from tests.simulation.nodes.profiles import Profile
from tests.simulation.nodes.world import World
from tests.simulation.schedule import Schedule
from vard_http.pb.messages import LeaseGrantRequest, PutRequest
from vard_http.raft import Settings

WRITE_TIME = SECOND * 8 // 10
ROUND_TIME = 4 * WRITE_TIME
"""A message waits for the write in progress and then for its own, at both ends."""


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("ttl", [10, 30])
def test_a_lease_ends_within_a_few_rounds_of_its_ttl(size, ttl):
    world = World(0, Profile(size=size, skew=0, v3=True), Schedule(), 0)
    world.settings = structs.replace(world.settings, raft=Settings(), snapshot_count=10_000)
    world.start()
    world.run_until(3 * SECOND)
    leader = world.leader()
    process = world.hosts[leader.me].process

    def propose(request):
        process.loop.run_now(process.v3.propose, request, "", lambda _: None)
        world.run_until(world.scheduler.now + SECOND // 4)

    started = world.scheduler.now
    propose(LeaseGrantRequest(ID=7, TTL=ttl))
    for host in world.hosts.values():
        host.write_times = (WRITE_TIME,)
    while leader.v3.store.leases.get(7) is not None and world.scheduler.now < 100 * SECOND:
        propose(PutRequest(key=b"k"))
    world.close()
    assert 0 <= world.scheduler.now - started - ttl * SECOND < 3 * ROUND_TIME
