"""Tests that run real members with --http-server=aiohttp."""

from __future__ import annotations

import re
import socket
import ssl
from pathlib import Path

import grpc
import pytest

from tests.cluster.secure import Authority, https_status, secure_server
from tests.harness.cluster import running_cluster
from tests.harness.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.v3 import put
from tests.harness.wire import FORM, open_watch
from tests.unit.net.tls.support import revoke, serials
from vard_http.pb.messages import KeyValue, RangeRequest, RangeResponse
from vard_http.pb.protobuf import decode, encode

pytestmark = pytest.mark.smoke

AIOHTTP = "--http-server=aiohttp"


def grpc_address(server: Server, scheme: str = "http") -> str:
    return re.findall(rf"serving gRPC requests on {scheme}://([\d.:]+)", server.log())[-1]


def read_by_grpc(channel: grpc.Channel, key: bytes) -> list[bytes]:
    call = channel.unary_unary("/etcdserverpb.KV/Range")
    response = decode(RangeResponse, call(encode(RangeRequest(key=key)), timeout=TIMEOUT_SECONDS))
    return [decode(KeyValue, kv).value for kv in response.kvs]


def test_a_cluster_serves_http_and_grpc_and_stops_with_an_open_watch() -> None:
    with running_cluster("vard", 3, [AIOHTTP]) as cluster:
        leader = cluster.leader()
        first, second = cluster.followers()
        watch = open_watch(second.port, "/v2/keys/k?wait=true")
        with first.connect() as connection:
            created = connection.request("PUT", "/v2/keys/k", {"Content-Type": FORM}, b"value=1")
        assert "aiohttp" in created.head.get("Server")
        assert b'"value":"1"' in watch.wait_end().body

        put(first, "k", "2")
        with grpc.insecure_channel(grpc_address(second)) as channel:
            assert read_by_grpc(channel, b"k") == [b"2"]

        pending = open_watch(leader.port, "/v2/keys/k?wait=true")
        leader.terminate()
        assert "Traceback" not in leader.log()
        assert cluster.leader() is not leader
        for incoming in (watch, pending):
            incoming.connection.close()


def test_tls_checks_certificates_and_identifies_their_users(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    root, other, revoked = (authority.issue(name, "ok.test") for name in ("root", "bob", "gone"))
    revoke(tmp_path / "crl", serials(revoked)[0])
    with secure_server(
        AIOHTTP,
        *authority.client_flags(authority.issue("server", "127.0.0.1")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
        "--client-cert-allowed-hostname=ok.test",
        f"--client-crl-file={tmp_path / 'crl'}",
    ) as server:
        port = server.tls_port
        for pair in (None, revoked, authority.issue("eve", "eve.test")):
            with pytest.raises((ssl.SSLError, ConnectionError)):
                https_status(port, authority.client(pair), "GET", "/version")

        with server.connect() as connection:
            user = b'{"user":"root","password":"secret"}'
            assert connection.request("PUT", "/v2/auth/users/root", None, user).status == 201
            assert connection.request("PUT", "/v2/auth/enable").status == 200
        assert https_status(port, authority.client(root), "GET", "/v2/auth/users") == 200
        assert https_status(port, authority.client(other), "GET", "/v2/auth/users") == 401

        context = authority.client(root)
        context.set_alpn_protocols(["h2", "http/1.1"])
        plain = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as secure:
            assert secure.selected_alpn_protocol() == "http/1.1"

        files = (authority.ca_file, root.key_file, root.cert_file)
        credentials = grpc.ssl_channel_credentials(*(Path(name).read_bytes() for name in files))
        with grpc.secure_channel(grpc_address(server, "https"), credentials) as channel:
            assert read_by_grpc(channel, b"none") == []
