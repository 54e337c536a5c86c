"""Tests that bootstrap clusters through a v3 discovery service, an etcd or a vard_http."""

import asyncio
import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import uuid4

import pytest

from tests.harness.clients import v3
from tests.harness.servers.membership import members
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Server, start_server
from tests.harness.servers.secure import Authority
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._config import load
from vard_http._server.discovery import discover_cluster, discover_peer_urls
from vard_http._server.discovery.common import DiscoveryError, Members
from vard_http._server.discovery.registry import Registry

KINDS = ("vard", pytest.param("etcd", marks=pytest.mark.etcd))


class Joiner(Server):
    """A Joiner is started with the flags of v3 discovery instead of --initial-cluster."""

    def command(self) -> list[str]:
        command = super().command()
        at = command.index("--initial-cluster")
        return command[:at] + command[at + 2 :]


@pytest.fixture(scope="module", params=KINDS)
def service(request: pytest.FixtureRequest) -> Iterator[Server]:
    with start_server(request.param) as server:
        yield server


def new_token(service: Server, size: object) -> str:
    token = uuid4().hex
    v3.put(service, f"/_etcd/registry/{token}/_config/size", str(size))
    return token


def flags_for(token: str, *endpoints: str) -> list[str]:
    return [f"--discovery-token={token}", f"--discovery-endpoints={','.join(endpoints)}"]


async def join(number: int, *flags: str, name: str = "") -> Members:
    """Runs the discovery of one member in this process."""
    own = [f"--name={name or f'n{number}'}", f"--initial-advertise-peer-urls=http://peer:{number}"]
    async with asyncio.timeout(TIMEOUT_SECONDS):
        return (await discover_cluster(load([*own, *flags], {}))).initial_cluster


class Retried(Exception):
    """Discovery has failed at all endpoints, and would try again."""


async def attempt_once(*flags: str) -> Members:
    async def give_up(_: float) -> None:
        raise Retried

    return await Registry(load(flags, {}), 1, give_up).members()


@pytest.mark.ci
def test_three_members_form_a_cluster_and_a_fourth_exits(service: Server) -> None:
    token = new_token(service, 3)
    flags = [*flags_for(token, f"127.0.0.1:{service.port}"), STABLE_LEADER]
    with ExitStack() as stack:
        *servers, late = (
            stack.enter_context(Joiner("vard", Endpoint(f"n{n}"), members=3, extra_flags=flags))
            for n in range(4)
        )
        servers[0].spawn()
        wait_until(lambda: "waiting for 2 more" in servers[0].log(), "it has registered")
        assert servers[0].terminate() == -signal.SIGTERM
        for server in servers:
            server.spawn()
        for server in servers:
            server.wait_ready(fresh=True)
        for member in members(servers[0]):
            registered = v3.get(service, f"/_etcd/registry/{token}/members/{member['id']}")
            assert registered == f"{member['name']}={member['peerURLs'][0]}"
        assert "established TCP streaming connection with remote peer" in servers[0].log()
        late.spawn()
        assert late.wait_end() == 1
        assert "discovery: cluster is full" in late.log().splitlines()[-1]
        assert not (late.directory / "data").exists()


async def test_only_the_first_to_register_are_admitted(service: Server) -> None:
    flags = flags_for(new_token(service, 5), service.endpoint.client_url)
    results = await asyncio.gather(*(join(n, *flags) for n in range(8)), return_exceptions=True)
    admitted = {f"n{n}": one for n, one in enumerate(results) if not isinstance(one, Exception)}
    assert len(admitted) == 5
    assert all(cluster.keys() == admitted.keys() for cluster in admitted.values())
    assert sum("discovery: cluster is full" in str(one) for one in results) == 3
    assert len(await discover_peer_urls(load(flags, {}))) == 5


