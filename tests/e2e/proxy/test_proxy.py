"""Tests of the v2 proxy mode, and compare its responses with those of etcd's proxy."""

import json
import re
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from tests.harness.clients.curl import curl, needs_curl
from tests.harness.clients.v2 import get, value_of, wait_converged, watcher_count, write
from tests.harness.clients.wire import FORM, Connection, Incoming, request_bytes
from tests.harness.servers.discovery import new_discovery_url, spawn_discovering
from tests.harness.servers.processes import Kind, Server, StartFailed, start_server
from tests.harness.servers.stable_clusters import stable_cluster
from tests.harness.servers.v2_proxy import (
    ENDPOINT_FAILED,
    NO_ENDPOINTS,
    NO_REFRESH,
    PROXY_CONFIG_PATH,
    Proxy,
)
from tests.harness.waiting import wait_until

FAST_REFRESH = "--proxy-refresh-interval=100"


@contextmanager
def running_proxy(kind: Kind, member: Server, *flags: str) -> Iterator[Proxy]:
    with Proxy(kind, [member.endpoint.peer_url], *flags) as proxy:
        proxy.serve()
        yield proxy


@pytest.fixture(scope="module")
def member() -> Iterator[Server]:
    with start_server("vard", ["--cors=*"]) as server:  # etcd's proxy passes `Origin` on.
        yield server


@pytest.fixture(scope="module")
def forwarding(member: Server) -> Iterator[Proxy]:
    with running_proxy("vard", member, "--proxy=on") as proxy:
        yield proxy


@pytest.fixture(scope="module")
def readonly(member: Server) -> Iterator[Proxy]:
    with running_proxy("vard", member, "--proxy=readonly") as proxy:
        yield proxy


VALUE = b"value=" + b"x" * 3000
HEADERS = {"Content-Type": FORM}
RawRequest = tuple[str, str, dict[str, str], bytes | None]
REQUESTS: tuple[RawRequest, ...] = (
    ("GET", "/v2/keys/a", {}, None),
    ("HEAD", "/v2/keys/a", {}, None),
    ("GET", "/v2/keys/a", {"Connection": "close"}, None),
    ("GET", "/v2/keys/a", {"Origin": "http://x"}, None),
    ("GET", "/v2/keys/a%2fb", {}, None),
    ("GET", "/v2/keys/none", {}, None),
    ("DELETE", "/v2/keys/none", {}, None),
    ("PUT", "/v2/keys/none?prevExist=true", HEADERS, VALUE),
    ("PUT", "/v2/keys/none?prevExist=true", {}, None),
    ("GET", "/v2/keys/long", {}, None),
    ("HEAD", "/v2/keys/long", {}, None),
    ("GET", "/v2/keys/a?wait=true&waitIndex=1", {}, None),
    ("GET", "/v2/keys/half?wait=true&waitIndex=1", {}, None),
    ("GET", "/v2/keys/long?wait=true&waitIndex=1", {}, None),
    ("OPTIONS", "/v2/keys/a", {}, None),
    ("GET", "/v2/members", {}, None),
    ("GET", "/v2/machines", {}, None),
    ("POST", "/v2/members", {"Content-Type": "application/json"}, b"{}"),
    ("GET", "/version", {}, None),
    ("GET", "/health", {}, None),
    ("GET", "/nosuch", {}, None),
    ("GET", "//v2/keys", {}, None),
    ("POST", "/v2/../v2/keys", {}, None),
    ("GET", "/v2/keys/a", {"Expect": "much"}, None),
    ("GET", PROXY_CONFIG_PATH, {}, None),
    ("HEAD", PROXY_CONFIG_PATH, {}, None),
    ("POST", PROXY_CONFIG_PATH, {}, None),
    ("GET", f"{PROXY_CONFIG_PATH}/", {}, None),
)


def exchange(server: Server, request: RawRequest) -> tuple[object, ...]:
    """Returns the parts of a response that must match etcd's: all but the date and chunk sizes."""
    with Connection(server.port) as connection:
        response = connection.request(*request)
    fields = [(name, "now" if name == "Date" else value) for name, value in response.head.headers]
    return response.head.status, response.head.reason, fields, response.framing, response.body


@pytest.mark.etcd
@pytest.mark.parametrize("mode", ["on", "readonly"])
def test_responses_match_those_of_etcds_proxy(mode: str, member: Server) -> None:
    write(member, "a", "1")
    write(member, "half", "y" * 440)
    write(member, "long", "z" * 3000)
    with (
        running_proxy("etcd", member, f"--proxy={mode}") as theirs,
        running_proxy("vard", member, f"--proxy={mode}", "--cors=*") as ours,
    ):
        for request in REQUESTS:
            assert exchange(ours, request) == exchange(theirs, request), request


@pytest.mark.smoke
def test_writes_and_reads_go_to_the_member(member: Server, forwarding: Proxy) -> None:
    write(forwarding, "through", "the proxy")
    assert value_of(member, "through") == "the proxy"
    assert value_of(forwarding, "through") == "the proxy"


def test_a_long_body_goes_through(member: Server, forwarding: Proxy) -> None:
    value = "v" * 500_000
    write(forwarding, "big", value)
    assert value_of(member, "big") == value
    assert value_of(forwarding, "big") == value


