"""The client's TLS options against a server that requires client certificates."""

import shutil
import ssl
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.client.clients import ClientKind, open_client
from tests.harness.servers.secure import Authority, SecureServer, secure_server
from vard_http.client import ClusterUnavailable, OutcomeUnknown, Result, Tls

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def secure(authority: Authority) -> Iterator[SecureServer]:
    pair = authority.issue("server", "127.0.0.1")
    trusted = f"--trusted-ca-file={authority.ca_file}"
    flags = [*authority.client_flags(pair), "--client-cert-auth", trusted]
    with secure_server(*flags) as server:
        yield server


def test_requests_and_watches_work_with_mutual_tls(
    authority: Authority, secure: SecureServer, client_kind: ClientKind
) -> None:
    certificate = authority.issue(f"client-{client_kind}")
    tls = Tls(ca=authority.ca_file, cert=certificate.cert_file, key=certificate.key_file)
    with open_client(client_kind, f"https://127.0.0.1:{secure.tls_port}", tls=tls) as client:
        first = client.set("k", "1").etcd_index
        with client.watch("k", after_index=first) as watch:
            client.set("k", "2")
            event = next(watch)
    assert isinstance(event, Result)
    assert event.node.value == "2"


def test_no_write_is_sent_to_an_untrusted_server(
    secure: SecureServer, client_kind: ClientKind
) -> None:
    with (
        open_client(client_kind, f"https://127.0.0.1:{secure.tls_port}", tls=Tls()) as client,
        pytest.raises(ClusterUnavailable, match="certificate") as failed,
    ):
        client.set("k", "1")
    assert not isinstance(failed.value, OutcomeUnknown)


def test_verification_can_be_disabled(
    authority: Authority, secure: SecureServer, client_kind: ClientKind
) -> None:
    certificate = authority.issue(f"unverified-{client_kind}")
    tls = Tls(cert=certificate.cert_file, key=certificate.key_file, verify=False)
    with open_client(client_kind, f"https://127.0.0.1:{secure.tls_port}", tls=tls) as client:
        assert client.health().healthy


def test_invalid_tls_files_are_rejected(tmp_path: Path, authority: Authority) -> None:
    with pytest.raises(ValueError, match="certificate"):
        Tls(key=authority.ca_file).context()
    with pytest.raises(FileNotFoundError):
        Tls(ca=tmp_path / "none").context()
    (tmp_path / "empty").write_text("")
    with pytest.raises(ssl.SSLError):
        Tls(ca=tmp_path / "empty").context()


def test_a_client_uses_its_renewed_certificate(authority, secure, client_kind, tmp_path):
    old, new = authority.issue("old", expired=True), authority.issue("new")
    cert, key = shutil.copy(old.cert_file, tmp_path), shutil.copy(old.key_file, tmp_path)
    tls = Tls(authority.ca_file, cert, key)
    with open_client(client_kind, f"https://127.0.0.1:{secure.tls_port}", tls=tls) as client:
        for source, target in ((new.cert_file, cert), (new.key_file, key)):
            # While only one of the files is new, the old pair stays in use.
            with pytest.raises(ClusterUnavailable):
                client.get("/")
            shutil.copy(source, target)
        assert client.get("/").node.dir
        Path(key).write_text("half written")
        with client.watch("k") as watch:  # It holds a connection, so the write needs a new one.
            client.set("k", "renewed")
            assert next(watch).node.value == "renewed"
