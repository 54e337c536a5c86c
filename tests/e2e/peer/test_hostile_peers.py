"""Checks that invalid connections to the peer port are rejected, logged and harmless."""

import json
import socket
from collections.abc import Iterator

import pytest

from tests.harness.clients.v2 import peer_port, value_of, write
from tests.harness.clients.wire import Connection, request_bytes
from tests.harness.servers.processes import TOKEN, Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._config import identity, load
from vard_http._storage import Identity, open_storage

TLS_HELLO = bytes.fromhex("16030100c8010000c40303") + bytes(range(193))
"""The start of a TLS ClientHello record."""


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as server:
        yield server


@pytest.fixture(autouse=True)
def check_member_is_unharmed(server: Server) -> Iterator[None]:
    """Checks after each test that the member still serves clients."""
    yield
    write(server, "still", "here")
    assert value_of(server, "still") == "here"
    assert "Traceback" not in server.log()


def cluster_id(server: Server) -> str:
    with Connection(peer_port(server)) as connection:
        return connection.request("GET", "/members").head.get("X-Etcd-Cluster-Id") or ""


def handshake(cluster: str, target: str, source: str = "abc") -> bytes:
    """Returns the HTTP upgrade request with which a peer opens a Raft connection."""
    headers = {
        "Connection": "Upgrade",
        "Upgrade": "vard-raft/1",
        "X-Etcd-Cluster-Id": cluster,
        "X-Raft-To": target,
        "X-Server-From": source,
        "X-Vard-History": "{}",
    }
    return request_bytes("GET", "/vard/raft", headers)


def warning_count(server: Server) -> int:
    """Returns the number of log lines at warning level or above."""
    # The level is the letter after the date and the time.
    return sum(line[27:28] in ("W", "E", "C") for line in server.log().splitlines())


def send_to_peer_port(server: Server, data: bytes) -> bytes:
    """Sends bytes to the peer port, and returns all that arrives before the member closes it."""
    with Connection(peer_port(server)) as connection:
        connection.send(data)
        return connection.read_to_end()


@pytest.mark.ci
def test_the_peer_port_serves_members_and_version(server: Server) -> None:
    with Connection(peer_port(server)) as connection:
        members = json.loads(connection.request("GET", "/members").body)
        version = json.loads(connection.request("GET", "/version").body)
    assert [member["clientURLs"] for member in members] == [[server.endpoint.client_url]]
    assert version == {"etcdserver": "3.4.23", "etcdcluster": "3.4.0"}


@pytest.mark.ci
@pytest.mark.parametrize(
    ("first", "reason"),
    [
        (b"\x00\xff\xfe\x00garbage", "not HTTP"),
        (TLS_HELLO, "not HTTP"),
        (b"GET /vard/raft HTTP/1.1\r\n\r\n", "vard-raft/1 only"),
        (b"GET /vard/raft HTTP/1.1\r\n" + b"a: b\r\n" * 5000, "too long"),
        (handshake("zz", "1"), "names no cluster or server"),
        (handshake("-1", "1"), "names no cluster or server"),
        (handshake("1" * 17, "1"), "names no cluster or server"),
    ],
    ids=["garbage", "tls", "no upgrade", "endless", "not hex", "negative", "too large"],
)
def test_an_invalid_handshake_is_rejected_and_logged_once(
    server: Server, first: bytes, reason: str
) -> None:
    for _ in range(4):
        send_to_peer_port(server, first)
    assert server.log().count(reason) == 1


@pytest.mark.ci
@pytest.mark.parametrize("frames", [b"\0\0\0\x05hello", b"\xff" * 4, b"\0" * 100], ids=repr)
def test_garbage_after_a_handshake_ends_the_connection(server: Server, frames: bytes) -> None:
    """The frames have an undecodable payload, the largest possible length, and a length of zero."""
    before = warning_count(server)
    accepted = handshake(cluster_id(server), server.endpoint.member_id)
    response = send_to_peer_port(server, accepted + frames)
    assert response.startswith(b"HTTP/1.1 101 ")
    assert response.endswith(b"\r\n\r\n")
    assert warning_count(server) == before + 1


