"""Tests of discovery by DNS SRV records against a name server on loopback."""

import asyncio
import socket
from collections.abc import AsyncIterator
from typing import cast
from unittest.mock import AsyncMock

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.resolver
import dns.rrset
import pytest

from vard_http._config import Config
from vard_http._server.discovery.common import DiscoveryError
from vard_http._server.discovery.srv import members_in_dns, resolve_address

PLAIN = "_etcd-server._tcp.example.com."
SECURE = "_etcd-server-ssl._tcp.example.com."

SERVER_FAILURE = ["SERVFAIL"]


class NameServer(asyncio.DatagramProtocol):
    """Responds with the SRV records that it has, and with NXDOMAIN for other names."""

    def __init__(self, records: dict[str, list[str]]) -> None:
        self._records = records

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, data: bytes, address: tuple[str | int, int]) -> None:
        query = dns.message.from_wire(data)
        response = dns.message.make_response(query)
        response.flags |= dns.flags.RA
        name = str(query.question[0].name)
        if self._records.get(name) is SERVER_FAILURE:
            response.set_rcode(dns.rcode.SERVFAIL)
        elif records := self._records.get(name):
            response.answer.append(dns.rrset.from_text_list(name, 60, "IN", "SRV", records))
        else:
            response.set_rcode(dns.rcode.NXDOMAIN)
        self._transport.sendto(response.to_wire(), address)


@pytest.fixture
def records() -> dict[str, list[str]]:
    return {}


@pytest.fixture(autouse=True)
async def resolver(
    records: dict[str, list[str]], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[dns.resolver.Resolver]:
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_datagram_endpoint(
        lambda: NameServer(records), local_addr=("127.0.0.1", 0)
    )
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers = ["127.0.0.1"]
    resolver.port = transport.get_extra_info("sockname")[1]
    monkeypatch.setattr("dns.resolver.default_resolver", resolver)
    monkeypatch.setattr("vard_http._server.discovery.srv.resolve_address", resolve)
    yield resolver
    transport.close()


async def resolve(address: str) -> str:
    """Resolves the hosts a, b and c of example.com, and fails for all others."""
    host, _, port = address.partition(":")
    numbers = {"a.example.com": 1, "b.example.com": 2, "c.example.com": 3}
    if host not in numbers:
        raise OSError("no such host")
    return f"10.0.0.{numbers[host]}:{port}"


async def members(
    suffix: str = "", own: str = "http://b.example.com:2380"
) -> dict[str, tuple[str, ...]]:
    config = Config(
        name="me",
        discovery_srv="example.com",
        discovery_srv_name=suffix,
        initial_advertise_peer_urls=(own,),
    )
    return dict(await members_in_dns(config))


async def test_the_local_member_keeps_its_name_and_others_are_numbered_by_priority(
    records: dict[str, list[str]],
) -> None:
    records[PLAIN] = [f"{9 - n} 0 2380 {host}.example.com." for n, host in enumerate("cba")]
    assert await members() == {
        "0": ("http://a.example.com:2380",),
        "me": ("http://b.example.com:2380",),
        "1": ("http://c.example.com:2380",),
    }


async def test_secure_and_plain_services_are_combined(records: dict[str, list[str]]) -> None:
    records[SECURE] = ["0 0 2380 a.example.com."]
    records[PLAIN] = ["0 0 2380 b.example.com."]
    assert await members() == {
        "0": ("https://a.example.com:2380",),
        "me": ("http://b.example.com:2380",),
    }


async def test_a_service_name_is_a_suffix(records: dict[str, list[str]]) -> None:
    records["_etcd-server-blue._tcp.example.com."] = ["0 0 2380 b.example.com."]
    assert await members("blue") == {"me": ("http://b.example.com:2380",)}


async def test_a_target_without_an_address_is_still_a_founder(
    records: dict[str, list[str]],
) -> None:
    records[PLAIN] = ["0 0 2380 gone.example.com.", "1 0 2380 b.example.com."]
    assert await members() == {
        "0": ("http://gone.example.com:2380",),
        "me": ("http://b.example.com:2380",),
    }


async def test_the_search_domains_of_the_resolver_apply(
    records: dict[str, list[str]], resolver: dns.resolver.Resolver
) -> None:
    resolver.search = [dns.name.from_text("cluster.local")]
    records[f"{PLAIN}cluster.local."] = ["0 0 2380 b.example.com."]
    assert await members() == {"me": ("http://b.example.com:2380",)}


async def test_a_host_with_both_kinds_of_address_is_known_by_its_ipv4_address(monkeypatch) -> None:
    results = [
        (socket.AF_INET6, socket.SOCK_STREAM, 0, "", ("fd00::2", 2380, 0, 0)),
        (socket.AF_INET, socket.SOCK_STREAM, 0, "", ("10.0.0.2", 2380)),
    ]
    lookup = AsyncMock(return_value=results)
    monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", lookup)
    assert await resolve_address("b.example.com:2380") == "10.0.0.2:2380"


async def test_a_service_whose_lookup_fails_is_not_left_out(records: dict[str, list[str]]) -> None:
    records[PLAIN] = ["0 0 2380 b.example.com."]
    records[SECURE] = SERVER_FAILURE
    with pytest.raises(DiscoveryError, match="_etcd-server-ssl"):
        await members()


async def test_a_scheme_other_than_the_advertised_one_is_rejected(
    records: dict[str, list[str]],
) -> None:
    records[PLAIN] = ["0 0 2380 b.example.com."]
    with pytest.raises(DiscoveryError, match="scheme mismatch"):
        await members(own="https://b.example.com:2380")


async def test_a_domain_without_records_reports_both_lookups() -> None:
    with pytest.raises(DiscoveryError) as caught:
        await members()
    for service in ("_etcd-server-ssl", "_etcd-server"):
        assert f"error querying DNS SRV records for {service} lookup" in str(caught.value)


async def test_an_unresponsive_name_server_fails_the_lookup(
    resolver: dns.resolver.Resolver,
) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        resolver.port = silent.getsockname()[1]
        resolver.lifetime = 0.05
        with pytest.raises(DiscoveryError, match="error querying DNS SRV records"):
            await members()
