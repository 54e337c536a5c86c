"""A second restore of one file begins above the first, in spite of a wrong clock or an alarm."""

import asyncio
import json

import pytest

from tests.simulated.simulator.members.commands import new_path, run_command
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.members.scenarios.cluster import Cluster
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.schedule import Schedule
from vard_http._api.v3.backend.proposals import Proposer
from vard_http._protobuf import messages as pb

pytestmark = pytest.mark.ci

PROFILE = "members:size=3,skew_percent=0,budget_percent=0,kill"
YEAR_NS = 365 * 86400 * 10**9


async def set_corrupt_alarms(host, world, action, members):
    for member in members:
        request = pb.AlarmRequest(action, member, pb.AlarmType.CORRUPT)
        await world.api.call(host, "Maintenance/Alarm", request)


async def found_and_back_up(world, alarms):
    """Returns a new cluster, and its backup with CORRUPT alarms for the IDs in `alarms`."""
    cluster = Cluster(world, 3)
    for host in cluster.hosts:
        host.clock.date += 10 * YEAR_NS  # The clock's value counts from 2026.
    cluster.boot()
    await cluster.serves(set())
    first = cluster.hosts[0]
    await cluster.write(first, 2)
    await set_corrupt_alarms(first, world, pb.AlarmAction.ACTIVATE, alarms)
    backup = new_path(world)
    backup.write_bytes(await world.api.request(first, "GET", "/vard/backup"))
    return cluster, backup


def restore(cluster, backup):
    for host in cluster.hosts:
        host.stop()
        host.set_disk({})
        members = ("--name", host.name, "--initial-cluster", cluster.initial_cluster)
        run_command("restore", backup, "--data-dir", host.directory, *members)


async def start(cluster):
    cluster.boot()
    for host in cluster.hosts:
        await host.serves()


@pytest.mark.parametrize(
    ("wrong", "error_ns", "alarms"),
    [
        *((wrong, error_ns, ()) for wrong in range(3) for error_ns in (-20 * YEAR_NS, YEAR_NS)),
        (0, 0, (1, 2)),
    ],
)
def test_no_counter_is_given_out_again(wrong, error_ns, alarms):
    """A slow clock is a risk at the second restore, and a fast one at the first."""

    async def first_counters(cluster, backup, error_ns):
        """Returns the index and the revision of the first writes after a restore."""
        restore(cluster, backup)
        cluster.hosts[wrong].clock.date += error_ns
        await start(cluster)
        host = cluster.follower
        await set_corrupt_alarms(host, world, pb.AlarmAction.DEACTIVATE, alarms)
        put = await world.api.call(host, "KV/Put", pb.PutRequest(b"token"))
        body = await world.api.request(host, "PUT", "/v2/keys/token", "value=1")
        cluster.hosts[wrong].clock.date -= error_ns
        return json.loads(body)["node"]["modifiedIndex"], put.header.revision

    async def scenario():
        cluster, backup = await found_and_back_up(world, alarms)
        index, revision = await first_counters(cluster, backup, max(error_ns, 0))
        await asyncio.sleep(1)
        later_index, later_revision = await first_counters(cluster, backup, min(error_ns, 0))
        assert later_index > index
        assert later_revision > revision

    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        run(scenario())


@pytest.mark.parametrize("restarts", [False, True])
def test_the_revision_rises_if_no_bump_follows_the_disarming(monkeypatch, restarts):
    """A crash can lose that entry, and a member of 0.14 proposes none."""
    monkeypatch.setattr(Proposer, "_raise_restored_revision", lambda self: None)

    async def scenario():
        cluster, backup = await found_and_back_up(world, [1])
        restore(cluster, backup)
        await start(cluster)
        (leader,) = cluster.leaders
        index = leader.replica.store.index

        def has_risen():
            return all(host.replica.mvcc.revisions.revision == index for host in cluster.hosts)

        assert not has_risen()
        await set_corrupt_alarms(leader, world, pb.AlarmAction.DEACTIVATE, [1])
        if restarts:
            await start(cluster)
            assert has_risen()
        await until(has_risen)

    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        run(scenario())
