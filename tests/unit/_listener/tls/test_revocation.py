"""Tests that certificates on a revocation list are rejected."""

from pathlib import Path

import pytest
import trustme

from tests.harness.servers.certificates import (
    CertificateFiles,
    handshake,
    issue,
    revoke,
    serials,
    trusting_context,
)
from vard_http._listener.tls import TlsContexts, TlsSettings
from vard_http._listener.tls.contexts import HandshakeFailed


@pytest.fixture
def crl(tmp_path: Path) -> Path:
    return tmp_path / "crl"


@pytest.fixture
def security(pair: CertificateFiles, ca_file: str, crl: Path) -> TlsContexts:
    return TlsContexts(
        TlsSettings(
            cert_file=pair.cert_file,
            key_file=pair.key_file,
            trusted_ca_file=ca_file,
            crl_file=str(crl),
        )
    )


@pytest.mark.parametrize("pem", [True, False])
def test_a_certificate_is_rejected_once_it_is_revoked(
    pem: bool, security: TlsContexts, crl: Path, ca: trustme.CA, tmp_path: Path
) -> None:
    alice = issue(ca, tmp_path, "alice")
    client = trusting_context(ca, alice)
    revoke(crl, 1, pem=pem)
    handshake(security.server_context(), client)
    revoke(crl, 1, *serials(alice), pem=pem)
    with pytest.raises(HandshakeFailed, match=f"serial {serials(alice)[0]:x} revoked"):
        handshake(security.server_context(), client)


def test_a_revoked_intermediate_ca_is_rejected(
    security: TlsContexts, crl: Path, ca: trustme.CA, tmp_path: Path
) -> None:
    alice = issue(ca.create_child_ca(), tmp_path, "alice")
    _, intermediate = serials(alice)
    revoke(crl, intermediate)
    with pytest.raises(HandshakeFailed, match=f"serial {intermediate:x} revoked"):
        handshake(security.server_context(), trusting_context(ca, alice))


@pytest.mark.parametrize("content", [None, b"nonsense"])
def test_all_clients_are_rejected_if_the_list_is_unreadable(
    content: bytes | None, security: TlsContexts, crl: Path, ca: trustme.CA, tmp_path: Path
) -> None:
    if content is not None:
        crl.write_bytes(content)
    with pytest.raises(HandshakeFailed, match="no usable revocation list"):
        handshake(security.server_context(), trusting_context(ca, issue(ca, tmp_path, "alice")))
