"""The limits on data size, open files, connections, watches and request size."""

import json
import re
import resource
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.harness.clients import v3
from tests.harness.clients.http1 import Response
from tests.harness.clients.v2 import (
    CONNECTION_ERRORS,
    event_count,
    get,
    peer_port,
    put,
    read_events,
    value_of,
    watcher_count,
    write,
)
from tests.harness.clients.wire import Connection, open_watch
from tests.harness.servers.process_stats import cpu_seconds
from tests.harness.servers.processes import Server, StartFailed, start_server
from tests.harness.waiting import wait_until

pytestmark = pytest.mark.ci

NO_SPACE = (
    b'{"errorCode":300,"message":"Raft Internal Error",'
    b'"cause":"etcdserver: mvcc: database space exceeded","index":0}\n'
)


@pytest.fixture
def full() -> Iterator[Server]:
    """Yields a member that has just rejected a write because of its quota. /big fills most of
    it."""
    with start_server("vard", ["--quota-backend-bytes=100000"]) as server:
        write(server, "big", "v" * 90_000)
        write(server, "leader", "me", ttl=100)
        with server.connect() as connection:
            rejected = put(connection, "more", "v" * 10_000)
        assert rejected.status == 500
        assert rejected.body == NO_SPACE
        assert rejected.head.get("X-Etcd-Index") == "0"
        yield server


def request(server: Server, method: str, target: str) -> Response:
    with server.connect() as connection:
        return connection.request(method, target)


def test_reads_deletes_and_refreshes_work_when_the_quota_is_exceeded(full: Server) -> None:
    assert value_of(full, "big", quorum=True) == "v" * 90_000
    assert request(full, "PUT", "/v2/keys/leader?prevExist=true&refresh=true&ttl=50").status == 200
    assert request(full, "DELETE", "/v2/keys/leader").status == 200


def test_health_shows_the_alarm_unless_it_is_excluded(full: Server) -> None:
    unhealthy = get(full, "/health")
    assert (unhealthy.status, unhealthy.body) == (503, b'{"health":"false"}\n')
    assert get(full, "/health?exclude=CORRUPT").status == 503
    assert get(full, "/health?exclude=CORRUPT&exclude=NOSPACE").status == 200


@pytest.mark.smoke
def test_deleting_keys_clears_nospace(full: Server) -> None:
    assert request(full, "DELETE", "/v2/keys/big").status == 200
    assert get(full, "/health").status == 200
    write(full, "more", "v" * 10_000)


def test_a_rejected_write_changes_nothing_even_after_a_restart(full: Server) -> None:
    before = get(full, "/v2/keys/?recursive=true&sorted=true").body
    full.restart()
    after = get(full, "/v2/keys/?recursive=true&sorted=true").body
    assert re.sub(rb'"ttl":\d+', b"", after) == re.sub(rb'"ttl":\d+', b"", before)


def test_the_metrics_report_the_size_the_quota_and_the_alarm(full: Server) -> None:
    text = get(full, "/metrics").body.decode()
    assert "\netcd_server_quota_backend_bytes 100000\n" in text
    size = re.search(r"^vard_store_size_bytes (\d+)", text, re.MULTILINE)
    assert size is not None
    assert 90_000 < int(size[1]) < 100_000
    assert "\nvard_nospace_alarm 1\n" in text


def test_connections_beyond_the_limit_are_closed_until_others_end() -> None:
    with start_server("vard", ["--max-connections=5"]) as server, ExitStack() as stack:
        held = [stack.enter_context(connect_with_retry(server)) for _ in range(5)]
        with pytest.raises(CONNECTION_ERRORS):
            get(server, "/v2/keys")
        assert held[0].request("GET", "/version").status == 200
        with pytest.raises(CONNECTION_ERRORS):
            get(server, "/v2/keys")
        held[0].close()
        wait_until(lambda: responds(server), "a connection is accepted")
        assert server.log().count("too many client connections") <= 3


