"""Backups of learners, and members that are restored without the rest of their cluster."""

import shutil
import subprocess

import pytest

from tests.harness.clients import v3
from tests.harness.servers.backups import inspect, metric, new_key
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import TOKEN, Endpoint, Server, StartFailed, start_server
from tests.harness.servers.transfers import run
from tests.harness.waiting import wait_until


@pytest.mark.ci
@pytest.mark.etcd
def test_a_learner_serves_every_kind_of_backup(tmp_path):
    with start_server("vard") as voter:
        v3.put(voter, "k", "v")
        endpoint = Endpoint("learner")
        v3.post_v3(voter, "cluster/member/add", peerURLs=[endpoint.peer_url], isLearner=True)
        with Server(
            "vard",
            endpoint,
            initial_cluster=f"default={voter.endpoint.peer_url},learner={endpoint.peer_url}",
            initial_cluster_state="existing",
            extra_flags=[f"--backup-dir={tmp_path / 'location'}"],
        ) as learner:
            learner.spawn()
            wait_until(lambda: "ready to serve client" in learner.log())
            url = endpoint.client_url
            run("backup", "--endpoint", url, tmp_path / "file")
            save = ["etcdctl", f"--endpoints={url}", "snapshot", "save", tmp_path / "db"]
            subprocess.run(save, check=True, timeout=60)
            wait_until(lambda: metric(url, "size_bytes"))
    reports = [inspect(tmp_path / "file"), inspect(tmp_path / "db")]
    reports += inspect(tmp_path / "location")["backups"]
    assert [(report["revision"], report["keys"]) for report in reports] == [(2, 1)] * 3


@pytest.mark.etcd
def test_a_member_that_is_restored_alone_does_not_serve(tmp_path):
    with running_cluster("vard", 3) as cluster:
        member = cluster.followers()[0]
        v3.put(member, "k", "old")
        save = ["snapshot", "save", tmp_path / "db"]
        subprocess.run(["etcdctl", f"--endpoints={member.endpoint.client_url}", *save], check=True)
        v3.put(member, "k", "new")
        data_dir = member.directory / "data"
        restore = (
            "restore",
            tmp_path / "db",
            "--data-dir",
            data_dir,
            "--name",
            member.endpoint.name,
        )

        member.kill()
        shutil.rmtree(data_dir)
        # etcd's snapshot has no cluster ID, and these flags give the IDs of the running members.
        run(
            *restore, "--initial-cluster", cluster.initial_cluster, "--initial-cluster-token", TOKEN
        )
        member.spawn()
        wait_until(lambda: "cluster ID mismatch" in member.log())

        member.kill()
        shutil.rmtree(data_dir)
        run(*restore, "--initial-advertise-peer-urls", member.endpoint.peer_url)
        with pytest.raises(StartFailed, match="restored as a cluster of one member"):
            member.start()
        assert member.log().count("ready to serve client") == 1


@pytest.mark.ci
def test_a_private_key_as_recipient_ends_the_start_and_is_not_shown(tmp_path):
    new_key(tmp_path / "key")
    secret = (tmp_path / "key").read_text().split()[-1]
    flags = [f"--backup-dir={tmp_path}", f"--backup-recipient={secret}"]
    with Server("vard", extra_flags=flags) as server:
        with pytest.raises(StartFailed, match="must be a public key"):
            server.start()
        assert secret not in server.log()
