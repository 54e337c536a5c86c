"""Tests of TLS for clients and between peers (v2 contract 16.4)."""

import json
import os
import resource
import shutil
import ssl
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.clients.v2 import value_of, write, write_with_retry
from tests.harness.clients.wire import Connection, request_bytes
from tests.harness.servers.processes import Server
from tests.harness.servers.secure import (
    Authority,
    SecureServer,
    https_status,
    secure_peers,
    secure_server,
    server_certificate,
)
from tests.harness.servers.stable_clusters import STABLE_LEADER
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._listener.tls.server import REJECTION_LOG_PERIOD_SECONDS


def wait_for_value(servers: Sequence[Server], key: str, value: str) -> None:
    """Waits until the key has this value on every server."""
    for server in servers:
        wait_until(lambda server=server: value_of(server, key) == value, f"{key} is {value}")


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@pytest.fixture
def untrusted(tmp_path: Path) -> Authority:
    return Authority(tmp_path, "untrusted")


@pytest.mark.smoke
def test_the_fast_path_and_the_other_routes_are_served_over_tls(authority: Authority) -> None:
    with secure_server(*authority.client_flags(authority.issue("server"))) as server:
        client = authority.client()
        assert https_status(server.tls_port, client, "PUT", "/v2/keys/a", value="1") == 201
        assert https_status(server.tls_port, client, "GET", "/v2/keys/a?quorum=true") == 200
        assert https_status(server.tls_port, client, "GET", "/v2/members") == 200
        assert value_of(server, "a") == "1"
        assert server.lines_with(f"serving client requests on 127.0.0.1:{server.tls_port}")


def test_a_watch_streams_on_tls(authority: Authority) -> None:
    with secure_server(*authority.client_flags(authority.issue("server"))) as server:
        context = ssl.create_default_context(cafile=authority.ca_file)
        with Connection(server.tls_port) as connection:
            secure = context.wrap_socket(connection._socket, server_hostname="127.0.0.1")
            secure.sendall(request_bytes("GET", "/v2/keys/w?wait=true&stream=true"))
            received = b""
            while b"\r\n\r\n" not in received:
                received += secure.recv(4096)
            for value in ("one", "two"):
                write(server, "w", value)
                while value.encode() not in received:
                    received += secure.recv(4096)
            secure.close()


def test_plain_http_to_a_tls_port_is_closed_without_a_byte(authority: Authority) -> None:
    with secure_server(*authority.client_flags(authority.issue("server"))) as server:
        with Connection(server.tls_port) as connection:
            connection.send(request_bytes("GET", "/version"))
            assert connection.read_to_end() == b""
        assert len(server.lines_with("plain HTTP on a TLS port")) == 1


def test_unfinished_handshakes_do_not_exhaust_file_descriptors(authority: Authority) -> None:
    server = SecureServer(authority.client_flags(authority.issue("server")))
    with server, ExitStack() as stack:
        server.limits = {resource.RLIMIT_NOFILE: (500, 500)}
        server.start()
        for _ in range(600):
            stack.enter_context(Connection(server.tls_port))
        write(server, "k", "v")
        assert (
            https_status(server.tls_port, authority.client(), "GET", "/v2/keys/k?quorum=true")
            == 200
        )
        assert not server.lines_with("Too many open files")


def test_tls_to_a_plain_port_is_closed(authority: Authority) -> None:
    with (
        secure_server(*authority.client_flags(authority.issue("server"))) as server,
        pytest.raises(ssl.SSLError, match="EOF"),
    ):
        https_status(server.port, authority.client(), "GET", "/version")


def test_one_port_may_serve_both(authority: Authority) -> None:
    with secure_server(*authority.client_flags(authority.issue("server"))) as server:
        urls = f"http://127.0.0.1:{server.port},https://127.0.0.1:{server.port}"
        server.extra_flags += (f"--listen-client-urls={urls}",)
        server.restart()
        assert value_of(server, "a") is None
        assert https_status(server.port, authority.client(), "PUT", "/v2/keys/a", value="1") == 201
        assert value_of(server, "a") == "1"


@pytest.mark.ci
def test_client_cert_auth_accepts_trusted_clients_and_alerts_the_others(
    authority: Authority, untrusted: Authority
) -> None:
    flags = [
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
    ]
    with secure_server(*flags) as server:
        alice = authority.client(authority.issue("alice"))
        assert https_status(server.tls_port, alice, "GET", "/v2/keys") == 200
        rejected = {
            "no certificate was presented": (None, "certificate required"),
            "unable to get local issuer certificate": (untrusted.issue("bob"), "unknown ca"),
            "certificate has expired": (
                authority.issue("old", expired=True),
                "certificate expired",
            ),
        }
        for reason, (pair, alert) in rejected.items():
            with pytest.raises(ssl.SSLError, match=alert):
                https_status(server.tls_port, authority.client(pair), "GET", "/v2/keys")
            wait_until(lambda reason=reason: server.lines_with(reason), "the reason is logged")
            assert len(server.lines_with(reason)) == 1
        assert len(server.lines_with("rejected connection")) == 3
        assert not server.lines_with("Traceback")


