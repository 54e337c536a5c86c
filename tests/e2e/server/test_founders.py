"""A new cluster starts only when all its founders run."""

from contextlib import closing

import pytest

from tests.harness.servers.cluster import Cluster
from tests.harness.waiting import wait_until


@pytest.mark.ci
def test_a_majority_on_empty_disks_waits_for_the_last_founder_and_names_it():
    with closing(Cluster("vard", 3)) as cluster:
        *majority, last = cluster.servers
        for server in majority:
            server.spawn()
        reason = f"a first start needs all members; no response from {last.endpoint.peer_url}"
        wait_until(lambda: all(reason in server.log() for server in majority), "both wait")
        assert not any("ready to serve" in server.log() for server in majority)
        last.spawn()
        for server in cluster.servers:
            server.wait_ready(fresh=True)