def test_a_watch_sends_nothing_before_its_event(member: Server, forwarding: Proxy) -> None:
    with forwarding.connect() as connection:
        index = write(member, "watched", "0")
        target = f"/v2/keys/watched?wait=true&waitIndex={index + 1}"
        connection.send(request_bytes("GET", target))
        watch = Incoming(connection, "GET")
        wait_until(lambda: watcher_count(member) == 1, "the member has the watch")
        assert connection.receive(0.05) is None
        write(member, "watched", "1")
        response = watch.wait_end()
    assert response.head.get("Content-Length") == str(len(response.body))
    assert json.loads(response.body)["node"]["value"] == "1"


def test_a_readonly_proxy_rejects_every_method_but_get(member: Server, readonly: Proxy) -> None:
    write(member, "a", "1")
    assert value_of(readonly, "a") == "1"
    for method in ("PUT", "POST", "DELETE", "HEAD", "OPTIONS"):
        with readonly.connect() as connection:
            response = connection.request(method, "/v2/keys/a")
        assert (response.status, response.body) == (501, b"")
    assert value_of(member, "a") == "1"


def test_a_proxy_serves_its_own_metrics(forwarding: Proxy) -> None:
    value_of(forwarding, "a")
    text = get(forwarding, "/metrics").body.decode()
    assert re.search(r'^etcd_proxy_requests_total{method="GET"} [1-9]', text, re.MULTILINE)
    assert re.search(r'^etcd_proxy_handling_duration_seconds_count{method="GET"} ', text, re.M)
    assert "etcd_server_has_leader" not in text


def test_the_peer_urls_are_saved(member: Server, forwarding: Proxy) -> None:
    path = forwarding.directory / "data" / "proxy" / "cluster"
    assert json.loads(path.read_bytes()) == {"PeerURLs": [member.endpoint.peer_url]}


def test_saved_peer_urls_enable_proxy_mode_and_override_the_flags(member: Server) -> None:
    with Proxy("vard", ["http://127.0.0.1:1"]) as proxy:
        directory = proxy.directory / "data" / "proxy"
        directory.mkdir(parents=True)
        saved = json.dumps({"PeerURLs": [member.endpoint.peer_url]})
        (directory / "cluster").write_text(saved)
        proxy.serve()
        write(proxy, "kept", "1")
        assert value_of(member, "kept") == "1"
        assert proxy.terminate() == -signal.SIGTERM


@pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def test_without_members_a_proxy_responds_502_and_then_503(kind: Kind) -> None:
    flags = ("--proxy=on", "--proxy-failure-wait=3600000", NO_REFRESH)
    with start_server("vard") as server, running_proxy(kind, server, *flags) as proxy:
        server.kill()
        first = get(proxy, "/v2/keys/a")
        second = get(proxy, "/v2/keys/a")
        assert (first.status, first.body) == (502, ENDPOINT_FAILED)
        assert (second.status, second.body) == (503, NO_ENDPOINTS)
        assert first.head.get("Content-Type") == "application/json"
        assert json.loads(get(proxy, PROXY_CONFIG_PATH).body) == {"endpoints": []}


def test_members_that_come_back_are_found_again() -> None:
    with (
        start_server("vard") as server,
        running_proxy("vard", server, "--proxy=on", FAST_REFRESH) as proxy,
    ):
        server.kill()
        wait_until(lambda: get(proxy, "/v2/keys/a").status == 503, "the proxy has no endpoint")
        server.start()
        wait_until(lambda: get(proxy, "/v2/keys").status == 200, "it has found the member again")


def test_a_member_that_discovers_a_full_cluster_becomes_its_proxy(member: Server) -> None:
    url = new_discovery_url(member, 1)
    with ExitStack() as stack:
        (first,) = spawn_discovering(stack, "vard", url, 1, ["first"])
        first.wait_ready(fresh=True)
        (late,) = spawn_discovering(stack, "vard", url, 1, ["late"])
        wait_until(lambda: "endpoints found" in late.log(), "it has become a proxy")
        write(late, "a", "b")
        assert value_of(first, "a") == "b"
        late.kill()
        late.spawn()
        wait_until(lambda: late.log().count("endpoints found") == 2, "it is a proxy again")
        assert value_of(late, "a") == "b"


def test_requests_go_to_another_member_when_one_fails() -> None:
    with stable_cluster() as cluster, ExitStack() as stack:
        write(cluster.servers[0], "a", "1")
        wait_converged(cluster.servers)
        peer_urls = [server.endpoint.peer_url for server in cluster.servers]
        proxies = [stack.enter_context(Proxy("vard", peer_urls, "--proxy=on")) for _ in range(4)]
        for proxy in proxies:
            proxy.serve(endpoints=3)
        cluster.followers()[0].kill()
        for proxy in proxies:
            assert [value_of(proxy, "a") for _ in range(3)] == ["1"] * 3
            assert len(json.loads(get(proxy, PROXY_CONFIG_PATH).body)["endpoints"]) in (2, 3)


@needs_curl
def test_the_proxy_serves_http_2(forwarding: Proxy) -> None:
    request = "--http2-prior-knowledge", f"{forwarding.endpoint.client_url}/v2/keys/http2"
    assert curl(*request)[:2] == ("2", 404)
    assert curl(*request, "-XPUT", "-dvalue=1")[:2] == ("2", 201)
    assert json.loads(curl(*request)[2])["node"]["value"] == "1"


def test_a_member_does_not_start_as_a_readonly_proxy() -> None:
    with start_server("vard") as server:
        server.terminate()
        server.extra_flags += ("--proxy=readonly",)
        with pytest.raises(StartFailed, match="--proxy would have no effect"):
            server.start()
