"""A request whose client has left has the same effect through a proxy as without one.

A write that must not happen has no event, so these tests pause for PAUSE_SECONDS.
"""

import json
import socket
import time
from contextlib import ExitStack, suppress

import pytest

from tests.harness.clients import v2
from tests.harness.clients.v3 import get, post_v3, put, to_base64
from tests.harness.clients.wire import request_bytes
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.v2_proxy import NO_REFRESH, Proxy
from tests.harness.waiting import wait_until

PAUSE_SECONDS = 0.5


def send(stack, proxy, path, **message):
    connection = stack.enter_context(socket.create_connection(("127.0.0.1", proxy.port)))
    connection.sendall(request_bytes("POST", f"/v3/{path}", None, json.dumps(message).encode()))
    return connection


@pytest.mark.ci
def test_a_write_that_was_given_up_does_not_wait_for_a_leader():
    with running_cluster("vard", 3) as cluster, ExitStack() as stack:
        member, *others = cluster.servers
        proxy = stack.enter_context(
            Proxy("vard", [member.endpoint.peer_url], "--proxy=on", NO_REFRESH)
        )
        proxy.serve(endpoints=3)
        for other in others:
            other.kill()
        wait_until(lambda: "leader" not in post_v3(member, "maintenance/status"))
        with ExitStack() as clients:
            for key in "abcde":
                send(clients, proxy, "kv/put", key=to_base64(key))
            time.sleep(PAUSE_SECONDS)
        time.sleep(PAUSE_SECONDS)
        others[0].start()
        put(member, "barrier", "")
        assert [key for key in "abcde" if get(member, key) is not None] == []
        put(proxy, "later", "")


@pytest.fixture
def proxied():
    with (
        start_server("vard") as member,
        Proxy("vard", [member.endpoint.peer_url], "--proxy=on", NO_REFRESH) as proxy,
    ):
        proxy.serve()
        yield member, proxy


def test_with_a_leader_such_a_write_is_executed_and_a_half_closed_client_is_answered(proxied):
    member, proxy = proxied
    with ExitStack() as stack:
        member.pause()
        send(stack, proxy, "kv/put", key=to_base64("closed")).close()
        reading = send(stack, proxy, "kv/put", key=to_base64("half-closed"))
        reading.shutdown(socket.SHUT_WR)
        time.sleep(PAUSE_SECONDS)
        member.resume()
        assert stack.enter_context(reading.makefile("rb")).readline() == b"HTTP/1.1 200 OK\r\n"
    wait_until(lambda: get(proxy, "closed") == "")


@pytest.mark.parametrize("path", ["lock/lock", "election/campaign"])
def test_a_waiter_that_has_left_leaves_the_queue(proxied, path):
    _, proxy = proxied

    def queue_length():
        queue = {"key": to_base64("name/"), "range_end": to_base64("name0")}
        return int(post_v3(proxy, "kv/range", **queue)["count"])

    post_v3(proxy, path, name=to_base64("name"))
    with ExitStack() as stack:
        send(stack, proxy, path, name=to_base64("name"))
        wait_until(lambda: queue_length() == 2)
    wait_until(lambda: queue_length() == 1)


V3_KEY = to_base64("k")
WATCHES = {
    "v2-poll": request_bytes("GET", "/v2/keys/idle?wait=true"),
    "v2-stream": request_bytes("GET", "/v2/keys/k?wait=true&stream=true"),
    "v3": request_bytes(
        "POST", "/v3/watch", None, json.dumps({"create_request": {"key": V3_KEY}}).encode()
    ),
}


@pytest.mark.ci
def test_watches_end_when_their_clients_leave_whatever_they_have_been_sent(proxied):
    member, proxy = proxied

    def count_watchers():
        return v2.metric_samples(member)["etcd_debugging_mvcc_watcher_total", frozenset()] + (
            v2.watcher_count(member)
        )

    for value in ("", "short", "long" * 1000):
        with ExitStack() as stack:
            clients = []
            for request in WATCHES.values():
                address = ("127.0.0.1", proxy.port)
                clients.append(stack.enter_context(socket.create_connection(address)))
                clients[-1].sendall(request)
            wait_until(lambda: count_watchers() == len(WATCHES))
            if value:
                v2.write(member, "k", value)
                put(member, "k", value)
                time.sleep(PAUSE_SECONDS)
            for client in clients:
                # Unread data would make the close a reset, which is easier to notice.
                with suppress(BlockingIOError):
                    client.recv(1 << 20, socket.MSG_DONTWAIT)
        wait_until(lambda: count_watchers() == 0, "the watches have ended")
