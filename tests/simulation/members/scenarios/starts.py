"""Runs the cases about starts, which all begin on the disks of one cluster."""

from tests.simulation.members.scenarios import forced_starts, starts_with_data, starts_without_data
from tests.simulation.members.scenarios.cluster import Cluster, run_cases
from tests.simulation.members.scenarios.disks import make_disks


async def scripted_starts(world, rng):
    """Unless a case sets --auto-rejoin, it must end in the same way with and without."""

    def make_cluster():
        cluster = Cluster(world, 3, auto_rejoin=rng.choice((True, False)))
        rng.shuffle(cluster.hosts)
        return cluster

    cases = (*starts_without_data.CASES, *starts_with_data.CASES, *forced_starts.CASES)
    await run_cases(world, cases, make_cluster, await make_disks(world), rng)
