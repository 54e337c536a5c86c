"""`check` with real members, which also die and stand still."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterator

import pytest

from tests.cluster.client import wait_until
from tests.ctl.in_process import RunResult, run, run_with_environment
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.processes import Server, start_server
from vard_http.client import Client, ClientError

BUSY = {"disk", "leader", "term"}
"""What a slow machine may fail in: its fsyncs take long, and there may be an election."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with running_cluster("vard", 3) as running:
        yield running


def environment(cluster: Cluster) -> dict[str, str]:
    urls = ",".join(server.endpoint.client_url for server in cluster.servers)
    return {"VARDCTL_ENDPOINTS": urls, "PATH": os.environ["PATH"], "TERM": "xterm"}


def on(cluster: Cluster, *arguments: str) -> RunResult:
    """Runs `vardctl ARGUMENTS` with all members as endpoints."""
    return run_with_environment(["--timeout", "1s", *arguments], environment(cluster))


def bad(ran: RunResult) -> set[tuple[str, str, str]]:
    """Level, check and member of all that is not ok."""
    findings = json.loads(ran.out)["findings"]
    found = [one for one in findings if one["level"] != "ok" and one["check"] not in BUSY]
    assert all(one["advice"] for one in found)
    return {(one["level"], one["check"], one["member"]) for one in found}


@contextlib.contextmanager
def paused(cluster: Cluster, *servers: Server) -> Iterator[None]:
    """They stand still; afterwards all is well again."""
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
    """It is gone; afterwards all is well again."""
    server.kill()
    try:
        yield
    finally:
        server.start()
        wait_until(lambda: all_are_healthy(cluster), "all members are healthy")


def all_are_healthy(cluster: Cluster) -> bool:
    """Each can have a read agreed on."""
    with Client(cluster.servers[0].endpoint.client_url) as client:
        try:
            urls = [server.endpoint.client_url for server in cluster.servers]
            return all(client.health(url).healthy for url in urls)
        except ClientError:
            return False


def test_a_healthy_cluster_passes_the_check(cluster: Cluster) -> None:
    ran = on(cluster, "check", "-o", "json")
    assert bad(ran) == set()
    checks = {one["check"] for one in json.loads(ran.out)["findings"]}
    assert {"health", "quorum", "leader", "term", "lag", "peers", "members", "urls"} <= checks
    assert {"version", "clock", "space", "files"} <= checks
    levels = {one["level"] for one in json.loads(ran.out)["findings"]}
    assert ran.status == (2 if "fail" in levels else 1 if "warn" in levels else 0)


def test_a_paused_member_is_found(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    with paused(cluster, follower):
        ran = on(cluster, "check", "-o", "json")
    assert bad(ran) == {("fail", "health", follower.endpoint.name), ("warn", "quorum", "")}
    assert "no answer within 1 s" in ran.out
    assert ran.status == 2


def test_a_dead_member_is_found(cluster: Cluster) -> None:
    follower = cluster.followers()[0]
    with dead(cluster, follower):
        ran = on(cluster, "check", "-o", "json")
    assert bad(ran) == {("fail", "health", follower.endpoint.name), ("warn", "quorum", "")}
    assert ran.status == 2


def test_without_a_quorum_the_check_says_so(cluster: Cluster) -> None:
    with paused(cluster, *cluster.followers()):
        ran = on(cluster, "check")
    assert "FAIL  quorum" in ran.out
    assert "nothing can be written" in ran.out
    assert ran.status == 2


@pytest.fixture(scope="module")
def etcd() -> Iterator[Server]:
    with start_server("etcd") as server:
        yield server


@pytest.mark.etcd
def test_an_etcd_passes_the_check(etcd: Server) -> None:
    ran = run(etcd, "check", "-o", "json")
    assert bad(ran) == set()
    assert "all run etcd 3.4.23, cluster version 3.4" in ran.out
