"""Runs vardctl against three members, of which one hangs, dies or is cut off."""

import contextlib
import json
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.faults.proxied_cluster import proxied_cluster
from tests.e2e.vardctl.child_process import vardctl
from tests.harness.clients.vardctl import run, run_with_environment
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http.client import Client
from vard_http.client.watching import Watcher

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


def test_a_watch_passes_a_gap_only_if_its_keys_are_as_it_last_saw_them(cluster, follower, client):
    for key in ("changed", "deleted/k", "dir/kept", "dir/gone", "dir/sub/k", "flat/k"):
        client.set(key, "before")
    index = client.set("refreshed", "before", ttl=600).etcd_index
    wait_until(lambda: run(follower, "--no-sync", "get", "refreshed").status == 0, "it is applied")
    passing = ["-r dir", "absent", "refreshed", f"--after-index {index + 500} future"]
    failing = ["changed", "-r deleted", "-r created"]
    with contextlib.ExitStack() as stack:
        watches = {
            line: stack.enter_context(vardctl(follower, "watch", "--forever", *line.split()))
            for line in (*passing, *failing)
        }
        wait_for_watchers(follower, len(watches))
        client.delete("dir/sub", recursive=True)
        client.delete("dir/gone")
        client.set("dir/new", "seen")
        while watches["-r dir"].line() != "seen":
            pass
        for watch in watches.values():
            watch.signal(signal.SIGSTOP)
        follower.kill()
        client.refresh("refreshed", ttl=600)
        client.set("changed", "lost")
        client.delete("deleted/k")
        client.set("created/k", "lost")
        client.set("dir/_hidden", "not watched")
        for number in range(V2_HISTORY_EVENTS + 500):
            client.set("other", str(number))
        for watch in watches.values():
            watch.signal(signal.SIGCONT)
        for line in failing:
            status, message = watches[line].end()
            assert (status, message[:12]) == (4, "Error:  401:"), line
        wait_until(
            lambda: sum(map(count_watchers, cluster.alive())) == len(passing), "they have resumed"
        )
        for key in ("dir/kept", "absent", "refreshed", "future"):
            client.set(key, "after")
        assert watches["-r dir"].line() == "[set] /dir/kept"
        for line in passing:
            assert watches[line].line() == "after"
            assert "the watched keys are unchanged" in watches[line].kill()[1]
    too_old = run(cluster.alive()[0], "watch", "--after-index", str(index), "flat/k")
    assert (too_old.status, too_old.err[:12]) == (4, "Error:  401:")


@pytest.mark.parametrize("kind", KINDS)
def test_a_watch_waits_for_an_index_in_the_future(kind, monkeypatch):
    monkeypatch.setattr("vard_http.client.watching.LEADER_CHECK_INTERVAL_SECONDS", 0.05)
    with start_server(kind) as server, Client(server.endpoint.client_url) as client:
        index = client.set("k", "before").etcd_index
        poll = Watcher.poll
        has_waited = threading.Event()

        def report_poll(self, seconds):
            try:
                return (yield from poll(self, seconds))
            finally:
                has_waited.set()

        monkeypatch.setattr(Watcher, "poll", report_poll)
        with ThreadPoolExecutor() as pool:
            watch = pool.submit(run, server, "watch", "--after-index", str(index + 1), "k")
            assert has_waited.wait(TIMEOUT_SECONDS)
            client.set("k", "too early")
            client.set("k", "awaited")
            result = watch.result(TIMEOUT_SECONDS)
    assert (result.status, result.out, result.err) == (0, "awaited\n", "")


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


@pytest.mark.ci
def test_endless_watches_outlast_an_outage():
    impatient = ("--total-timeout", "1s", "--timeout", "1s")
    with (
        start_server("vard") as server,
        vardctl(server, *impatient, "watch", "-f", "k") as watch,
        vardctl(
            server, *impatient, "exec-watch", "k", "--", "printenv", "ETCD_WATCH_VALUE"
        ) as child,
        vardctl(server, "--total-timeout", "2s", "watch", "k") as more_patient,
    ):
        wait_for_watchers(server, 3)
        server.kill()
        assert more_patient.end()[0] == 4
        server.start()
        run(server, "set", "k", "after")
        assert (watch.line(), child.line()) == ("after", "after")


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
        ):
            assert run(server, *line.split()).status == 0, line
        watch = ("-u", "ann:pw", "watch", "-r", "/shop/")
        with vardctl(server, *watch) as live:
            wait_until(lambda: count_watchers(server), "the watch is registered")
            run(server, "-u", "root:pw", "set", "/shop/b", "2")
            assert live.line() == "[set] /shop/b"
        assert run(server, *watch, "--after-index", str(first)).out == "[set] /shop/b\n2\n"