@pytest.mark.ci
def test_the_common_name_of_a_certificate_is_a_user(authority: Authority) -> None:
    flags = [
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
    ]
    with secure_server(*flags) as server:
        root = authority.client(authority.issue("root"))
        with server.connect() as connection:
            for name in ("root", "alice"):
                body = json.dumps({"user": name, "password": "secret"}).encode()
                connection.request("PUT", f"/v2/auth/users/{name}", body=body)
            assert connection.request("PUT", "/v2/auth/enable").status == 200
        alice = authority.client(authority.issue("alice"))
        unknown = authority.client(authority.issue("unknown"))
        assert https_status(server.tls_port, root, "PUT", "/v2/keys/a", value="1") == 201
        assert https_status(server.tls_port, alice, "GET", "/v2/keys/a") == 401
        assert https_status(server.tls_port, unknown, "GET", "/v2/keys/a") == 200
        assert https_status(server.tls_port, root, "GET", "/v2/auth/users") == 200
        assert https_status(server.tls_port, alice, "GET", "/v2/auth/users") == 401


@pytest.mark.ci
def test_a_renewed_certificate_is_used_without_a_restart(authority: Authority) -> None:
    old = authority.issue("server")
    new = authority.issue("renewed")
    with secure_server(*authority.client_flags(old)) as server:
        assert https_status(server.tls_port, authority.client(), "GET", "/version") == 200
        before = server_certificate(server.tls_port)
        shutil.copy(new.cert_file, old.cert_file)
        assert server_certificate(server.tls_port) == before
        shutil.copy(new.key_file, old.key_file)
        assert server_certificate(server.tls_port) == ssl.PEM_cert_to_DER_cert(
            Path(new.cert_file).read_text()
        )
        assert https_status(server.tls_port, authority.client(), "GET", "/version") == 200
        assert len(server.lines_with("keeping the current certificate")) == 1
        assert len(server.lines_with("certificate renewed")) == 1


@pytest.mark.ci
def test_auto_tls_generates_a_certificate_and_keeps_it() -> None:
    with secure_server("--auto-tls") as server:
        fixtures = server.directory / "data" / "fixtures" / "client"
        client = ssl.create_default_context(cafile=fixtures / "cert.pem")
        assert https_status(server.tls_port, client, "PUT", "/v2/keys/a", value="1") == 201
        assert (fixtures / "key.pem").stat().st_mode & 0o777 == 0o600
        before = server_certificate(server.tls_port)
        server.restart()
        assert server_certificate(server.tls_port) == before


@pytest.mark.parametrize(
    "mode", [pytest.param("peer-client-cert-auth", marks=pytest.mark.smoke), "peer-auto-tls"]
)
def test_three_members_talk_over_tls(mode: str, authority: Authority) -> None:
    flags = [
        [STABLE_LEADER, "--peer-auto-tls"]
        if mode == "peer-auto-tls"
        else [STABLE_LEADER, *authority.peer_flags(authority.issue(f"peer{number}"))]
        for number in (1, 2, 3)
    ]
    with secure_peers(flags) as servers:
        for server in servers:
            server.spawn()
        for server in servers:
            server.wait_ready(fresh=True)
        index = write(servers[0], "a", "1")
        wait_for_value(servers, "a", "1")
        servers[0].terminate()
        servers[0].start()
        assert write(servers[1], "b", "2") > index
        wait_for_value(servers, "b", "2")
        for server in servers:
            # Handshakes may time out while members start, so only certificate errors are ruled out.
            assert "the certificate" not in server.log()
            assert "verify failed" not in server.log()
            assert "Traceback" not in server.log()


def test_a_peer_from_an_untrusted_ca_is_rejected_and_the_others_continue(
    authority: Authority, untrusted: Authority
) -> None:
    flags = [authority.peer_flags(authority.issue(f"peer{number}")) for number in (1, 2, 3)]
    with secure_peers(flags) as servers:
        first, second, third = servers
        started = time.monotonic()
        for server in servers:
            server.spawn()
        for server in servers:
            server.wait_ready()
        third.kill()
        third.extra_flags += tuple(untrusted.peer_flags(untrusted.issue("peer3")))
        third.spawn()
        wait_until(lambda: "rejected connection" in first.log(), "the third peer is rejected")
        verify_failed = "certificate verify failed"
        wait_until(lambda: verify_failed in third.log(), "the third peer rejects the others")
        write_with_retry(first, "a", "1")
        wait_for_value([first, second], "a", "1")
        third.kill()
        periods = 1 + (time.monotonic() - started) // REJECTION_LOG_PERIOD_SECONDS
        text = 'W | tls: rejected connection from "127.0.0.1:'
        for server in (first, second):
            # The third peer aborts the handshake, or its certificate is rejected, or both.
            reasons = [
                line.rpartition("(error ")[2] for line in server.log().splitlines() if text in line
            ]
            assert reasons
            assert len(reasons) <= periods * len(set(reasons))
        assert "Traceback" not in first.log() + second.log() + third.log()


@pytest.mark.etcd
@pytest.mark.skipif(shutil.which("etcdctl") is None, reason="etcdctl is not installed")
def test_etcdctl_works_over_tls(authority: Authority) -> None:
    alice = authority.issue("alice")
    flags = [
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
    ]
    with secure_server(*flags) as server:
        url = f"https://127.0.0.1:{server.tls_port}"
        command = ["etcdctl", "--no-sync", f"--endpoints={url}", f"--ca-file={authority.ca_file}"]
        command += [f"--timeout={TIMEOUT_SECONDS}s", f"--total-timeout={TIMEOUT_SECONDS}s"]
        command += [f"--cert-file={alice.cert_file}", f"--key-file={alice.key_file}"]
        for arguments in (["set", "/a", "hello"], ["get", "/a"]):
            result = subprocess.run(
                [*command, *arguments],
                env={"ETCDCTL_API": "2", "PATH": os.environ["PATH"]},
                capture_output=True,
                text=True,
                timeout=TIMEOUT_SECONDS,
                check=False,
            )
            assert (result.returncode, result.stdout.strip()) == (0, "hello"), result.stderr
