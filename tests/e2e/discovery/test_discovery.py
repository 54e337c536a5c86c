"""Tests that bootstrap clusters through a discovery service, which is an etcd or a vard_http."""

import json
import signal
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.harness.clients.v2 import value_of, wait_converged, write
from tests.harness.servers.discovery import new_discovery_url, spawn_discovering
from tests.harness.servers.membership import members
from tests.harness.servers.processes import Kind, Server, start_server
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.waiting import wait_until


@pytest.fixture(scope="module")
def vard_service() -> Iterator[Server]:
    with start_server("vard", ["--host-whitelist=discovery.invalid"]) as server:
        yield server


@pytest.fixture(scope="module")
def etcd_service() -> Iterator[Server]:
    with start_server("etcd") as server:
        yield server


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.mark.parametrize(
    ("service", "kind", "size"),
    [
        ("vard", "vard", 1),
        pytest.param("vard", "vard", 3, marks=pytest.mark.smoke),
        pytest.param("vard", "etcd", 1, marks=pytest.mark.etcd),
        pytest.param("vard", "etcd", 3, marks=pytest.mark.etcd),
        pytest.param("etcd", "vard", 1, marks=pytest.mark.etcd),
        pytest.param("etcd", "vard", 3, marks=pytest.mark.etcd),
    ],
)
def test_members_find_each_other(
    request: pytest.FixtureRequest, stack: ExitStack, service: str, kind: Kind, size: int
) -> None:
    url = new_discovery_url(request.getfixturevalue(f"{service}_service"), size)
    names = [f"n{number}" for number in range(size)]
    servers = spawn_discovering(stack, kind, url, size, names, STABLE_LEADER)
    for server in servers:
        server.wait_ready(fresh=True)
    write(servers[0], "a", "b")
    assert {member["name"] for member in members(servers[-1])} == set(names)
    assert value_of(servers[-1], "a", quorum=True) == "b"
    if kind == "vard":
        wait_converged(servers)


@pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def test_a_discovery_service_may_be_behind_a_proxy(
    vard_service: Server, stack: ExitStack, kind: Kind
) -> None:
    """The host does not resolve. The service acts as the proxy, since it accepts absolute URLs."""
    _, _, path = new_discovery_url(vard_service, 1).partition("/v2")
    url = f"http://discovery.invalid:1/v2{path}"
    proxy = f"--discovery-proxy=127.0.0.1:{vard_service.port}"
    (server,) = spawn_discovering(stack, kind, url, 1, ["n"], proxy)
    server.wait_ready(fresh=True)
    write(server, "a", "b")


@pytest.mark.etcd
def test_a_member_registers_in_the_same_format_as_etcd(
    etcd_service: Server, stack: ExitStack
) -> None:
    """A member registers with the service under the ID that it later uses."""
    url = new_discovery_url(etcd_service, 1)
    (server,) = spawn_discovering(stack, "vard", url, 1, ["n"])
    server.wait_ready(fresh=True)
    with etcd_service.connect() as connection:
        response = connection.request("GET", "/v2" + url.partition("/v2")[2])
    (registered,) = json.loads(response.body)["node"]["nodes"]
    assert registered["key"].rpartition("/")[2] == members(server)[0]["id"]
    assert registered["value"] == f"n={server.endpoint.peer_url}"


def test_a_member_with_data_needs_no_discovery_service(
    vard_service: Server, stack: ExitStack
) -> None:
    (server,) = spawn_discovering(stack, "vard", new_discovery_url(vard_service, 1), 1, ["n"])
    server.wait_ready(fresh=True)
    write(server, "a", "kept")
    vard_service.pause()
    try:
        server.restart()
        assert value_of(server, "a") == "kept"
    finally:
        vard_service.resume()


@pytest.mark.parametrize(
    ("size", "flags", "reason"),
    [
        ("three", (), "discovery: size key is bad"),
        (1, ("--discovery-fallback=exit",), "discovery: cluster is full"),
        (3, ("--initial-cluster-state=existing",), "discovery URL should not be set"),
        (3, ("--discovery-proxy=%zz",), 'invalid proxy address "%zz"'),
    ],
)
def test_a_failed_discovery_exits_with_a_reason_and_creates_no_data(
    vard_service: Server, stack: ExitStack, size: object, flags: tuple[str, ...], reason: str
) -> None:
    url = new_discovery_url(vard_service, size)
    if size == 1:
        spawn_discovering(stack, "vard", url, 1, ["first"])[0].wait_ready(fresh=True)
    (server,) = spawn_discovering(stack, "vard", url, 1, ["n"], *flags)
    assert server.wait_end() == 1
    assert reason in server.log().splitlines()[-1]
    assert not (server.directory / "data").exists()


def test_a_member_that_lost_its_data_is_not_registered_twice(
    vard_service: Server, stack: ExitStack
) -> None:
    (server,) = spawn_discovering(stack, "vard", new_discovery_url(vard_service, 2), 2, ["n"])
    wait_until(lambda: "waiting for 1 more" in server.log(), "it has registered")
    server.kill()
    server.spawn()
    assert server.wait_end() == 1
    assert "discovery: found duplicate id" in server.log().splitlines()[-1]


def test_a_member_that_waits_for_others_can_be_stopped(
    vard_service: Server, stack: ExitStack
) -> None:
    (server,) = spawn_discovering(stack, "vard", new_discovery_url(vard_service, 2), 2, ["n"])
    wait_until(lambda: "waiting for 1 more" in server.log(), "it has registered")
    assert server.terminate() == -signal.SIGTERM
