"""Follows a store that was restored with --bump-revision through a member's life."""

import pytest

from tests.harness.clients import v3
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.samples.etcd_files import write_file
from tests.harness.servers.processes import Server
from tests.harness.servers.transfers import cluster_created_by, only, run
from vard_http.client.v3 import Client, Compacted

BUMP = 10**12


def assert_bumped(server, bumped):
    with Client(server.endpoint.client_url) as client:
        kvs = client.range("")
        assert (kvs.revision, [kv.revision for kv in kvs]) == (bumped, [5, 2, 3])
        with pytest.raises(Compacted), client.watch("held", revision=6) as watch:
            next(watch)
    below = v3.post_v3(server, "kv/range", key=v3.to_base64("held"), revision=bumped - 1)
    assert "compacted" in below["error"]


@pytest.mark.etcd
def test_the_bump_survives_restarts_transfers_backups_and_snapshots(tmp_path):
    flags = ("--bump-revision", BUMP, "--mark-compacted")
    with cluster_created_by(1, "restore", write_file(tmp_path / "old.db"), *flags) as cluster:
        first = only(cluster)
        url = first.endpoint.client_url
        bumped = int(v3.post_v3(first, "maintenance/status")["header"]["revision"])
        assert bumped > 5 + BUMP
        assert_bumped(first, bumped)
        first.restart()
        assert_bumped(first, bumped)
        run("backup", "--endpoint", url, tmp_path / "backup")
        etcdctl("--endpoints", url, "snapshot", "save", tmp_path / "saved.db")
        with Server("vard") as second:
            v3.post_v3(first, "cluster/member/add", peerURLs=[second.endpoint.peer_url])
            members = f"{cluster.initial_cluster},second={second.endpoint.peer_url}"
            second.extra_flags = (
                "--name=second",
                f"--initial-cluster={members}",
                "--initial-cluster-state=existing",
            )
            second.spawn()
            second.wait_ready()
            assert_bumped(second, bumped)
            with (
                Client(second.endpoint.client_url) as client,
                client.watch("new", revision=bumped) as watch,
            ):
                assert v3.put(first, "new", "1") == bumped + 1
                assert next(watch).kv.revision == bumped + 1
    for file in ("backup", "saved.db"):
        with cluster_created_by(1, "restore", tmp_path / file) as restored:
            assert_bumped(only(restored), bumped)
