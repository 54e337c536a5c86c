"""A member that has lost contact with the majority."""

import json
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.clients.http1 import Response
from tests.harness.clients.v2 import get, put, value_of, wait_converged, write_with_retry
from tests.harness.clients.wire import request_bytes
from tests.harness.servers.cluster import Cluster, leader_name, running_cluster
from tests.harness.servers.processes import Server
from tests.harness.waiting import wait_until

REQUEST_TIMEOUT_SECONDS = 6.0
"""This is five seconds plus twice the election timeout (v2 contract 11)."""

TIMED_OUT = {
    "errorCode": 300,
    "message": "Raft Internal Error",
    "cause": "etcdserver: request timed out",
    "index": 0,
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    flags = ("--election-timeout=500", "--heartbeat-interval=50")
    with running_cluster("vard", 3, flags) as cluster:
        yield cluster


def timed_request(server: Server, method: str, target: str) -> tuple[Response, float]:
    """Returns a response and the seconds it took. For a PUT, `target` is a key."""
    start = time.monotonic()
    with server.connect() as connection:
        if method == "PUT":
            response = put(connection, target, "late")
        else:
            response = connection.request(method, target)
    return response, time.monotonic() - start


def isolate_follower(cluster: Cluster, stop: Callable[[Server], object] = Server.kill) -> Server:
    """Stops all members but one follower, and returns it once it has noticed the loss."""
    alone = cluster.followers()[0]
    for server in cluster.servers:
        if server is not alone:
            stop(server)
    wait_until(lambda: leader_name(alone) is None, "the loss of the leader is noticed")
    return alone


def test_without_a_quorum_local_reads_work_and_writes_time_out_as_in_etcd(cluster: Cluster) -> None:
    write_with_retry(cluster.servers[0], "a", "1")
    wait_converged(cluster.servers)
    alone = isolate_follower(cluster)
    with ThreadPoolExecutor() as pool:
        futures = [
            pool.submit(timed_request, alone, "PUT", "late"),
            pool.submit(timed_request, alone, "DELETE", "/v2/keys/a"),
            pool.submit(timed_request, alone, "GET", "/v2/keys/a?quorum=true"),
        ]
        assert value_of(alone, "a") == "1"
        assert get(alone, "/v2/members").status == 200
        leader = get(alone, "/v2/members/leader")
        assert (leader.status, json.loads(leader.body)) == (503, {"message": "During election"})
        health = get(alone, "/health")
        assert (health.status, json.loads(health.body)) == (503, {"health": "false"})
        for response, seconds in (future.result() for future in futures):
            assert (response.status, json.loads(response.body)) == (500, TIMED_OUT)
            assert response.head.get("X-Etcd-Index") == "0"
            assert seconds >= REQUEST_TIMEOUT_SECONDS
    for server in cluster.servers:
        if not server.alive:
            server.spawn()
    for server in cluster.servers:
        server.wait_ready()
    wait_converged(cluster.servers)
    assert value_of(alone, "a", quorum=True) == "1"


@pytest.mark.ci
def test_a_write_that_waits_for_a_quorum_succeeds_when_it_returns(cluster: Cluster) -> None:
    def waiting_write_succeeds() -> bool:
        # The others are paused, since a restart on a busy machine outlasts the request timeout.
        alone = isolate_follower(cluster, Server.pause)
        with alone.connect() as client:
            client.send(request_bytes("PUT", "/v2/keys/waiting?value=yes"))
            responded_early = client.receive(0.2) is not None
            for server in cluster.servers:
                server.resume()
            return not responded_early and client.read("PUT").status in (200, 201)

    # An attempt fails if the election takes too long, or if a second one drops the write.
    wait_until(waiting_write_succeeds, "a write that waited for the quorum succeeds")
    for server in cluster.servers:
        server.wait_ready()
    wait_converged(cluster.servers)


def test_an_isolated_leader_steps_down_and_a_timed_out_write_may_still_apply(
    cluster: Cluster,
) -> None:
    leader = cluster.leader()
    followers = [server for server in cluster.servers if server is not leader]
    for server in followers:
        server.pause()
    try:
        response, seconds = timed_request(leader, "PUT", "maybe")
        assert response.status == 500
        assert json.loads(response.body)["cause"].startswith(TIMED_OUT["cause"])
        assert seconds >= REQUEST_TIMEOUT_SECONDS
        assert value_of(leader, "maybe") is None
        wait_until(lambda: leader_name(leader) is None, "the leader steps down")
    finally:
        for server in followers:
            server.resume()
    write_with_retry(leader, "after", "1")
    wait_converged(cluster.servers)
    assert {value_of(server, "maybe") for server in cluster.servers} in ({None}, {"late"})
