"""Which certificates etcd and vard_http accept on the client and peer ports."""

import ssl
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from tests.harness.servers.certificates import revoke, serials
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Endpoint, Kind, Server
from tests.harness.servers.secure import Authority, https_status
from tests.harness.timeouts import TIMEOUT_SECONDS

KINDS = ("vard", pytest.param("etcd", marks=pytest.mark.etcd))
SUITE = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


@contextmanager
def tls_client_port(kind: Kind, flags: Sequence[str]) -> Iterator[int]:
    """Runs a member and yields its TLS client port."""
    endpoint = Endpoint()
    port = lease_port()
    urls = f"--listen-client-urls={endpoint.client_url},https://127.0.0.1:{port.port}"
    with Server(kind, endpoint, extra_flags=[urls, *flags]) as server:
        server.start()
        yield port.port
    port.release()


@contextmanager
def tls_peer_port(kind: Kind, flags: Sequence[str]) -> Iterator[int]:
    """Runs a member and yields its TLS peer port."""
    endpoint = Endpoint()
    url = endpoint.peer_url.replace("http:", "https:")
    urls = [f"--{name}={url}" for name in ("listen-peer-urls", "initial-advertise-peer-urls")]
    with Server(
        kind, endpoint, initial_cluster=f"default={url}", extra_flags=[*urls, *flags]
    ) as server:
        server.start()
        yield int(url.rpartition(":")[2])


def is_accepted(port: int, context: ssl.SSLContext, target: str = "/version") -> bool:
    try:
        return https_status(port, context, "GET", target) == 200
    except ssl.SSLError, ConnectionError:
        return False


def with_suite(context: ssl.SSLContext, name: str) -> ssl.SSLContext:
    """Restricts a context to one TLS 1.2 cipher suite."""
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(name)
    return context


@pytest.mark.parametrize("kind", KINDS)
def test_clients_are_checked_by_hostname_revocation_and_cipher_suite(
    kind: Kind, authority: Authority, tmp_path: Path
) -> None:
    alice, revoked = (authority.issue(name, "alice.test") for name in ("alice", "revoked"))
    eve = authority.issue("eve", "eve.test")
    revoke(tmp_path / "crl", serials(revoked)[0])
    flags = [
        *authority.client_flags(authority.issue("server")),
        f"--trusted-ca-file={authority.ca_file}",
        "--client-cert-auth",
        "--client-cert-allowed-hostname=alice.test",
        f"--client-crl-file={tmp_path / 'crl'}",
        f"--cipher-suites={SUITE}",
    ]
    with tls_client_port(kind, flags) as port:
        assert is_accepted(port, authority.client(alice))
        assert not is_accepted(port, authority.client(eve))
        assert not is_accepted(port, authority.client(revoked))
        listed = "ECDHE-ECDSA-AES128-GCM-SHA256"
        other = "ECDHE-ECDSA-AES256-GCM-SHA384"
        assert is_accepted(port, with_suite(authority.client(alice), listed))
        assert not is_accepted(port, with_suite(authority.client(alice), other))


@pytest.mark.parametrize("kind", KINDS)
def test_peers_are_checked_by_common_name_revocation_and_address(
    kind: Kind, authority: Authority, tmp_path: Path
) -> None:
    peer = authority.issue("peer")
    revoked = authority.issue("revoked")
    eve = authority.issue("eve")
    same_ca = Authority(tmp_path, "again")
    same_ca.ca = authority.ca
    revoke(tmp_path / "crl", serials(revoked)[0])
    other_host = same_ca.issue("peer", "other.test")
    flags = [
        *authority.peer_flags(peer),
        "--peer-cert-allowed-cn=peer",
        f"--peer-crl-file={tmp_path / 'crl'}",
    ]
    with tls_peer_port(kind, flags) as port:
        assert is_accepted(port, authority.client(peer))
        assert not is_accepted(port, authority.client(eve))
        assert not is_accepted(port, authority.client(revoked))
        assert not is_accepted(port, authority.client(other_host))


@pytest.mark.ci
@pytest.mark.parametrize("side", ["client", "peer"])
def test_a_revocation_ends_the_connections_of_that_certificate_only(
    side: str, authority: Authority, tmp_path: Path
) -> None:
    own, alice, eve = map(authority.issue, ("server", "alice", "eve"))
    crl = tmp_path / "crl"
    revoke(crl, 1)
    if side == "client":
        flags = [*authority.client_flags(own), f"--trusted-ca-file={authority.ca_file}"]
        member = tls_client_port("vard", [*flags, f"--client-crl-file={crl}"])
    else:
        member = tls_peer_port("vard", [*authority.peer_flags(own), f"--peer-crl-file={crl}"])

    def connect(context: ssl.SSLContext) -> closing[HTTPSConnection]:
        return closing(HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS, context=context))

    def is_served(connection: HTTPSConnection) -> bool:
        connection.request("GET", "/version")
        return b"etcdserver" in connection.getresponse().read()

    with (
        member as port,
        connect(authority.client(alice)) as kept,
        connect(authority.client(eve)) as revoked,
    ):
        assert is_served(kept)
        assert is_served(revoked)
        revoke(crl, serials(eve)[0])
        assert revoked.sock.recv(1) == b""
        assert is_served(kept)


@pytest.mark.parametrize("kind", KINDS)
def test_peers_are_checked_by_hostname_alone_if_san_verification_is_skipped(
    kind: Kind, authority: Authority
) -> None:
    peer = authority.issue("peer", "127.0.0.1", "peer.test")
    other_host = authority.issue("moved", "peer.test")
    eve = authority.issue("eve", "eve.test")
    flags = [
        *authority.peer_flags(peer),
        "--peer-cert-allowed-hostname=peer.test",
        "--experimental-peer-skip-client-san-verification",
    ]
    with tls_peer_port(kind, flags) as port:
        assert is_accepted(port, authority.client(other_host))
        assert not is_accepted(port, authority.client(eve))
