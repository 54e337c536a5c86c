"""A new cluster starts only when all its founders run, and never beside data."""

import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.harness.clients.v2 import value_of, write
from tests.harness.paths import ROOT
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.membership import add_member, joining_server
from tests.harness.servers.processes import Endpoint, Server, start_server
from tests.harness.servers.repairs import force, wait_for_log
from tests.harness.servers.transfers import cluster_created_by, run
from tests.harness.waiting import wait_until

REJOIN = ["--auto-rejoin"]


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


def lose_disk(server):
    server.kill()
    shutil.rmtree(server.directory / "data")


@pytest.mark.ci
def test_a_restored_cluster_that_loses_two_of_three_disks_does_not_start_empty(tmp_path):
    with start_server("vard") as source:
        write(source, "key", "kept")
        run("backup", "--endpoints", source.endpoint.client_url, tmp_path / "backup")
    with cluster_created_by(3, "restore", tmp_path / "backup") as cluster:
        *lost, survivor = cluster.servers
        for server in lost:
            lose_disk(server)
        for server in lost:
            server.spawn()
        for server in lost:
            assert server.wait_end() == 1
            assert "has already been bootstrapped" in server.log()
            assert not (server.directory / "data").exists()
        assert value_of(survivor, "key") == "kept"


def test_removed_founders_on_empty_disks_do_not_serve_beside_their_cluster():
    with running_cluster("vard", 3) as cluster:
        survivor, *lost = cluster.servers
        for server in lost:
            lose_disk(server)
        survivor.extra_flags = ("--force-new-cluster",)
        survivor.restart()
        for server in lost:
            server.spawn()
        for server in lost:
            assert server.wait_end() == 1
            assert "permanently removed" in server.log()
            assert not (server.directory / "data").exists()


def test_members_that_were_not_restored_wait_beside_one_that_was_and_join_as_told(tmp_path):
    with start_server("vard") as source:
        write(source, "key", "kept")
        run("backup", "--endpoints", source.endpoint.client_url, tmp_path / "backup")
    with closing(Cluster("vard", 3)) as cluster:
        restored, *empty = cluster.servers
        member = ("--name=n1", "--initial-cluster", cluster.initial_cluster)
        run("restore", tmp_path / "backup", "--data-dir", restored.directory / "data", *member)
        for server in cluster.servers:
            server.spawn()
        for server in empty:
            wait_for_log(server, "give it --initial-cluster-state=existing")
            server.terminate()
            server.extra_flags = ("--initial-cluster-state=existing",)
            server.spawn()
        for server in empty:
            server.wait_ready()
            assert value_of(server, "key", quorum=True) == "kept"


@pytest.mark.ci
def test_the_first_member_of_a_grown_cluster_does_not_start_empty_while_it_is_called():
    with start_server("vard") as first:
        endpoint = Endpoint("second")
        add_member(first, endpoint)
        with joining_server(first, endpoint) as second:
            second.start()
            lose_disk(first)
            first.source = ROOT  # A forked member would not wait for a call.
            first.spawn()
            wait_for_log(first, "list all present members there")
            assert first.log().count("ready to serve") == 1
            first.terminate()
            members = (f"{each.endpoint.name}={each.endpoint.peer_url}" for each in (first, second))
            first.extra_flags = (f"--initial-cluster={','.join(members)}",)
            first.spawn()
            assert first.wait_end() == 1
            assert "has already been bootstrapped" in first.log()


@pytest.mark.parametrize("kept", ["theirs", "its own"])
def test_a_member_that_has_founded_its_grown_cluster_again_stops_once_two_call(kept):
    with start_server("vard") as first, ExitStack() as stack:
        write(first, "key", "theirs")
        others = []
        for name in ("second", "third"):
            endpoint = Endpoint(name)
            add_member(first, endpoint)
            others.append(stack.enter_context(joining_server(first, endpoint)))
            others[-1].start()
        for server in others:
            server.kill()
        lose_disk(first)
        first.start()
        write(first, "key", "its own")
        others[0].spawn()
        wait_for_log(first, "rejected a connection on the peer port")
        assert value_of(first, "key", quorum=True) == "its own"
        others[1].spawn()
        assert first.wait_end() == 1
        assert "has lost its first disk and started empty" in first.log()
        first.spawn()
        assert first.wait_end() == 1
        assert first.log().count("ready to serve") == 2
        if kept == "theirs":
            survivor = others[0]
            survivor.wait_ready()
        else:
            survivor = first
            for server in others:
                server.kill()
            force(first)
        assert value_of(survivor, "key", quorum=True) == kept


@pytest.mark.parametrize(
    ("founders", "flags"),
    [pytest.param(2, [], marks=pytest.mark.ci), (1, []), (2, REJOIN), (1, REJOIN)],
)
def test_a_cluster_forms_although_some_members_have_the_state_existing(founders, flags):
    with closing(Cluster("vard", 3, flags)) as cluster:
        for server in cluster.servers[:founders]:
            server.spawn()
            wait_for_log(server, "a first start needs all members")
        for server in cluster.servers[founders:]:
            server.extra_flags += ("--initial-cluster-state=existing",)
            server.spawn()
        for server in cluster.servers:
            server.wait_ready(fresh=True)


@pytest.mark.ci
def test_a_restore_into_the_directory_of_a_waiting_member_fails(tmp_path):
    with start_server("vard") as source:
        run("backup", "--endpoints", source.endpoint.client_url, tmp_path / "backup")
    with closing(Cluster("vard", 2)) as cluster:
        waiting, _ = cluster.servers
        waiting.spawn()
        wait_for_log(waiting, "a first start needs all members")
        restore = ("restore", tmp_path / "backup", "--data-dir", waiting.directory / "data")
        assert f"in use by process {waiting.pid}" in run(*restore, status=1)
        waiting.terminate()
        assert not (waiting.directory / "data").exists(), "etcd's tools need a missing directory"


@pytest.mark.parametrize(
    "remedy", [pytest.param("run that command again", marks=pytest.mark.ci), "delete"]
)
def test_a_member_does_not_start_empty_after_a_killed_restore(remedy, tmp_path):
    with start_server("vard") as source:
        write(source, "key", "kept")
        run("backup", "--endpoints", source.endpoint.client_url, tmp_path / "backup")
    with Server("vard") as server:
        data = server.directory / "data"
        restore = ["restore", str(tmp_path / "backup"), f"--data-dir={data}"]
        program = (
            "import os, sys; from vard_http._cli import backup, main;"
            " backup.read_state = lambda *_, **__: os.kill(os.getpid(), 9); main.main(sys.argv[1:])"
        )
        assert subprocess.run([sys.executable, "-c", program, *restore]).returncode == -9
        server.spawn()
        assert server.wait_end() == 1
        assert remedy in server.log()
        if remedy == "delete":
            Path(re.search(r"delete (/[^\s\"]+)", server.log())[1]).unlink()
        else:
            run(*restore)
        server.start()
        assert value_of(server, "key") == (None if remedy == "delete" else "kept")
