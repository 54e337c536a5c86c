"""A restore never takes the revision back, and says what will keep the cluster from working."""

import re
import shutil
from contextlib import closing

import pytest

from tests.harness.clients import v3
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.backups import inspect, wait_until_shipped
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.transfers import cluster_created_by, only, run
from vard_http.client import v3 as v3_client

BILLION = 1_000_000_000
BUMP = ("--bump-revision", BILLION, "--mark-compacted")


def write_and_stop(cluster, count):
    """Returns the last revision."""
    leader = cluster.leader()
    revision = max(v3.put(leader, "key", str(number)) for number in range(count))
    wait_until_shipped(leader.endpoint.client_url)
    for server in cluster.servers:
        server.kill()
    return revision


@pytest.mark.ci
def test_each_restore_of_an_earlier_moment_has_a_higher_revision_on_all_members(location):
    with closing(
        Cluster("vard", 3, [f"--backup-dir={location}", "--backup-continuous"])
    ) as cluster:
        cluster.start()
        wait_until_shipped(cluster.leader().endpoint.client_url)
        seen = write_and_stop(cluster, 150)
        (original,) = inspect(location)["backups"]
        for revision in (141, 21, 21):
            for server in cluster.servers:
                data = server.directory / "data"
                shutil.rmtree(data)
                moment = ("--to-revision", revision, "--cluster", original["timeline"])
                named = (
                    "--name",
                    server.endpoint.name,
                    "--initial-cluster",
                    cluster.initial_cluster,
                )
                run("restore", location, *moment, *BUMP, "--data-dir", data, *named)
            cluster.start()
            for server in cluster.servers:
                assert v3.get(server, "key") == str(revision - 2)
            with (
                v3_client.Client([server.endpoint.client_url]) as client,
                pytest.raises(v3_client.Compacted),
            ):
                next(iter(client.watch("key", revision=seen + 1)))
            assert v3.put(server, "key", "first") > seen
            seen = write_and_stop(cluster, 100)


@pytest.mark.parametrize("alarm", ["CORRUPT", "NOSPACE"])
def test_an_alarm_is_named_with_its_remedy(alarm, tmp_path, capfd):
    file = tmp_path / "alarm.backup"
    healthy = tmp_path / "healthy.backup"
    with start_server("vard") as server:
        run("backup", "--endpoint", server.endpoint.client_url, healthy)
        v3.post_v3(server, "maintenance/alarm", action="ACTIVATE", memberID=7, alarm=alarm)
        run("backup", "--endpoint", server.endpoint.client_url, file)
    assert inspect(healthy)["alarms"] == []
    assert "warning" not in run("restore", healthy, "--data-dir", tmp_path / "a")
    assert inspect(file)["alarms"] == [alarm]
    run("inspect", file)
    for text in (capfd.readouterr().out, run("restore", file, "--data-dir", tmp_path / "b")):
        assert re.search(rf"{alarm} alarm, .* run `vardctl alarm disarm`", text)

    with cluster_created_by(1, "restore", file) as cluster:
        server = only(cluster)
        assert "error" in v3.post_v3(server, "kv/put", key=v3.to_base64("key"))
        arguments = ["--endpoints", server.endpoint.client_url, "alarm", "disarm"]
        assert run_with_environment(arguments, {}).status == 0
        v3.put(server, "key", "value")
