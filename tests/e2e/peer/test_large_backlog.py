"""Checks that a follower catches up on more log than a message or buffer can hold."""

from tests.harness.clients.load import writing
from tests.harness.clients.v2 import applied_state, wait_converged, write
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.stable_clusters import leader_first
from tests.harness.timeouts import TIMEOUT_SECONDS

WRITES = 16
TEN_MB = "x" * 10_000_000
FLAGS = ("--heartbeat-interval=100", "--election-timeout=20000")
"""A busy machine needs seconds for these writes, which must not cause an election."""


def test_a_follower_catches_up_on_large_writes_under_load() -> None:
    with running_cluster("vard", 3, FLAGS) as cluster:
        leader, lagging, _ = leader_first(cluster)
        lagging.kill()
        for _ in range(WRITES):
            write(leader, "large", TEN_MB)
        term = applied_state(leader).raft_term
        present = [server for server in cluster.servers if server is not lagging]
        with writing(present, 1) as load:
            lagging.spawn()
            # It is ready once it has applied its own startup entry, which follows the backlog.
            lagging.wait_ready(5 * TIMEOUT_SECONDS)
            load.wait_for(5)
        wait_converged(cluster.servers)
        load.assert_no_write_lost(cluster.servers)
        assert applied_state(leader).raft_term == term, "there was an election"
