"""Runs vardctl against three members, of which one hangs, dies or is cut off."""

import json
import signal

import pytest

from tests.e2e.cluster.proxied_cluster import proxied_cluster
from tests.e2e.ctl.child_process import vardctl
from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.servers.processes import start_server
from tests.harness.waiting import wait_until
from vard_http.client import Client

KINDS = ["vard", pytest.param("etcd", marks=pytest.mark.etcd)]

V2_HISTORY_EVENTS = 1000

KEY_COMMANDS = ("set /k v", "dump /k -o FILE", "rm /k", "load FILE", "get /k")


@pytest.fixture(params=KINDS)
def cluster(request):
    with proxied_cluster(request.param, 3) as running:
        yield running


@pytest.fixture
def follower(cluster):
    return cluster.followers()[0]


@pytest.fixture
def client(cluster, follower):
    """Yields a client of the members other than `follower`."""
    urls = [server.endpoint.client_url for server in cluster.servers if server is not follower]
    with Client(urls) as client:
        yield client


def count_watchers(server):
    with server.connect() as connection:
        return json.loads(connection.request("GET", "/v2/stats/store").body)["watchers"]


def wait_for_watchers(server, count):
    wait_until(lambda: count_watchers(server) == count, "the watches are registered")


@pytest.mark.parametrize("fault", [pytest.param("dies", marks=pytest.mark.ci), "hangs", "cut off"])
def test_a_watch_skips_no_change_when_its_member_fails_before_the_first(
    cluster, follower, client, fault
):
    client.set("k", "before")
    with (
        vardctl(follower, "watch", "--forever", "k") as watch,
        vardctl(follower, "exec-watch", "k", "--", "printenv", "ETCD_WATCH_VALUE") as exec_watch,
    ):
        wait_for_watchers(follower, 2)
        if fault == "cut off":
            for other in set(cluster.servers) - {follower}:
                cluster.links.cut(follower, other)
        else:
            follower.pause()
        for value in "abc":
            client.set("k", value)
        if fault == "dies":
            follower.kill()
        assert [watch.line() for _ in "abc"] == list("abc")
        assert sorted(exec_watch.line() for _ in "abc") == list("abc")


def test_a_watch_reports_a_gap_unless_its_file_is_unchanged(cluster, follower, client):
    client.set("quiet", "before")
    client.set("changed", "before")
    with (
        vardctl(follower, "watch", "quiet") as quiet,
        vardctl(follower, "watch", "changed") as changed,
        vardctl(follower, "exec-watch", "-r", "directory", "--", "true") as recursive,
    ):
        wait_for_watchers(follower, 3)
        for process in (quiet, changed, recursive):
            process.signal(signal.SIGSTOP)
        follower.kill()
        client.set("changed", "lost")
        client.set("directory/k", "lost")
        client.delete("directory/k")
        for number in range(V2_HISTORY_EVENTS):
            client.set("other", str(number))
        for process in (quiet, changed, recursive):
            process.signal(signal.SIGCONT)
        for process in (changed, recursive):
            status, message = process.end()
            assert (status, message[:12]) == (4, "Error:  401:")
        wait_until(lambda: sum(map(count_watchers, cluster.alive())), "the watch has resumed")
        client.set("quiet", "after")
        assert quiet.line() == "after"


def test_a_watch_starts_without_a_quorum(cluster, follower):
    others = set(cluster.servers) - {follower}
    for server in others:
        server.pause()
    with vardctl(follower, "watch", "k") as watch:
        wait_for_watchers(follower, 1)
        for server in others:
            server.resume()
        wait_until(lambda: run(follower, "set", "k", "v").status == 0, "there is a quorum")
        assert watch.line() == "v"


def test_a_watch_fails_like_etcdctls_when_no_member_is_left():
    with (
        start_server("vard") as server,
        vardctl(server, "--total-timeout", "2s", "watch", "k") as watch,
    ):
        wait_for_watchers(server, 1)
        server.kill()
        status, message = watch.end()
    assert status == 4
    assert "no endpoint responded" in message


def test_commands_succeed_while_the_first_endpoint_is_paused(cluster, follower, client, tmp_path):
    follower.pause()
    environment = {"ETCDCTL_ENDPOINTS": ",".join([follower.endpoint.client_url, *client.endpoints])}
    lines = [
        *(f"{api} {line}" for api in ("--v2 --no-sync", "--v2", "--v3") for line in KEY_COMMANDS),
        "lease grant 60",
        "member list",
        f"backup {tmp_path}/backup",
    ]
    for line in lines:
        arguments = line.replace("FILE", str(tmp_path / "dump")).split()
        result = run_with_environment(arguments, environment)
        assert result.status == 0, (line, result.err)


def test_a_watch_of_a_directory_needs_only_the_permission_for_its_keys():
    with start_server("vard") as server:
        with Client(server.endpoint.client_url) as client:
            first = client.set("/shop/a", "1").etcd_index
        for line in (
            "user add root:pw",
            "user add ann:pw",
            "role add shop",
            "role grant shop --path /shop/* --read",
            "user grant ann --roles shop",
            "auth enable",
            "-u root:pw role revoke guest --path /* --rw",
        ):
            assert run(server, *line.split()).status == 0, line
        watch = ("-u", "ann:pw", "watch", "-r", "/shop/")
        with vardctl(server, *watch) as live:
            wait_until(lambda: count_watchers(server), "the watch is registered")
            run(server, "-u", "root:pw", "set", "/shop/b", "2")
            assert live.line() == "[set] /shop/b"
        assert run(server, *watch, "--after-index", str(first)).out == "[set] /shop/b\n2\n"
