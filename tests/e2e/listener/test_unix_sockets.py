"""Tests of client URLs such as unix://name:1, which name a socket in the working
directory.
"""

import json
import signal
import socket
import ssl
from collections.abc import Sequence
from pathlib import Path
from typing import Self

import pytest

from tests.harness.clients.v2 import value_of
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.servers.processes import Kind, Server
from tests.harness.servers.secure import Authority
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

SOCKET_NAME = "localhost:1"


class UnixSocketServer(Server):
    """A UnixSocketServer also listens on a Unix socket in its own directory."""

    def __init__(self, kind: Kind, *flags: str, scheme: str = "unix") -> None:
        super().__init__(kind)
        urls = f"{self.endpoint.client_url},{scheme}://{SOCKET_NAME}"
        self.extra_flags = (f"--listen-client-urls={urls}", *flags)

    def __enter__(self) -> Self:
        return self

    @property
    def path(self) -> Path:
        return self.directory / SOCKET_NAME

    def command(self) -> list[str]:
        return ["env", "-C", str(self.directory), *super().command()]


def exchange(path: Path, requests: Sequence[bytes], secure: ssl.SSLContext | None = None) -> bytes:
    """Sends the requests and returns all responses. The last request must close the connection."""
    with socket.socket(socket.AF_UNIX) as plain:
        plain.settimeout(TIMEOUT_SECONDS)
        plain.connect(str(path))
        stream = secure.wrap_socket(plain, server_hostname="127.0.0.1") if secure else plain
        for request in requests:
            stream.sendall(request)
        received = b""
        while data := stream.recv(1 << 16):
            received += data
        return received


PUT = request_bytes("PUT", "/v2/keys/a", {"Content-Type": FORM}, b"value=1")
CLOSING_GET = request_bytes("GET", "/v2/machines", {"Connection": "close"})


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])
def test_clients_are_served_and_the_socket_is_removed_at_shutdown(kind: Kind) -> None:
    with UnixSocketServer(kind) as server:
        server.start()
        wait_until(server.path.is_socket, "it listens")
        received = exchange(server.path, [PUT, CLOSING_GET])
        assert received.startswith(b"HTTP/1.1 201 Created\r\n")
        assert received.endswith(server.endpoint.client_url.encode())
        assert value_of(server, "a") == "1"
        watched = exchange(server.path, [b"GET /v2/keys/a?wait=true&waitIndex=4 HTTP/1.0\r\n\r\n"])
        assert json.loads(watched.splitlines()[-1])["node"]["modifiedIndex"] == 4
        warning = (
            f"serving insecure client requests on {SOCKET_NAME}, this is strongly discouraged!"
        )
        assert warning in server.log()
        assert server.terminate() == -signal.SIGTERM
        assert not server.path.exists()


def test_a_unixs_socket_uses_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    flags = authority.client_flags(authority.issue("server"))
    with UnixSocketServer("vard", *flags, scheme="unixs") as server:
        server.start()
        received = exchange(server.path, [PUT, CLOSING_GET], authority.client())
        assert received.startswith(b"HTTP/1.1 201 Created\r\n")
        assert exchange(server.path, [CLOSING_GET]) == b""
        assert f"serving client requests on {SOCKET_NAME}" in server.log()
        assert 'rejected connection from "unix' in server.log()


def test_a_stale_socket_is_replaced_and_one_in_use_is_not() -> None:
    with UnixSocketServer("vard") as server:
        server.start()
        server.kill()
        assert server.path.is_socket()
        server.start()
        assert exchange(server.path, [CLOSING_GET])
        with UnixSocketServer("vard") as other:
            own_directory = other.directory
            other.directory = server.directory
            other.extra_flags += (f"--data-dir={own_directory}/data",)
            other.spawn()
            assert other.wait_end() == 1
            assert f"listen unix {SOCKET_NAME}: bind: address already in use" in other.log()
            other.directory = own_directory
        assert exchange(server.path, [CLOSING_GET])


@pytest.mark.parametrize("address", ["localhost:2", "{}/peer.sock"])
@pytest.mark.parametrize("scheme", ["unix", "unixs"])
def test_a_single_member_may_have_a_unix_peer_url(scheme, address, tmp_path_factory):
    url = f"{scheme}://{address.format(tmp_path_factory.mktemp('peer'))}"
    flags = [f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}"]
    flags += ["--peer-auto-tls"] if url.startswith("unixs") else []
    with UnixSocketServer("vard", *flags, f"--initial-cluster=default={url}") as server:
        server.start()
        exchange(server.path, [PUT, CLOSING_GET])
        server.restart()
        assert value_of(server, "a") == "1"
        assert "Traceback" not in server.log()
