"""Tests members that reach each other through HTTP proxies, or at URLs with an IPv6 zone."""

import contextlib
import socket

import pytest

from tests.harness.clients.v3 import get, post_v3, put
from tests.harness.proxy import Proxy
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.secure import Authority
from tests.harness.waiting import wait_until
from vard_http._peer import handshake
from vard_http._server.member import MAX_AUXILIARY_CONNECTIONS

pytestmark = pytest.mark.ci

VERSION = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"
UPGRADE = f"GET {handshake.PATH} ".encode()


class ReusingProxy(Proxy):
    """Like Caddy, forwards each request on a connection that has already served another."""

    def __init__(self, target_port, port):
        self._held = {}
        """Has what the client has sent, for the connections whose first response is pending."""
        super().__init__(target_port, port)

    def on_connect(self, connection):
        self._held[connection] = b""
        connection.server.write(VERSION)

    async def forward(self, connection, writer, data):
        if connection not in self._held:
            await super().forward(connection, writer, data)
        elif writer is connection.server:
            self._held[connection] += data
        elif data.endswith((b"}", b"\n")):  # This ends /version, or the error of a starting member.
            connection.server.write(self._held.pop(connection))


class Sidecar(Proxy):
    """Like Envoy, refuses an upgrade unless it is told that the port is plain TCP."""

    is_tcp = False

    async def forward(self, connection, writer, data):
        if data.startswith(UPGRADE) and not self.is_tcp:
            head = "HTTP/1.1 403 Forbidden\r\nserver: envoy\r\nconnection: close\r\n"
            connection.client.write(f"{head}content-length: 0\r\n\r\n".encode())
        else:
            await super().forward(connection, writer, data)


@contextlib.contextmanager
def members_behind(make_proxy):
    """Starts two members whose peer URLs are those of proxies, and yields both lists."""
    with contextlib.ExitStack() as stack:
        servers = stack.enter_context(contextlib.closing(Cluster("vard", 2))).servers
        proxies = []
        for server in servers:
            private = lease_port()
            stack.callback(private.release)
            server.extra_flags = (f"--listen-peer-urls=http://127.0.0.1:{private.port}",)
            proxies.append(stack.enter_context(make_proxy(private.port, peer_port(server))))
            server.spawn()
        yield servers, proxies


def peer_port(server):
    return int(server.endpoint.peer_url.rpartition(":")[2])


def assert_replicates(servers):
    for server in servers:
        server.wait_ready(fresh=True)
    put(servers[0], "k", "v" * 1_000_000)
    assert get(servers[1], "k") == "v" * 1_000_000


def test_the_upgrade_works_after_another_request_and_is_not_evicted_by_later_ones():
    with members_behind(ReusingProxy) as (servers, proxies), contextlib.ExitStack() as stack:
        assert_replicates(servers)
        disconnects = servers[0].log().count("peer disconnected")
        for _ in range(MAX_AUXILIARY_CONNECTIONS + 1):
            client = stack.enter_context(socket.create_connection(("127.0.0.1", proxies[0].port)))
            client.sendall(VERSION)
            assert client.recv(1024).startswith(b"HTTP/1.1 200 ")
        put(servers[1], "k", "later")
        assert servers[0].log().count("peer disconnected") == disconnects


def test_a_sidecar_that_refuses_the_upgrade_is_named_and_the_remedy_works():
    with members_behind(Sidecar) as (servers, proxies):
        for server in servers:
            wait_until(lambda log=server.log: "a proxy between" in log(), "the cause is logged")
            assert "appProtocol: tcp" in server.log()
        for proxy in proxies:
            proxy.is_tcp = True
        assert_replicates(servers)


def has_ipv6_loopback():
    with contextlib.suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6):
        return True
    return False


@pytest.mark.skipif(not has_ipv6_loopback(), reason="there is no IPv6")
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_peer_url_may_have_an_ipv6_zone(scheme, tmp_path):
    authority = Authority(tmp_path)
    tls = authority.peer_flags(authority.issue("member", "::1")) if scheme == "https" else []
    with contextlib.closing(Cluster("vard", 2)) as cluster:
        servers = cluster.servers
        urls = {each.endpoint.name: f"{scheme}://[::1%25lo]:{peer_port(each)}" for each in servers}
        for server in servers:
            server.extra_flags = (
                f"--listen-peer-urls={scheme}://[::1]:{peer_port(server)}",
                f"--initial-advertise-peer-urls={urls[server.endpoint.name]}",
                f"--initial-cluster={','.join(map('='.join, urls.items()))}",
                *tls,
            )
            server.spawn()
        assert_replicates(servers)
        members = post_v3(servers[0], "cluster/member/list")["members"]
        assert {member["name"]: member["peerURLs"][0] for member in members} == urls
        lease = post_v3(servers[0], "lease/grant", TTL=600)["ID"]
        for server in servers:  # The follower asks the leader over HTTP.
            assert post_v3(server, "lease/timetolive", ID=lease)["grantedTTL"] == "600"
