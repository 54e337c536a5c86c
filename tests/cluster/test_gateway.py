"""`vard-http gateway`: v2 clients on the keys of an etcd that serves only the v3 API."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import etcd
import pytest

from tests.cluster.client import events, get, value_of, wait_until, write
from tests.cluster.secure import Authority
from tests.compat.https import https_server
from tests.harness import v3
from tests.harness.gateway import PREFIX, Gateway, running_gateways
from tests.harness.processes import Server
from tests.harness.wire import open_watch

BEHIND = [pytest.param("etcd", marks=pytest.mark.etcd), "vard"]


@pytest.fixture(scope="module", params=BEHIND)
def gateways(request: pytest.FixtureRequest) -> Iterator[tuple[Server, list[Gateway]]]:
    with running_gateways(request.param, 2) as running:
        yield running


def test_both_apis_have_the_same_keys(gateways: tuple[Server, list[Gateway]]) -> None:
    behind, (one, other) = gateways
    written = write(one, "app/config", "v2")
    assert v3.get(behind, f"{PREFIX}/app/config") == "v2"
    since = f"waitIndex={written + 1}"
    watch = open_watch(other.port, f"/v2/keys/app?wait=true&recursive=true&{since}")
    watch.wait_head()
    v3.put(behind, f"{PREFIX}/app/config", "v3")
    (event,) = events(watch, 1)
    assert (event["action"], event["node"]["value"]) == ("set", "v3")
    assert value_of(one, "app/config", quorum=True) == "v3"


def test_no_update_is_lost_between_gateways(gateways: tuple[Server, list[Gateway]]) -> None:
    _, both = gateways
    start = write(both[0], "count", "0")
    assert value_of(both[1], "count", quorum=True) == "0"
    clients = [etcd.Client(host="127.0.0.1", port=gateway.port) for gateway in both * 2]

    def add(client: etcd.Client) -> int:
        done = 0
        for _ in range(25):
            found = client.read("/count")
            found.value = str(int(found.value) + 1)
            try:
                client.update(found)
            except etcd.EtcdCompareFailed:
                continue
            done += 1
        return done

    with ThreadPoolExecutor(len(clients)) as pool:
        done = sum(pool.map(add, clients))
    assert value_of(both[1], "count", quorum=True) == str(done)
    since, seen = start + 1, []
    for _ in range(done):
        event = json.loads(get(both[1], f"/v2/keys/count?wait=true&waitIndex={since}").body)
        since = event["node"]["modifiedIndex"] + 1
        seen.append(int(event["node"]["value"]))
    assert seen == list(range(1, done + 1))


def test_keys_in_order_have_rising_names(gateways: tuple[Server, list[Gateway]]) -> None:
    _, both = gateways
    clients = [etcd.Client(host="127.0.0.1", port=gateway.port) for gateway in both]
    names: list[str] = []

    def append(client: etcd.Client) -> None:
        for _ in range(15):
            before = max(names, default="")
            names.append(client.write("/queue", "x", append=True).key)
            assert names[-1] > before

    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(append, clients))
    assert len(set(names)) == len(names) == 30


def test_a_new_gateway_goes_on_where_another_was(gateways: tuple[Server, list[Gateway]]) -> None:
    behind, (one, _) = gateways
    index = write(one, "kept", "1")
    write(one, "kept", "2")
    with Gateway([behind.endpoint.client_url]) as fresh:
        fresh.start()
        event = json.loads(get(fresh, f"/v2/keys/kept?wait=true&waitIndex={index + 1}").body)
        assert event["node"]["value"] == "2"


def test_a_gateway_outlives_the_server_behind(gateways: tuple[Server, list[Gateway]]) -> None:
    behind, (one, other) = gateways
    write(one, "before", "1")
    watch = open_watch(other.port, "/v2/keys/after?wait=true")
    watch.wait_head()
    behind.restart()
    assert value_of(other, "before") == "1"
    wait_until(
        lambda: get(one, "/v2/keys/before?quorum=true").status == 200, "reading through a gateway"
    )
    write(one, "after", "1")
    assert events(watch, 1)[0]["node"]["value"] == "1"


@pytest.mark.etcd
def test_a_gateway_shows_its_certificate_to_the_etcd_behind(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    pair = authority.issue("gateway")
    flags = [f"--peer-trusted-ca-file={authority.ca_file}"]
    flags += [f"--peer-cert-file={pair.cert_file}", f"--peer-key-file={pair.key_file}"]
    with https_server("etcd", authority) as behind, Gateway([behind.https_url], flags) as gateway:
        gateway.start()
        write(gateway, "a", "1")
        assert v3.get(behind, f"{PREFIX}/a") == "1"
