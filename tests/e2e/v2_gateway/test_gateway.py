"""`vard-http gateway`, which serves the v2 API on top of a v3-only server."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import etcd
import pytest

from tests.e2e.compat.https import https_server
from tests.harness.clients import v3
from tests.harness.clients.v2 import get, read_events, value_of, write
from tests.harness.clients.wire import open_watch
from tests.harness.servers.gateway import PREFIX, Gateway, running_gateways
from tests.harness.servers.processes import Server
from tests.harness.servers.secure import Authority
from tests.harness.waiting import wait_until
from vard_http.client import Client
from vard_http.client import v3 as v3_client
from vard_http.client.v3.leases import leases

UPSTREAMS = [pytest.param("etcd", marks=pytest.mark.etcd), "vard"]


@pytest.fixture(scope="module", params=UPSTREAMS)
def gateways(request: pytest.FixtureRequest) -> Iterator[tuple[Server, list[Gateway]]]:
    with running_gateways(request.param, 2) as running:
        yield running


@pytest.mark.smoke
def test_both_apis_have_the_same_keys(gateways: tuple[Server, list[Gateway]]) -> None:
    upstream, (first, second) = gateways
    written = write(first, "app/config", "v2")
    assert v3.get(upstream, f"{PREFIX}/app/config") == "v2"
    since = f"waitIndex={written + 1}"
    watch = open_watch(second.port, f"/v2/keys/app?wait=true&recursive=true&{since}")
    watch.wait_head()
    v3.put(upstream, f"{PREFIX}/app/config", "v3")
    (event,) = read_events(watch, 1)
    assert (event["action"], event["node"]["value"]) == ("set", "v3")
    assert value_of(first, "app/config", quorum=True) == "v3"


@pytest.mark.ci
def test_a_watcher_learns_of_all_changes_of_one_v3_request(
    gateways: tuple[Server, list[Gateway]],
) -> None:
    upstream, (first, _) = gateways
    for name in ("a1", "a2", "b"):
        written = write(first, f"several/{name}", "")
    path = f"/v2/keys/several?wait=true&recursive=true&waitIndex={written + 1}"
    watch = open_watch(first.port, path)
    watch.wait_head()
    with v3_client.Client(upstream.endpoint.client_url) as client:
        client.delete(f"{PREFIX}/several/a", prefix=True)
    assert not watch.wait_end().body
    assert json.loads(get(first, path).body)["errorCode"] == 401
    with (
        Client(first.endpoint.client_url) as v2,
        v2.watch("/several", recursive=True, after_index=written) as changes,
    ):
        assert [node.key for node in next(changes).node.nodes] == ["/several/b"]
        write(first, "several/c", "")
        assert next(changes).node.key == "/several/c"


def test_no_update_is_lost_between_gateways(gateways: tuple[Server, list[Gateway]]) -> None:
    _, both = gateways
    start = write(both[0], "count", "0")
    assert value_of(both[1], "count", quorum=True) == "0"
    clients = [etcd.Client(host="127.0.0.1", port=gateway.port) for gateway in both * 2]

    def increment(client: etcd.Client) -> int:
        done = 0
        for _ in range(25):
            node = client.read("/count")
            node.value = str(int(node.value) + 1)
            try:
                client.update(node)
            except etcd.EtcdCompareFailed:
                continue
            done += 1
        return done

    with ThreadPoolExecutor(len(clients)) as pool:
        done = sum(pool.map(increment, clients))
    assert value_of(both[1], "count", quorum=True) == str(done)
    since = start + 1
    seen = []
    for _ in range(done):
        event = json.loads(get(both[1], f"/v2/keys/count?wait=true&waitIndex={since}").body)
        since = event["node"]["modifiedIndex"] + 1
        seen.append(int(event["node"]["value"]))
    assert seen == list(range(1, done + 1))


def test_in_order_keys_have_increasing_names(gateways: tuple[Server, list[Gateway]]) -> None:
    _, both = gateways
    clients = [etcd.Client(host="127.0.0.1", port=gateway.port) for gateway in both]
    names: list[str] = []

    def append(client: etcd.Client) -> None:
        for _ in range(15):
            before = max(names, default="")
            name = client.write("/queue", "x", append=True).key
            assert name > before
            names.append(name)

    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(append, clients))
    assert len(set(names)) == len(names) == 30


def test_replaced_leases_are_revoked_unless_a_v3_client_uses_them(
    gateways: tuple[Server, list[Gateway]],
) -> None:
    upstream, both = gateways
    with v3_client.Client(upstream.endpoint.client_url) as client:

        def lease_of(key: str) -> int:
            return client.get(f"{PREFIX}/{key}").lease

        foreign = client.grant(600)
        client.put(f"{PREFIX}/ttl/foreign", "", lease=foreign)
        write(both[0], "ttl/shared", "", ttl=600)
        shared = lease_of("ttl/shared")
        client.put("attached", "", lease=shared)
        write(both[0], "ttl/deleted", "", ttl=600)
        with Client(both[0].endpoint.client_url) as v2:
            v2.delete("/ttl", recursive=True)
        for number in range(10):
            write(both[number % 2], "refreshed", "", ttl=600)
        needed = {foreign, shared, lease_of("refreshed")}
        wait_until(lambda: set(client.call(leases())) == needed, "the other leases are revoked")
        assert client.get("attached") is not None


def test_a_new_gateway_serves_events_from_before_its_start(
    gateways: tuple[Server, list[Gateway]],
) -> None:
    upstream, (first, _) = gateways
    index = write(first, "kept", "1")
    write(first, "kept", "2")
    with Gateway([f"127.0.0.1:{upstream.port}"]) as fresh:
        fresh.start()
        event = json.loads(get(fresh, f"/v2/keys/kept?wait=true&waitIndex={index + 1}").body)
        assert event["node"]["value"] == "2"


def test_a_gateway_survives_a_restart_of_its_upstream(
    gateways: tuple[Server, list[Gateway]],
) -> None:
    upstream, (first, second) = gateways
    write(first, "before", "1")
    assert value_of(second, "before", quorum=True) == "1"
    watch = open_watch(second.port, "/v2/keys/after?wait=true")
    watch.wait_head()
    upstream.restart()
    assert value_of(second, "before") == "1"
    wait_until(
        lambda: get(first, "/v2/keys/before?quorum=true").status == 200, "reading through a gateway"
    )
    write(first, "after", "1")
    assert read_events(watch, 1)[0]["node"]["value"] == "1"


@pytest.mark.etcd
def test_a_gateway_presents_its_client_certificate_upstream(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("gateway")
    flags = [f"--peer-trusted-ca-file={authority.ca_file}"]
    flags += [f"--peer-cert-file={pair.cert_file}", f"--peer-key-file={pair.key_file}"]
    with (
        https_server("etcd", authority) as upstream,
        Gateway([upstream.https_url.removeprefix("https://")], flags) as gateway,
    ):
        gateway.start()
        write(gateway, "a", "1")
        assert v3.get(upstream, f"{PREFIX}/a") == "1"