def connect_with_retry(server: Server) -> Connection:
    """Returns an accepted connection, retrying until earlier connections have been closed."""
    while True:
        connection = Connection(server.port)
        try:
            connection.request("GET", "/v2/keys")
        except CONNECTION_ERRORS:
            connection.close()
        else:
            return connection


def responds(server: Server) -> bool:
    try:
        return get(server, "/v2/keys").status == 200
    except CONNECTION_ERRORS:
        return False


def test_the_limit_of_open_files_leaves_some_for_the_member_itself() -> None:
    with Server("vard") as server, ExitStack() as stack:
        server.limits = {resource.RLIMIT_NOFILE: (100, 170)}
        server.start()
        assert json.loads(get(server, "/debug/vars").body)["file_descriptor_limit"] == 170
        for _ in range(300):
            stack.enter_context(Connection(server.port))
        wait_until(lambda: not responds(server), "the limit is reached")
        cpu_before = cpu_seconds(server)
        stack.close()
        wait_until(lambda: responds(server), "the connections are closed")
        assert cpu_seconds(server) - cpu_before < 2
        write(server, "k", "v")


def test_a_flood_on_the_peer_port_does_not_lock_out_clients() -> None:
    with Server("vard") as server, ExitStack() as stack:
        server.limits = {resource.RLIMIT_NOFILE: (170, 170)}
        server.start()
        for _ in range(300):
            stack.enter_context(Connection(peer_port(server)))
        write(server, "k", "v")
        assert value_of(server, "k") == "v"


def test_a_member_does_not_start_with_too_low_a_file_limit() -> None:
    with Server("vard") as server:
        server.limits = {resource.RLIMIT_NOFILE: (150, 150)}
        with pytest.raises(StartFailed, match=r"file descriptor limit\[150\]"):
            server.start()


def test_watches_beyond_the_limit_are_rejected() -> None:
    with start_server("vard", ["--max-watchers=2"]) as server:
        watches = [open_watch(server.port, "/v2/keys/k?wait=true&stream=true") for _ in range(2)]
        for watch in watches:
            watch.wait_head()
        rejected = get(server, "/v2/keys/k?wait=true")
        assert rejected.status == 500
        assert json.loads(rejected.body)["cause"] == "etcdserver: too many watchers"
        write(server, "k", "v")
        assert [len(read_events(watch, 1)) for watch in watches] == [1, 1]


def test_a_watch_with_16_mib_unread_ends_without_a_gap() -> None:
    value = "v" * (2 << 20)
    sent = 0
    with start_server("vard") as server:
        watch = open_watch(server.port, "/v2/keys/d?wait=true&stream=true&recursive=true")
        watch.wait_head()
        while watcher_count(server) and sent < 100:
            write(server, f"d/{sent}", value)
            sent += 1
        assert 8 < sent < 20
        read_events(watch, 8)
        while watch.pump(0.5):
            pass
        keys = [event["node"]["key"] for event in read_events(watch, event_count(watch))]
        assert keys == [f"/d/{number}" for number in range(len(keys))]
        assert 8 <= len(keys) < sent
        assert watch.finished


def test_max_request_bytes_can_raise_the_v3_limit_to_10_mib() -> None:
    with start_server("vard", [f"--max-request-bytes={10 << 20}"]) as server:
        v3.put(server, "k", "v" * (3 << 20))
        rejected = v3.post_v3(server, "kv/put", key="aw==", value=v3.to_base64("v" * (10 << 20)))
        assert rejected["error"] == "etcdserver: request is too large"


def test_forms_beyond_max_request_bytes_are_rejected() -> None:
    with (
        start_server("vard", ["--max-request-bytes=1000"]) as server,
        server.connect() as connection,
    ):
        assert put(connection, "k", "v" * (1000 - len("value="))).status == 201
        rejected = put(connection, "k", "v" * (1001 - len("value=")))
        assert rejected.status == 400
        assert json.loads(rejected.body)["cause"] == "http: POST too large"
        assert connection.request("GET", "/v2/keys/k").status == 200
