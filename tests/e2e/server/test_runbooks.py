"""Steps of runbooks and start scripts for etcd either work or fail with the remedy."""

import shutil
import subprocess
import sys

import pytest

from loadtest.releases import last_source
from tests.harness.clients.etcd_tools import etcdctl, restore_snapshot
from tests.harness.clients.v3 import get, put
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import NO_RECONFIG_CHECK, add_member, remove_member
from tests.harness.servers.processes import start_server
from tests.harness.servers.repairs import failure_of
from tests.harness.waiting import wait_until

VERDICTS = ("permanently removed", "ID mismatch")
"""Bitnami's start script deletes the data of a member that logs one of these."""


@pytest.mark.etcd
@pytest.mark.parametrize("removes_only_member", [False, True])
def test_a_restore_with_etcds_tool_works_once_the_old_data_is_gone(tmp_path, removes_only_member):
    snapshot = tmp_path / "snapshot.db"
    with start_server("vard") as server:
        data = server.directory / "data"
        put(server, "key", "saved")
        etcdctl("--endpoints", server.endpoint.client_url, "snapshot", "save", snapshot)
        put(server, "key", "later")
        server.terminate()
        ours = [
            sys.executable,
            "-m",
            "vard_http",
            "snapshot",
            "restore",
            snapshot,
            "--data-dir",
            data,
        ]
        if removes_only_member:
            assert b"not in member/" in subprocess.run(ours, capture_output=True).stderr
            (data / "member").unlink()
        else:
            shutil.rmtree(data)
        restore_snapshot(snapshot, tmp_path / "restored")
        shutil.copytree(tmp_path / "restored/member", data / "member")

        if removes_only_member:
            assert "there are two stores" in failure_of(server)
            for path in data.glob("vard.db*"):
                path.rename(tmp_path / path.name)
        server.start()
        assert get(server, "key") == "saved"


def test_only_the_replaced_member_logs_etcds_verdicts():
    with running_cluster("vard", 3, [NO_RECONFIG_CHECK]) as cluster:
        *intact, replaced = cluster.servers
        replaced.terminate()
        remove_member(intact[0], replaced.endpoint.member_id)
        add_member(intact[0], replaced.endpoint)

        def logs():
            return "".join(server.log() for server in intact)

        def has_met_them_in_both_directions():
            replaced.spawn()
            replaced.wait_end()
            return "rejected a connection" in logs() and "412 Precondition Failed" in logs()

        wait_until(has_met_them_in_both_directions, "both connections were rejected")
        assert [verdict for verdict in VERDICTS if verdict in logs()] == []
        assert all(verdict in replaced.log() for verdict in VERDICTS)
        assert "the data is not in member/" in replaced.log()


@pytest.mark.ci
@pytest.mark.etcd
def test_etcd_exits_on_a_members_directory_and_the_last_release_does_not():
    """etcd starts there if `kubeadm upgrade` puts its image back."""
    with start_server("vard") as server:
        put(server, "key", "value")
        server.kill()
        assert (server.directory / "data/member").is_file()
        server.kind = "etcd"
        server.spawn()
        assert server.wait_end() != 0
        server.kind = "vard"
        for server.source in (last_source(), None):
            server.start()
            assert get(server, "key") == "value"
            server.terminate()
