"""A standby of an earlier version keeps following, but takes over only after its upgrade."""

from contextlib import closing

import pytest

from loadtest.releases import source_of
from tests.harness.clients.v3 import put
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.standby import await_equal, await_status, fails, succeeds, url_of

pytestmark = pytest.mark.etcd


@pytest.mark.parametrize("version", ["0.8.0", "0.12.0"])
def test_the_dry_run_asks_for_the_upgrade(etcd, version):
    with closing(Cluster("vard", 1, [f"--standby-of={url_of(etcd)}"])) as cluster:
        (standby,) = cluster.servers
        standby.source = source_of(version)
        cluster.start()
        await_status(standby, healthy=True)
        assert "older than 0.13" in fails(standby, "standby", "takeover", "--dry-run")
        standby.source = None
        standby.restart()
        put(etcd, "k", "v")
        await_equal(etcd, standby)
        succeeds(standby, "standby", "takeover", "--dry-run")


def test_a_takeover_that_the_old_version_began_can_be_finished(etcd, bystanders):
    with closing(Cluster("vard", 1, [f"--standby-of={url_of(etcd)}"])) as cluster:
        (standby,) = cluster.servers
        standby.source = source_of("0.8.0")
        cluster.start()
        await_status(standby, healthy=True)
        bystanders[etcd].expect_fence()
        with standby.connect() as connection:
            headers = {"Content-Type": "application/json"}
            connection.request("POST", "/vard/standby", headers, b'{"action": "fence"}')
        await_status(standby, state="drained")
        etcd.kill()
        assert "promoted" in succeeds(standby, "standby", "takeover", "--yes")
