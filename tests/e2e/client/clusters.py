"""Runs three members of either server for the client's tests, also with TLS and auth."""

import contextlib
import itertools
import threading

import pytest

from tests.e2e.client.clients import open_client, open_v3_client
from tests.harness.proxy import Proxy
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.ports import lease_port
from tests.harness.servers.secure import Authority
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Tls, v3
from vard_http.client.v3 import accounts

PASSWORD = "secret"

KINDS = (
    pytest.param(("vard", False), id="vard", marks=pytest.mark.ci),
    pytest.param(("vard", True), id="vard with TLS and auth"),
    pytest.param(("etcd", False), id="etcd", marks=pytest.mark.etcd),
    pytest.param(("etcd", True), id="etcd with TLS and auth", marks=pytest.mark.etcd),
)


class ClientCluster:
    """Opens clients of a cluster, and knows the port at which they reach each member."""

    def __init__(self, cluster, ports, scheme, options):
        self.cluster = cluster
        self._ports = ports
        self._scheme = scheme
        self._options = {"timeout": TIMEOUT_SECONDS, **options}

    def port(self, server):
        return self._ports[server]

    def url(self, port):
        return f"{self._scheme}://127.0.0.1:{port}"

    def follower_first(self):
        """Returns the members in an order in which the first can fail without an election."""
        return leader_first(self.cluster)[::-1]

    def urls(self, servers):
        return [self.url(self.port(server)) for server in servers]

    def open(self, api, urls=None, kind="blocking", **options):
        """Opens a client with a blocking interface. By default it talks to the leader."""
        opener = open_v3_client if api == 3 else open_client
        return opener(kind, urls or self.urls([self.cluster.leader()]), **self._options | options)

    def open_async(self, api, urls, **options):
        return (v3.AsyncClient if api == 3 else AsyncClient)(urls, **self._options | options)

    def enable_auth(self):
        """The client's certificate has a common name, so its v3 calls then go by gRPC."""
        if "username" not in self._options:
            return
        with self.open(3) as client:
            client.call(accounts.add_user("root", PASSWORD))
            client.call(accounts.add_role("root"))
            client.call(accounts.grant_role("root", "root"))
            client.call(accounts.enable_auth())
        with self.open(2) as client:
            client.add_user("root", PASSWORD)
            client.enable_auth()
            client.revoke_permissions("guest", write=["/*"])


@contextlib.contextmanager
def client_cluster(kind, is_secure, directory):
    """Yields a ClientCluster. The harness itself still reaches each member without TLS."""
    cluster = Cluster(kind, 3, [STABLE_LEADER])
    ports = {server: server.port for server in cluster.servers}
    options = {}
    with contextlib.ExitStack() as stack:
        if is_secure:
            authority = Authority(directory)
            flags = authority.client_flags(authority.issue("member", "127.0.0.1"))
            flags += ["--client-cert-auth", f"--trusted-ca-file={authority.ca_file}"]
            for server in cluster.servers:
                lease = lease_port()
                stack.callback(lease.release)
                ports[server] = lease.port
                urls = f"{server.endpoint.client_url},https://127.0.0.1:{lease.port}"
                server.extra_flags += (f"--listen-client-urls={urls}", *flags)
            pair = authority.issue("root")
            tls = Tls(authority.ca_file, pair.cert_file, pair.key_file)
            options = {"tls": tls, "username": "root", "password": PASSWORD}
        stack.callback(cluster.close)
        cluster.start()
        opened = ClientCluster(cluster, ports, "https" if is_secure else "http", options)
        opened.enable_auth()
        yield opened


@contextlib.contextmanager
def paused(server):
    server.pause()
    try:
        yield
    finally:
        server.resume()


class Balancer(Proxy):
    """Gives each connection to the next of its ports."""

    def __init__(self, ports):
        self.use(ports)
        super().__init__(None)

    def use(self, ports):
        self.has_connected = threading.Event()
        """Is set once a connection has gone to one of these ports."""
        self._turns = itertools.cycle(ports)

    def choose_target(self):
        self.has_connected.set()
        return next(self._turns)
