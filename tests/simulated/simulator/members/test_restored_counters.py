"""A second restore of one file begins above the first, in spite of a wrong clock or an alarm."""

import asyncio
import json

import pytest

from tests.simulated.simulator.members.commands import new_path, run_command
from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.members.scenarios.cluster import Cluster
from tests.simulated.simulator.schedule import Schedule
from vard_http._protobuf import messages as pb

pytestmark = pytest.mark.ci

PROFILE = "members:size=3,skew_percent=0,budget_percent=0,kill"
YEAR_NS = 365 * 86400 * 10**9


def corrupt_alarm(action, member):
    return pb.AlarmRequest(action, member, pb.AlarmType.CORRUPT)


@pytest.mark.parametrize(
    ("wrong", "error_ns", "alarms"),
    [
        *((wrong, error_ns, ()) for wrong in range(3) for error_ns in (-20 * YEAR_NS, YEAR_NS)),
        (0, 0, (1, 2)),
    ],
)
def test_no_counter_is_given_out_again(wrong, error_ns, alarms):
    """A slow clock is a risk at the second restore, and a fast one at the first."""

    async def restore(cluster, backup, error_ns):
        """Returns the index and the revision of the first writes after a restore."""
        for host in cluster.hosts:
            host.stop()
            host.set_disk({})
            members = ("--name", host.name, "--initial-cluster", cluster.initial_cluster)
            run_command("restore", backup, "--data-dir", host.directory, *members)
        cluster.hosts[wrong].clock.date += error_ns
        cluster.boot()
        for host in cluster.hosts:
            await host.serves()
        host = cluster.follower
        for member in alarms:
            request = corrupt_alarm(pb.AlarmAction.DEACTIVATE, member)
            await world.api.call(host, "Maintenance/Alarm", request)
        put = await world.api.call(host, "KV/Put", pb.PutRequest(b"token"))
        body = await world.api.request(host, "PUT", "/v2/keys/token", "value=1")
        cluster.hosts[wrong].clock.date -= error_ns
        return json.loads(body)["node"]["modifiedIndex"], put.header.revision

    async def scenario():
        cluster = Cluster(world, 3)
        for host in cluster.hosts:
            host.clock.date += 10 * YEAR_NS  # The clock's value counts from 2026.
        cluster.boot()
        await cluster.serves(set())
        first = cluster.hosts[0]
        await cluster.write(first, 2)
        for member in alarms:
            request = corrupt_alarm(pb.AlarmAction.ACTIVATE, member)
            await world.api.call(first, "Maintenance/Alarm", request)
        backup = new_path(world)
        backup.write_bytes(await world.api.request(first, "GET", "/vard/backup"))
        index, revision = await restore(cluster, backup, max(error_ns, 0))
        await asyncio.sleep(1)
        later_index, later_revision = await restore(cluster, backup, min(error_ns, 0))
        assert later_index > index
        assert later_revision > revision

    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        run(scenario())
