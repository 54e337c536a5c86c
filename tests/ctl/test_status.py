"""`vardctl status`: what it says of members, of those too that say nothing."""

from __future__ import annotations

import json
import os
import pty
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.ctl.in_process import run, run_with_environment
from tests.harness.cluster import Cluster, running_cluster
from tests.unit.health.snapshots import healthy_metrics, snapshot
from vard_http.ctl.status import format_table, is_healthy


def test_columns_are_as_wide_as_they_must_be() -> None:
    shown = format_table(
        snapshot(
            healthy_metrics(1, applied=120), healthy_metrics(2, version="", database=None), "dead"
        )
    )
    assert shown.plain.splitlines() == [
        "MEMBER  ID  ROLE         TERM  INDEX  VERSION          DB  URL",
        "n1      1a  leader       5     120    vard_http 0.1.0  1M  http://n1:2379",
        "n2      2a  follower     5     100    -                -   http://n2:2379",
        "n3      3a  unreachable  -     -      -                -   http://n3:2379  (dead)",
    ]


@pytest.mark.parametrize(
    ("roles", "whole"),
    [
        (["leader", "follower"], True),
        (["leader", "unreachable"], False),
        (["follower", "follower"], False),
    ],
)
def test_a_cluster_is_whole_if_all_answer_and_one_leads(roles: list[str], whole: bool) -> None:
    assert is_healthy(roles) is whole


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as running:
        yield running


def test_vards_commands_take_hosts_and_ports_as_vards_do(cluster: Cluster) -> None:
    hosts = ",".join(f"127.0.0.1:{server.port}" for server in cluster.servers)
    named = {"VARD_CLUSTER": hosts}

    assert run_with_environment(["--cluster", hosts, "put", "from", "vard"], {}).out == "vard\n"
    assert run_with_environment(["get", "from"], named).out == "vard\n"
    assert run_with_environment(["status"], named).out.count("follower") == 2


def test_each_member_is_told_and_then_who_is_silent(cluster: Cluster) -> None:
    leader = cluster.leader()
    asked = cluster.servers[0]

    whole = run(asked, "-o", "json", "status")
    dead = next(each for each in cluster.servers if each not in (leader, asked))
    dead.kill()
    part = run(asked, "status")

    members = {each["name"]: each for each in json.loads(whole.out)["members"]}
    assert whole.status == 0
    assert [each["role"] for each in members.values()].count("leader") == 1
    for server in cluster.servers:
        row = members[server.endpoint.name]
        assert row["role"] == ("leader" if server is leader else "follower")
        assert (row["id"], row["url"]) == (server.endpoint.member_id, server.endpoint.client_url)
        assert row["term"] == members["n1"]["term"] > 0
        assert row["index"] > 0
        assert row["database"] > 0
        assert row["version"].startswith("vard_http ")
    assert part.status == 5
    (line,) = (line for line in part.out.splitlines() if line.startswith(dead.endpoint.name))
    assert "unreachable" in line
    assert line.endswith(f"{dead.endpoint.client_url}  (Connection refused)")


def test_if_nobody_answers_each_endpoint_is_named(cluster: Cluster) -> None:
    ran = run(cluster.servers[0], "--endpoints", "http://127.0.0.1:1,http://127.0.0.1:2", "status")

    assert (ran.status, ran.out) == (2, "")
    assert ran.err.startswith("Error:  nobody answers at http://127.0.0.1:1: ")
    assert "; http://127.0.0.1:2: " in ran.err


def test_a_watch_on_a_terminal_goes_on_until_ctrl_c(cluster: Cluster) -> None:
    ours, theirs = pty.openpty()
    process = watching(cluster, "simple", stdin=theirs, stdout=theirs)
    os.close(theirs)
    with process, open(ours, "rb+", buffering=0) as terminal:
        shown = b""
        while shown.count(b"leader") < 3:
            shown += terminal.read(4096)
        process.send_signal(signal.SIGINT)
        assert process.wait() == 0


def test_a_watch_in_a_pipe_is_one_document_after_the_other(cluster: Cluster) -> None:
    with watching(cluster, "json", stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        looks = [json.loads(process.stdout.readline()) for _ in range(3)]
        process.send_signal(signal.SIGINT)
        assert process.wait() == 0
    assert [len(look["members"]) for look in looks] == [3, 3, 3]


def watching(cluster: Cluster, form: str, **streams: int) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "vard_http.ctl", "-o", form, "status", "--watch"]
    leader = cluster.leader().endpoint.client_url
    environment = {**os.environ, "VARDCTL_ENDPOINTS": leader, "TERM": "xterm"}
    return subprocess.Popen(
        [*command, "--interval", "50ms"],
        stdin=streams.get("stdin"),
        stdout=streams["stdout"],
        env=environment,
    )
