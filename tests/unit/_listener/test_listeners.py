"""Tests which sockets are bound for a list of URLs."""

import contextlib
import socket
from collections.abc import Iterator

import pytest

from tests.harness.servers.ports import lease_port
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._listener.addresses import ip_and_port
from vard_http._listener.listeners import BoundSocket, bind, bound_urls


def has_ipv6_loopback() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


needs_ipv6 = pytest.mark.skipif(not has_ipv6_loopback(), reason="this machine has no IPv6")


def test_an_unresolvable_address_is_named_in_the_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    with pytest.raises(OSError, match=r"^listen tcp localhost:2379: Name or service not known$"):
        bind(["http://localhost:2379"])


@contextlib.contextmanager
def bound(*urls: str, reuse_port: bool = False) -> Iterator[list[BoundSocket]]:
    listening = bind(urls, reuse_port=reuse_port)
    try:
        yield listening
    finally:
        for each in listening:
            each.socket.close()


def port_of(listening: list[BoundSocket]) -> int:
    (port,) = {each.socket.getsockname()[1] for each in listening}
    return port


@needs_ipv6
@pytest.mark.parametrize("wildcard", ["0.0.0.0", "[::]"])
@pytest.mark.parametrize("client", ["127.0.0.1", "::1"])
def test_a_wildcard_accepts_both_ip_versions(wildcard: str, client: str) -> None:
    with (
        bound(f"http://{wildcard}:0") as listening,
        socket.create_connection((client, port_of(listening))),
    ):
        listening[0].socket.settimeout(TIMEOUT_SECONDS)
        accepted, address = listening[0].socket.accept()
        accepted.close()
    assert ip_and_port(address)[0] == client


@needs_ipv6
@pytest.mark.parametrize(
    "hosts", [("0.0.0.0", "[::]"), ("0.0.0.0", "[::1]"), ("127.0.0.1", "[::]")]
)
def test_each_ip_version_may_have_its_own_url_on_one_port(hosts: tuple[str, str]) -> None:
    lease = lease_port()
    with bound(*(f"http://{host}:{lease.port}" for host in hosts)) as listening:
        assert [each.socket.family for each in listening] == [socket.AF_INET, socket.AF_INET6]
    lease.release()


def test_port_0_is_replaced_by_the_port_that_was_taken() -> None:
    with bound("http://localhost:0") as listening:
        assert port_of(listening) > 0
        assert bound_urls(listening) == [f"http://localhost:{port_of(listening)}"]


def test_localhost_works_if_its_ipv6_address_does_not_exist(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    addresses = [(socket.AF_INET6, ("::2", 0, 0, 0)), (socket.AF_INET, ("127.0.0.1", 0))]
    resolved = [(family, socket.SOCK_STREAM, 0, "", address) for family, address in addresses]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: resolved)
    with bound("http://localhost:0") as listening:
        assert [each.socket.family for each in listening] == [socket.AF_INET]


def test_a_port_can_be_shared_only_with_reuse_port() -> None:
    with bound("http://127.0.0.1:0", reuse_port=True) as first:
        (url,) = bound_urls(first)
        with bound(url, reuse_port=True) as second:
            assert port_of(second) == port_of(first)
        with pytest.raises(OSError, match=r"^listen tcp .*: bind: address already in use$"):
            bind([url])