def test_an_incomplete_handshake_times_out(server: Server) -> None:
    whole = handshake(cluster_id(server), server.endpoint.member_id)
    with Connection(peer_port(server)) as silent, Connection(peer_port(server)) as half:
        half.send(whole[:50])
        for connection in (silent, half):
            response = connection.read_to_end()
            assert response.startswith(b"HTTP/1.1 400 ")
            assert response.endswith(b"no handshake within 5 seconds\n")


def test_a_disconnect_during_the_handshake_logs_no_warning(server: Server) -> None:
    whole = handshake(cluster_id(server), server.endpoint.member_id)
    for end in (0, 10, len(whole), len(whole)):
        before = server.log().count(" W | ")
        with Connection(peer_port(server)) as connection:
            connection.send(whole[:end])
            connection.half_close()
        assert server.log().count(" W | ") == before


@pytest.mark.parametrize(
    ("cluster", "target", "reason"),
    [("1", None, "cluster ID mismatch"), (None, "1", "ignored streaming request; ID mismatch")],
    ids=["another cluster", "another member"],
)
def test_a_wrong_cluster_or_member_id_gets_412_and_is_logged_once(
    server: Server, cluster: str | None, target: str | None, reason: str
) -> None:
    wanted = handshake(cluster or cluster_id(server), target or server.endpoint.member_id)
    for _ in range(3):
        response = send_to_peer_port(server, wanted)
        assert response.startswith(b"HTTP/1.1 412 Precondition Failed\r\n")
        assert reason.encode() in response
    assert server.log().count(reason) == 1


def test_a_rejected_member_logs_the_reason_once_and_retries(server: Server) -> None:
    rejection = send_to_peer_port(server, handshake("1", "1"))
    with socket.create_server(("127.0.0.1", 0)) as listener, Server("vard") as caller:
        listener.settimeout(TIMEOUT_SECONDS)
        add_absent_peer(caller, listener.getsockname()[1])
        caller.spawn()
        rejections = 0
        while rejections < 4:
            with listener.accept()[0] as connection:
                # A new member first requests the member list, which may go without a response.
                if connection.recv(8192).startswith(b"GET /vard/raft HTTP/1.1\r\n"):
                    connection.sendall(rejection)
                    rejections += 1
        assert caller.log().count("412 Precondition Failed") == 1
        assert caller.log().count("cluster ID mismatch") == 1


def add_absent_peer(server: Server, port: int) -> None:
    """Configures the server as one of two members, the other of which has this peer port."""
    own = f"{server.endpoint.name}={server.endpoint.peer_url}"
    server.extra_flags = (f"--initial-cluster={own},other=http://127.0.0.1:{port}",)
    # A first start would wait for that peer, but one that was interrupted is continued.
    config = load(server.extra_flags, {})
    ids = {name: identity.member_id(urls, TOKEN) for name, urls in config.initial_cluster.items()}
    name = server.endpoint.name
    founder = Identity(identity.cluster_id(ids.values()), ids[name], name)
    open_storage(server.directory / "data", founder).close()


def test_a_member_without_a_quorum_at_startup_serves_peers_but_not_clients() -> None:
    with socket.socket() as unused, Server("vard") as alone:
        unused.bind(("127.0.0.1", 0))
        add_absent_peer(alone, unused.getsockname()[1])
        alone.spawn()
        wait_until(lambda: is_listening(peer_port(alone)), "the peer port is open")
        wait_until(lambda: is_listening(alone.port), "the client port is open")
        with alone.connect() as client, Connection(peer_port(alone)) as peer:
            client.send(request_bytes("GET", "/v2/keys"))
            version = json.loads(peer.request("GET", "/version").body)
            assert version["etcdcluster"] == "not_decided"
            assert client.receive(0.2) is None


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
