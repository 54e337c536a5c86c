"""Tests that HTTP/1, HTTP/2 and gRPC share the ports of real members."""

import shutil
import socket
import ssl
import tempfile
from pathlib import Path

import grpc
import pytest

from tests.harness.clients.channels import open_channel
from tests.harness.clients.curl import curl, needs_curl
from tests.harness.clients.etcd_tools import etcdctl
from tests.harness.clients.v3 import put
from tests.harness.clients.wire import FORM, open_watch, request_bytes
from tests.harness.servers.certificates import CertificateFiles, revoke, serials
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.secure import Authority, https_status, secure_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf.messages import (
    KeyValue,
    RangeRequest,
    RangeResponse,
    WatchCreateRequest,
    WatchRequest,
)
from vard_http._protobuf.protobuf import decode, encode

pytestmark = pytest.mark.smoke


def secure_channel(port: int, authority: Authority, pair: CertificateFiles | None) -> grpc.Channel:
    files = (authority.ca_file, *((pair.key_file, pair.cert_file) if pair else ()))
    return open_channel(port, tls_files=files)


def http_version(*arguments: str) -> str:
    """Returns the HTTP version of curl's request, which must succeed."""
    version, status, _ = curl(*arguments)
    assert status == 200
    return version


def read_by_grpc(channel: grpc.Channel, key: bytes) -> list[bytes]:
    call = channel.unary_unary("/etcdserverpb.KV/Range")
    response = decode(RangeResponse, call(encode(RangeRequest(key=key)), timeout=TIMEOUT_SECONDS))
    return [decode(KeyValue, kv).value for kv in response.kvs]


def test_a_cluster_serves_http_and_grpc_and_stops_with_open_watches() -> None:
    with running_cluster("vard", 3) as cluster:
        leader = cluster.leader()
        first, second = cluster.followers()
        watch = open_watch(second.port, "/v2/keys/k?wait=true")
        with first.connect() as connection:
            created = connection.request("PUT", "/v2/keys/k", {"Content-Type": FORM}, b"value=1")
        assert created.status == 201
        assert b'"value":"1"' in watch.wait_end().body

        put(first, "k", "2")
        with open_channel(second.port) as channel:
            assert read_by_grpc(channel, b"k") == [b"2"]

        pending = open_watch(leader.port, "/v2/keys/k?wait=true")
        with open_channel(leader.port) as channel:
            request = encode(WatchRequest(create_request=WatchCreateRequest(key=b"k")))
            call = channel.stream_stream("/etcdserverpb.Watch/Watch")
            responses = call(iter([request]), timeout=TIMEOUT_SECONDS)
            next(responses)
            leader.terminate()
            with pytest.raises(grpc.RpcError) as ended:
                next(responses)
            assert ended.value.code() == grpc.StatusCode.UNAVAILABLE
        assert "Traceback" not in leader.log()
        assert cluster.leader() is not leader
        for incoming in (watch, pending):
            incoming.connection.close()


def test_tls_checks_certificates_and_identifies_their_users(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    root, other, revoked = (authority.issue(name, "ok.test") for name in ("root", "bob", "gone"))
    revoke(tmp_path / "crl", serials(revoked)[0])
    with secure_server(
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
            with secure_channel(port, authority, pair) as channel, pytest.raises(grpc.RpcError):
                read_by_grpc(channel, b"none")

        with server.connect() as connection:
            user = b'{"user":"root","password":"secret"}'
            assert connection.request("PUT", "/v2/auth/users/root", None, user).status == 201
            assert connection.request("PUT", "/v2/auth/enable").status == 200
        assert https_status(port, authority.client(root), "GET", "/v2/auth/users") == 200
        assert https_status(port, authority.client(other), "GET", "/v2/auth/users") == 401

        with secure_channel(port, authority, root) as channel:
            assert read_by_grpc(channel, b"none") == []


@needs_curl
@pytest.mark.etcd
def test_etcdctl_and_curl_share_the_advertised_port() -> None:
    with running_cluster("vard", 1) as cluster:
        url = cluster.leader().endpoint.client_url
        assert etcdctl(f"--endpoints={url}", "put", "k", "v") == "OK\n"
        # "aw==" and "dg==" are "k" and "v" in base64.
        assert b'"dg=="' in curl("--data", '{"key": "aw=="}', f"{url}/v3/kv/range")[2]
        assert url in etcdctl(f"--endpoints={url}", "endpoint", "status", "--cluster")
        assert http_version(f"{url}/version") == "1.1"
        assert http_version("--http2-prior-knowledge", f"{url}/version") == "2"


@needs_curl
@pytest.mark.etcd
def test_etcdctl_and_curl_share_a_tls_port_also_after_a_renewal(tmp_path: Path) -> None:
    old, new = Authority(tmp_path, "old"), Authority(tmp_path, "new")
    served, renewed = (authority.issue("server", "127.0.0.1") for authority in (old, new))
    trusted = shutil.copy(old.ca_file, tmp_path / "trusted.pem")
    flags = (*old.client_flags(served), f"--trusted-ca-file={trusted}", "--client-cert-auth")
    with secure_server(*flags) as server:
        url = f"https://127.0.0.1:{server.tls_port}"

        def check_clients_of(authority: Authority) -> None:
            pair = authority.issue("root")
            files = ("--cacert", authority.ca_file, "--cert", pair.cert_file)
            files += ("--key", pair.key_file)
            assert etcdctl(f"--endpoints={url}", *files, "put", "k", "v") == "OK\n"
            assert http_version(*files, "--http1.1", f"{url}/version") == "1.1"
            assert http_version(*files, "--http2", f"{url}/version") == "2"

        check_clients_of(old)
        shutil.copy(renewed.cert_file, served.cert_file)
        shutil.copy(renewed.key_file, served.key_file)
        shutil.copy(new.ca_file, trusted)
        check_clients_of(new)
        assert len(server.lines_with("certificate renewed")) == 1


def test_one_unix_socket_serves_http_and_grpc() -> None:
    # The path of a socket is limited to about 100 bytes, which pytest's directories can exceed.
    with tempfile.TemporaryDirectory() as directory:
        url = f"unix://{directory}/client"
        with start_server("vard") as server:
            put(server, "k", "v")
            server.extra_flags += (f"--listen-client-urls={server.endpoint.client_url},{url}",)
            server.restart()
            assert [each.name for each in Path(directory).iterdir()] == ["client"]
            with open_channel(url) as channel:
                assert read_by_grpc(channel, b"k") == [b"v"]
            with socket.socket(socket.AF_UNIX) as client:
                client.connect(f"{directory}/client")
                client.sendall(request_bytes("GET", "/version"))
                assert b"200 OK" in client.recv(4096)
