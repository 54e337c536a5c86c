"""Starts clusters that keep their leader even on an overloaded machine."""

from contextlib import AbstractContextManager

from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server

STABLE_LEADER = "--election-timeout=5000"
"""With this flag, a member that is starved of CPU for a few seconds causes no election.

The first election is still fast, and so is the handover on SIGTERM. Replacing a killed or paused
leader takes five seconds or more.
"""


def stable_cluster(*flags: str, size: int = 3) -> AbstractContextManager[Cluster]:
    """Runs a cluster with STABLE_LEADER for the duration of a `with` block."""
    return running_cluster("vard", size, [STABLE_LEADER, *flags])


def leader_first(cluster: Cluster) -> list[Server]:
    """Returns the running members: the leader, then the followers."""
    leader = cluster.leader()
    return [leader, *(server for server in cluster.alive() if server is not leader)]
