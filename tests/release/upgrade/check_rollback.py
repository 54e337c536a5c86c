"""Upgrades vard_http and etcd, and then goes back: the bad upgrade of docs/reference/survival.md.

It needs two releases of etcd, so its name keeps it out of the test suite. `make check-upgrade`
installs them and runs it.
"""

import json
import os
from contextlib import closing

import pytest

from loadtest.releases import LAST_RELEASE, unpack
from loadtest.servers import PYPI_ETCD
from tests.harness.clients.load import writing
from tests.harness.clients.v2 import wait_converged
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import etcd_release
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.waiting import wait_until


def restart_each(cluster, source=None):
    for server in cluster.servers:
        server.terminate()
        server.source = source
        server.start()


def cluster_version(server):
    with server.connect() as connection:
        return json.loads(connection.request("GET", "/version").body)["etcdcluster"]


def test_members_go_back_to_the_last_release_and_lose_no_write(tmp_path):
    release = unpack(LAST_RELEASE, tmp_path)
    with closing(Cluster("vard", 3, [STABLE_LEADER, "--snapshot-count=20"])) as cluster:
        for server in cluster.servers:
            server.source = release
        cluster.start()
        with writing(cluster.servers) as load:
            restart_each(cluster)
            snapshots = cluster.leader().log().count("snapshot taken")
            wait_until(
                lambda: cluster.leader().log().count("snapshot taken") > snapshots,
                "the new release has stored a snapshot",
            )
            restart_each(cluster, release)
        wait_converged(cluster.servers)
        load.assert_no_write_lost(cluster.servers)


@pytest.mark.etcd
def test_etcd_3_4_exits_on_data_that_3_5_has_upgraded(monkeypatch):
    if etcd_release() != (3, 4):
        # The upgrade leads to PyPI's 3.5, so it has to begin with the release before that.
        pytest.skip("the etcd on the PATH is not 3.4")
    with running_cluster("etcd", 3) as cluster:
        with monkeypatch.context() as patch:
            patch.setenv("PATH", str(PYPI_ETCD.parent), prepend=os.pathsep)
            restart_each(cluster)
        first = cluster.servers[0]
        wait_until(lambda: cluster_version(first) == "3.5.0", "the cluster has upgraded")
        first.terminate()
        first.spawn()
        assert first.wait_end() != 0
        assert "cluster cannot be downgraded" in first.log()
