"""Tests of members whose v2 keys fill a cgroup, and of listings that exceed the client buffers."""

import http.client
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from itertools import count

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import get, put, value_of, write, write_with_retry
from tests.harness.clients.vardctl import run
from tests.harness.servers.cgroups import cluster_in_cgroups
from tests.harness.servers.process_stats import memory_bytes
from tests.harness.servers.processes import StartFailed, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

VALUE = "v" * 4000
WRITERS = 16
NO_LIMIT = ["--memory-limit-bytes=-1"]


def write_until_failure(servers, value=VALUE, names=None, **fields):
    """Writes keys below /big. Returns each writer's last response, or None for a lost member."""
    names = count() if names is None else names

    def run(number):
        with suppress(Exception), servers[number % len(servers)].connect() as connection:
            for name in names:
                response = put(connection, f"big/{name}", value, **fields)
                if response.status >= 300 and b"timed out" not in response.body:
                    return response
                if 2 * sum(server.alive for server in servers) <= len(servers):
                    break  # Without a quorum, the others would time out for ever.
        return None

    with ThreadPoolExecutor(WRITERS) as pool:
        return list(pool.map(run, range(WRITERS)))


def delete_keys(server):
    def is_deleted():
        with server.connect() as connection:
            return connection.request("DELETE", "/v2/keys/big?recursive=true").status in (200, 404)

    wait_until(is_deleted, "the deletion")
    write_with_retry(server, "after")


def read_listing(server, midway=lambda: None):
    with closing(http.client.HTTPConnection("127.0.0.1", server.port, TIMEOUT_SECONDS)) as client:
        client.request("GET", "/v2/keys/big?sorted=true")
        response = client.getresponse()
        assert response.status == 200
        start = response.read(1000)
        midway()
        return start + response.read()


@pytest.mark.parametrize("flags", [(), ("--v2-data=v3:/legacy",)], ids=["own", "in-v3"])
def test_a_runaway_writer_is_stopped_before_a_member_is_killed(flags):
    with cluster_in_cgroups(3, flags) as cluster:
        first, second, _ = cluster.servers
        for response in write_until_failure(cluster.servers):
            assert json.loads(response.body)["errorCode"] == 300
            assert "memory for keys is full" in json.loads(response.body)["cause"]
        stored = len(json.loads(read_listing(first))["node"]["nodes"])
        assert stored > 10_000

        # Updates go on, and a member that has missed them loads a snapshot beside its keys.
        second.kill()
        write_with_retry(first, "big/0", VALUE)
        failures = write_until_failure([first], "w" * len(VALUE), iter(range(stored - 100)))
        assert not any(failures)
        second.start()
        wait_until(lambda: (value_of(second, "big/9800") or "")[:1] == "w", "catching up")
        with ThreadPoolExecutor(WRITERS) as pool:
            assert len(set(pool.map(lambda _: len(read_listing(first)), range(WRITERS)))) == 1
        assert len(cluster.alive()) == 3

        for server in cluster.servers:
            server.kill()
        cluster.start()
        delete_keys(first)
        assert len(cluster.alive()) == 3


@pytest.mark.ci
@pytest.mark.parametrize("mode", ["alarm", "recover"])
def test_v2_in_v3_serves_if_its_keys_exceed_the_limit_at_the_start(mode):
    """That is so after an upgrade. The gateway's own keys do not exist yet, and it needs them."""
    with start_server("vard", [f"--quota-mode={mode}"]) as server:
        for number in range(50):
            v3.put(server, f"/legacy/big/{number}", "v" * 1_000_000)
        v3.put(server, "/legacy/lock", "mine")
        server.extra_flags += (f"--memory-limit-bytes={128 << 20}", "--v2-data=v3:/legacy")
        server.restart()
        v3.put(server, "/legacy/lock", "mine")
        with server.connect() as connection:
            assert put(connection, "new", "1").status == 500
            assert put(connection, "lock", "ours", prevValue="mine").status == 200
        if mode == "alarm":
            assert "space exceeded" in v3.post_v3(server, "lease/grant", TTL=60)["error"]
            assert "memory" in run(server, "check").out
        delete_keys(server)


@pytest.mark.parametrize("size", [1, 3])
def test_members_that_were_killed_at_their_limit_start_under_it(size):
    with cluster_in_cgroups(size, NO_LIMIT) as cluster:
        names = count()
        while len(cluster.alive()) == size:  # Writers give up on a member that only crawls.
            write_until_failure(cluster.servers, names=names)
        for server in cluster.alive():
            server.kill()
        for server in cluster.servers:
            server.extra_flags = ()
        cluster.start()
        assert value_of(cluster.servers[0], "big/21000", quorum=True) == VALUE
        delete_keys(cluster.servers[0])
        assert len(cluster.alive()) == size


@pytest.mark.parametrize("keys", [12_000, 18_000, 21_000])
def test_a_member_that_stopped_earlier_catches_up_with_those_that_were_killed(keys):
    """It needs the leader's snapshot, and two whole trees exceed the limit.

    The keys that it receives have filled the others' memory, so it may be killed on the way too.
    """
    with cluster_in_cgroups(3, NO_LIMIT) as cluster:
        first, second, third = cluster.servers
        write_until_failure(cluster.servers, names=iter(range(keys)))
        second.kill()
        write_until_failure([first, third], names=count(keys))
        for server in cluster.alive():
            server.kill()
        for server in cluster.servers:
            server.extra_flags = ()
            server.spawn()

        def read_once_ready():
            if not second.alive:
                second.spawn()  # A supervisor does this.
            second.wait_ready()
            return value_of(second, "big/21000", quorum=True)

        assert wait_until(read_once_ready, stops_raising=(StartFailed,)) == VALUE
        assert first.alive
        assert third.alive
        delete_keys(second)


@pytest.mark.ci
@pytest.mark.parametrize("fields", [{}, {"ttl": 10_000}], ids=["permanent", "ttl"])
def test_listings_beyond_the_client_buffers_are_whole_and_of_one_moment(fields):
    value = "v" * 200_000
    with start_server("vard", ["--max-client-buffer-bytes=16000000"]) as server:
        assert not any(write_until_failure([server], value, iter(range(100, 200)), **fields))
        before = memory_bytes(server, "VmHWM")
        with ThreadPoolExecutor(8) as pool:
            assert min(pool.map(lambda _: len(read_listing(server)), range(8))) > 100 * len(value)
        assert memory_bytes(server, "VmHWM") - before < 100 * len(value)

        listing = read_listing(server, midway=lambda: write(server, "big/199", "later"))
        nodes = [(node["key"], node["value"]) for node in json.loads(listing)["node"]["nodes"]]
        assert nodes == [(f"/big/{number}", value) for number in range(100, 200)]
        with server.connect() as connection:
            assert connection.request("HEAD", "/v2/keys/big").status == 200
            assert connection.request("GET", "/v2/keys/big/199").status == 200
        assert get(server, "/health").status == 200
