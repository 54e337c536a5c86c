"""Tests that run `vardctl check` against real members, some of which are paused or killed."""

import contextlib
import json
import os
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trustme

from tests.harness.clients.vardctl import RunResult, run, run_with_environment
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import Client, ClientError

LOAD_SENSITIVE_CHECKS = {"disk", "leader", "term"}
"""A busy machine may fail these checks, because of slow fsyncs or an election."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as running:
        yield running


def environment(cluster: Cluster) -> dict[str, str]:
    urls = ",".join(server.endpoint.client_url for server in cluster.servers)
    return {"VARDCTL_ENDPOINTS": urls, "PATH": os.environ["PATH"], "TERM": "xterm"}


def check(cluster: Cluster, *arguments: str, timeout: float = TIMEOUT_SECONDS) -> RunResult:
    """Runs `vardctl check` with all members as endpoints."""
    timeouts = ["--timeout", f"{timeout}s", "--total-timeout", f"{10 * timeout}s"]
    return run_with_environment([*timeouts, "check", *arguments], environment(cluster))


def problems(result: RunResult) -> set[tuple[str, str, str]]:
    """Returns the level, check and member of every finding that is not ok."""
    findings = json.loads(result.out)["findings"]
    reported = [
        finding
        for finding in findings
        if finding["level"] != "ok" and finding["check"] not in LOAD_SENSITIVE_CHECKS
    ]
    assert all(finding["advice"] for finding in reported)
    return {(finding["level"], finding["check"], finding["member"]) for finding in reported}


@contextlib.contextmanager
def paused(cluster: Cluster, *servers: Server) -> Iterator[None]:
    """Pauses the members during the block, and afterwards waits until the cluster is healthy."""
    for server in servers:
        server.pause()
    try:
        yield
    finally:
        for server in servers:
            server.resume()
        wait_until(lambda: all_are_healthy(cluster), "all members are healthy")


@contextlib.contextmanager
def dead(cluster: Cluster, server: Server) -> Iterator[None]:
    """Kills the member, and after the block restarts it and waits until the cluster is healthy."""
    server.kill()
    try:
        yield
    finally:
        server.start()
        wait_until(lambda: all_are_healthy(cluster), "all members are healthy")


def all_are_healthy(cluster: Cluster) -> bool:
    """Returns whether every member can serve a quorum read."""
    with Client(cluster.servers[0].endpoint.client_url) as client:
        try:
            urls = [server.endpoint.client_url for server in cluster.servers]
            return all(client.health(url).healthy for url in urls)
        except ClientError:
            return False


@pytest.mark.ci
def test_healthy_cluster_passes(cluster: Cluster) -> None:
    result = check(cluster, "-o", "json")
    assert problems(result) == set()
    checks = {finding["check"] for finding in json.loads(result.out)["findings"]}
    assert {"health", "quorum", "leader", "term", "lag", "peers", "members", "urls"} <= checks
    assert {"version", "clock", "space", "files"} <= checks
    levels = {finding["level"] for finding in json.loads(result.out)["findings"]}
    assert result.status == (2 if "fail" in levels else 1 if "warn" in levels else 0)


def test_paused_member_is_reported(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    with paused(cluster, follower):
        result = check(cluster, "-o", "json", timeout=2)
    assert problems(result) == {("fail", "health", follower.endpoint.name), ("warn", "quorum", "")}
    assert "no response within 2 s" in result.out
    assert result.status == 2


@pytest.mark.ci
def test_dead_member_is_reported(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    with dead(cluster, follower):
        result = check(cluster, "-o", "json")
    assert problems(result) == {("fail", "health", follower.endpoint.name), ("warn", "quorum", "")}
    assert result.status == 2


def test_lost_quorum_is_reported(cluster: Cluster) -> None:
    with paused(cluster, *cluster.followers()):
        result = check(cluster, timeout=2)
    assert "FAIL  quorum" in result.out
    assert "nothing can be written" in result.out
    assert result.status == 2


@pytest.fixture(scope="module")
def etcd() -> Iterator[Server]:
    with start_server("etcd") as server:
        yield server


@pytest.mark.etcd
def test_etcd_passes(etcd: Server) -> None:
    result = run(etcd, "check", "-o", "json")
    assert problems(result) == set()
    assert "all run etcd 3.4.23, cluster version 3.4" in result.out


@pytest.mark.parametrize(("days", "is_named"), [(29, True), (31, False)])
def test_the_clients_own_certificate_is_named_30_days_before_it_expires(
    cluster: Cluster, tmp_path: Path, days: int, is_named: bool
) -> None:
    pem = tmp_path / "client.pem"
    certificate = trustme.CA().issue_cert("root", not_after=datetime.now(UTC) + timedelta(days))
    certificate.private_key_and_cert_chain_pem.write_to_path(pem)
    result = check(cluster, "--cert", str(pem), "--key", str(pem))
    assert ("this client" in result.out) == is_named, result
