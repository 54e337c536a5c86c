"""Starts clusters that were stopped as a whole on an earlier release.

Their member records list that release's kinds of commands, until each member has published again.
"""

import re
import shutil

import pytest

from loadtest.releases import LAST_RELEASE, has_v3, last_source
from tests.harness.clients import v3
from tests.harness.clients.v2 import list_keys, value_of, write_with_retry
from tests.harness.servers.repairs import REJOIN, assert_healthy, force, wait_for_log
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.servers.stored_data import stored_cluster

VERSIONS = ["0.1.0", "0.5.0", "0.8.0", pytest.param("0.12.0", marks=pytest.mark.ci)]
FORCE = "--force-new-cluster"


def start(servers):
    for server in servers:
        server.spawn()
    for server in servers:
        server.wait_ready()


def assert_serves_v3(server):
    """Writes with a Put, and with a Txn that returns a value."""
    key = v3.to_base64(server.endpoint.name)
    v3.put(server, server.endpoint.name, "first")
    operations = [
        {"request_range": {"key": key}},
        {"request_put": {"key": key, "value": v3.to_base64("second")}},
    ]
    response = v3.post_v3(server, "kv/txn", success=operations)
    assert response["responses"][0]["response_range"]["kvs"][0]["value"] == v3.to_base64("first")


def incarnation_of(server):
    wait_for_log(server, "data has the ID")
    return re.findall(r"data has the ID (\w+)", server.log())[-1]


@pytest.mark.parametrize("version", VERSIONS)
def test_all_members_start_together(version):
    with stored_cluster(f"{version}-cluster", [REJOIN]) as (cluster, facts):
        start(cluster.servers)
        for server in cluster.servers:
            assert list_keys(server) == facts["keys"]
        assert_healthy(cluster.servers)
        for server in cluster.servers:
            assert_serves_v3(server)
            assert "cannot be used" not in server.log()


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("beside", ["this release", LAST_RELEASE])
def test_two_members_serve_until_the_third_starts(version, beside):
    with stored_cluster(f"{version}-cluster", [REJOIN]) as (cluster, facts):
        *early, late = cluster.servers
        early[0].source = last_source() if beside == LAST_RELEASE else None
        start(early)
        for server in early:
            assert list_keys(server).items() >= facts["keys"].items()
            write_with_retry(server, "meanwhile", "kept")
            if has_v3(version):
                assert_serves_v3(server)
        late.start()
        assert_healthy(cluster.servers)
        assert value_of(late, "meanwhile") == "kept"
        assert_serves_v3(late)


def test_an_upgrade_gives_an_id_that_only_forcing_changes():
    with stored_cluster("0.8.0-cluster", [STABLE_LEADER, "--snapshot-count=2"]) as (cluster, _):
        first = cluster.servers[0]
        start(cluster.servers)
        (upgraded,) = set(map(incarnation_of, cluster.servers))
        assert f"{upgraded} (begun before" in first.log()
        assert_healthy(cluster.servers)
        first.terminate()
        first.start()
        assert incarnation_of(first) == upgraded
        for server in cluster.servers:
            server.kill()
        seen = {upgraded}
        for _ in range(2):
            force(first)
            seen.add(incarnation_of(first))
            first.restart()
        assert len(seen) == 3


@pytest.mark.ci
def test_data_without_an_id_survives_a_boot_without_volumes():
    with stored_cluster("0.8.0-cluster", [STABLE_LEADER, REJOIN]) as (cluster, facts):
        first, *others = cluster.servers

        def mount(server):
            server.kill()
            shutil.rmtree(server.directory / "data")
            (server.directory / "volume").rename(server.directory / "data")

        for server in cluster.servers:
            (server.directory / "data").rename(server.directory / "volume")
        cluster.start()
        for number in range(60):
            write_with_retry(first, f"accident/{number}")

        mount(first)
        first.spawn()
        assert first.wait_end() == 1
        assert "cannot be merged" in first.log().splitlines()[-1]
        assert all(server.alive for server in others)
        for server in others:
            mount(server)
        start(cluster.servers)
        assert list_keys(first) == facts["keys"]
        assert_healthy(cluster.servers)


def test_the_verdict_that_0_9_0_stored_by_mistake_is_lifted():
    """The second member has joined a leader of 0.8, and taken itself for an earlier copy."""
    with stored_cluster("0.9.0-mistaken-verdict", [STABLE_LEADER]) as (cluster, _):
        start(cluster.servers)
        assert_healthy(cluster.servers)


@pytest.mark.ci
def test_a_force_that_has_stayed_set_since_0_9_does_not_act_while_the_others_are_down():
    """The others have a key that the first member lacks."""
    with stored_cluster("0.9.0-forced") as (cluster, _):
        first, *others = cluster.servers
        first.extra_flags = [FORCE]
        first.spawn()
        wait_for_log(first, "listening for peers")
        start(others)
        assert_healthy(cluster.servers)
        assert value_of(first, "key") == "kept"
