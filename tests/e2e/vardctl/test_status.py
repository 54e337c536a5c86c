"""What `vardctl status` prints for responding and unreachable members."""

import json
import os
import pty
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.samples.cluster_snapshots import healthy_metrics, snapshot
from tests.harness.servers.cluster import Cluster, running_cluster
from vard_http._monitoring.diagnosis.metrics import SnapshotTransfer
from vard_http._vardctl.commands.monitoring.status import format_table, is_healthy


def test_columns_fit_their_contents() -> None:
    output = format_table(
        snapshot(
            healthy_metrics(1, applied=120), healthy_metrics(2, version="", database=None), "dead"
        )
    )
    assert output.plain.splitlines() == [
        "MEMBER  ID  ROLE         TERM  INDEX  VERSION          DB  URL",
        "n1      1a  leader       5     120    vard_http 0.1.0  1M  http://n1:2379",
        "n2      2a  follower     5     100    -                -   http://n2:2379",
        "n3      3a  unreachable  -     -      -                -   http://n3:2379  (dead)",
    ]


def test_the_leader_reports_the_progress_of_a_member_that_does_not_serve_yet() -> None:
    leader = healthy_metrics(1, transfers={"3a": SnapshotTransfer(1 << 29, 2 << 30)})
    output = format_table(snapshot(leader, healthy_metrics(2), "timeout"))
    assert output.plain.splitlines()[-1] == "n3 is receiving a snapshot: 25% of 2G"


@pytest.mark.parametrize(
    ("roles", "healthy"),
    [
        (["leader", "follower"], True),
        (["leader", "unreachable"], False),
        (["follower", "follower"], False),
    ],
)
def test_cluster_is_healthy_if_all_respond_and_one_leads(roles: list[str], healthy: bool) -> None:
    assert is_healthy(roles) is healthy


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as running:
        yield running


def test_vard_commands_accept_host_port_lists(cluster: Cluster) -> None:
    hosts = ",".join(f"127.0.0.1:{server.port}" for server in cluster.servers)
    environ = {"VARD_CLUSTER": hosts}

    assert run_with_environment(["--endpoints", hosts, "put", "from", "vard"], {}).out == "vard\n"
    assert run_with_environment(["get", "from"], environ).out == "vard\n"
    assert run_with_environment(["status"], environ).out.count("follower") == 2


@pytest.mark.ci
def test_status_shows_every_member_and_marks_a_dead_one(cluster: Cluster) -> None:
    leader = cluster.leader()
    endpoint = cluster.servers[0]

    healthy = run(endpoint, "-o", "json", "status")
    dead = next(item for item in cluster.servers if item not in (leader, endpoint))
    dead.kill()
    degraded = run(endpoint, "status")

    members = {item["name"]: item for item in json.loads(healthy.out)["members"]}
    assert healthy.status == 0
    assert [item["role"] for item in members.values()].count("leader") == 1
    for server in cluster.servers:
        row = members[server.endpoint.name]
        assert row["role"] == ("leader" if server is leader else "follower")
        assert (row["id"], row["url"]) == (server.endpoint.member_id, server.endpoint.client_url)
        assert row["term"] == members["n1"]["term"] > 0
        assert row["index"] > 0
        assert row["database"] > 0
        assert row["version"].startswith("vard_http ")
    assert degraded.status == 5
    (line,) = (line for line in degraded.out.splitlines() if line.startswith(dead.endpoint.name))
    assert "unreachable" in line
    assert line.endswith(f"{dead.endpoint.client_url}  (Connection refused)")


def test_every_endpoint_is_named_if_none_responds(cluster: Cluster) -> None:
    result = run(
        cluster.servers[0], "--endpoints", "http://127.0.0.1:1,http://127.0.0.1:2", "status"
    )

    assert (result.status, result.out) == (2, "")
    assert result.err.startswith("Error:  no member responds at http://127.0.0.1:1: ")
    assert "; http://127.0.0.1:2: " in result.err


def test_watch_on_a_terminal_runs_until_ctrl_c(cluster: Cluster) -> None:
    master, slave = pty.openpty()
    process = start_watch(cluster, "simple", stdin=slave, stdout=slave)
    os.close(slave)
    with process, open(master, "rb+", buffering=0) as terminal:
        output = b""
        while output.count(b"leader") < 3:
            output += terminal.read(4096)
        process.send_signal(signal.SIGINT)
        assert process.wait() == 0


def test_watch_in_a_pipe_prints_one_document_per_poll(cluster: Cluster) -> None:
    with start_watch(cluster, "json", stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        documents = [json.loads(process.stdout.readline()) for _ in range(3)]
        process.send_signal(signal.SIGINT)
        assert process.wait() == 0
    assert [len(document["members"]) for document in documents] == [3, 3, 3]


def start_watch(cluster: Cluster, output_format: str, **streams: int) -> subprocess.Popen[bytes]:
    command = [
        sys.executable,
        "-m",
        "vard_http._vardctl",
        "-o",
        output_format,
        "status",
        "--watch",
    ]
    leader = cluster.leader().endpoint.client_url
    environment = {**os.environ, "VARDCTL_ENDPOINTS": leader, "TERM": "xterm"}
    return subprocess.Popen(
        [*command, "--interval", "50ms"],
        stdin=streams.get("stdin"),
        stdout=streams["stdout"],
        env=environment,
    )