@pytest.mark.parametrize("size", [None, "three", 0, -1])
async def test_a_missing_or_bad_size_ends_the_start(service: Server, size: object) -> None:
    token = "unknown" if size is None else new_token(service, size)
    reason = "not found" if size is None else "is bad"
    with pytest.raises(DiscoveryError, match=f"discovery: size key {reason}"):
        await join(1, *flags_for(token, service.endpoint.client_url))


async def test_two_members_cannot_have_one_name(service: Server) -> None:
    flags = flags_for(new_token(service, 2), service.endpoint.client_url)
    joins = (join(n, *flags, name="same") for n in (1, 2))
    for error in await asyncio.gather(*joins, return_exceptions=True):
        assert "discovery: found duplicate name" in str(error)


async def test_a_dead_endpoint_is_skipped_and_retried_with_backoff(service: Server) -> None:
    delays = []

    async def sleep(seconds: float) -> None:
        delays.append(seconds)
        if len(delays) == 9:
            raise Retried

    lease = lease_port()
    dead = f"127.0.0.1:{lease.port}"
    try:
        with pytest.raises(Retried):
            await Registry(load(flags_for("t", dead), {}), 1, sleep).members()
        flags = flags_for(new_token(service, 1), dead, service.endpoint.client_url)
        # A service without authentication accepts a client that has a user.
        assert list(await attempt_once(*flags, "--discovery-user=u:u")) == ["default"]
    finally:
        lease.release()
    assert delays == [2, 4, 8, 16, 32, 64, 128, 256, 256]


async def test_a_service_that_hangs_is_given_up(
    service: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("vard_http._server.discovery.registry._MIN_KEEPALIVE_SECONDS", 0)
    token = new_token(service, 2)
    flags = flags_for(token, service.endpoint.client_url)
    keepalive = ["--discovery-keepalive-time=100ms", "--discovery-keepalive-timeout=100ms"]
    wait_for_change = Registry._wait_for_change

    async def pause_and_wait(*arguments):
        service.pause()
        await wait_for_change(*arguments)

    monkeypatch.setattr(Registry, "_wait_for_change", pause_and_wait)
    try:
        for timeouts in (keepalive, ["--discovery-request-timeout=100ms"]):
            with pytest.raises(Retried):
                await asyncio.wait_for(attempt_once(*flags, *timeouts), TIMEOUT_SECONDS)
    finally:
        service.resume()


@pytest.mark.parametrize("kind", KINDS)
async def test_a_service_may_require_tls_and_a_user(kind, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    endpoint, tls_port = Endpoint(), lease_port()
    address = f"127.0.0.1:{tls_port.port}"
    service_flags = [
        f"--listen-client-urls={endpoint.client_url},https://{address}",
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
        "--bcrypt-cost=4",
    ]

    def identity(name: str) -> list[str]:
        pair = authority.issue(name)
        return [f"--discovery-cert={pair.cert_file}", f"--discovery-key={pair.key_file}"]

    with ExitStack() as stack:
        stack.callback(tls_port.release)
        service = stack.enter_context(Server(kind, endpoint, extra_flags=service_flags))
        service.start()
        flags = flags_for(new_token(service, 1), address)
        v3.enable_auth(service)
        trust = f"--discovery-cacert={authority.ca_file}"
        root, nobody = identity("root"), identity("nobody")
        for working in (
            [trust, *root],
            ["--discovery-insecure-skip-tls-verify", *root],
            [trust, *nobody, "--discovery-user=root:root"],
            [trust, *nobody, "--discovery-user=root", "--discovery-password=root"],
        ):
            assert list(await attempt_once(*flags, *working)) == ["default"]
        for failing in ([], root, [trust], [trust, *nobody]):
            with pytest.raises(Retried):
                await attempt_once(*flags, *failing)
        with pytest.raises(DiscoveryError, match="authentication failed"):
            await attempt_once(*flags, trust, *root, "--discovery-user=root:wrong")
        with pytest.raises(DiscoveryError, match=r"--discovery-cacert: .*/nowhere"):
            await attempt_once(*flags, "--discovery-cacert=/nowhere")
