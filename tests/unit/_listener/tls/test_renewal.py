"""Tests replacing a certificate while the server is running."""

import shutil
from dataclasses import asdict
from pathlib import Path

import pytest
import trustme
from structlog.testing import capture_logs

from tests.harness.servers.certificates import CertificateFiles, handshake, issue, trusting_context
from vard_http._dial.hostnames import common_name
from vard_http._listener.tls import ReloadingContext, TlsContexts, TlsSettings
from vard_http._listener.tls.contexts import HandshakeFailed


@pytest.fixture
def security(pair: CertificateFiles) -> TlsContexts:
    return TlsContexts(TlsSettings(cert_file=pair.cert_file, key_file=pair.key_file))


def presented_name(security: TlsContexts, ca: trustme.CA) -> str:
    _, client_end = handshake(security.server_context(), trusting_context(ca))
    return common_name(client_end.getpeercert() or {})


def test_a_renewed_certificate_is_used_once_both_files_are_written(
    security: TlsContexts, pair: CertificateFiles, ca: trustme.CA, tmp_path: Path
) -> None:
    assert presented_name(security, ca) == "server"
    new = issue(ca, tmp_path, "renewed")
    shutil.copy(new.cert_file, pair.cert_file)
    with capture_logs() as lines:
        assert presented_name(security, ca) == "server"
        assert presented_name(security, ca) == "server"
    assert len(lines) == 1
    assert "the private key does not belong to the certificate" in lines[0]["event"]
    shutil.copy(new.key_file, pair.key_file)
    with capture_logs() as lines:
        assert presented_name(security, ca) == "renewed"
        assert presented_name(security, ca) == "renewed"
    assert [line["event"] for line in lines] == ["certificate renewed"]


def test_the_current_certificate_stays_in_use_if_its_key_is_deleted(
    security: TlsContexts, pair: CertificateFiles, ca: trustme.CA
) -> None:
    Path(pair.key_file).unlink()
    with capture_logs() as lines:
        assert presented_name(security, ca) == "server"
        assert presented_name(security, ca) == "server"
    assert [line["event"] for line in lines] == [
        f"keeping the current certificate: open {pair.key_file}: no such file or directory"
    ]


def test_the_contexts_are_reused_while_the_files_are_unchanged(security: TlsContexts) -> None:
    assert security.server_context() is security.server_context()
    assert security.client_context() is security.client_context()


def test_a_changed_ca_file_applies_to_new_connections_in_both_directions(
    pair: CertificateFiles, ca_file: str, untrusted_ca: trustme.CA, ca: trustme.CA, tmp_path: Path
) -> None:
    ours = TlsContexts(TlsSettings(**asdict(pair), trusted_ca_file=ca_file))
    dialing = ReloadingContext(ours.client_context)
    other = issue(untrusted_ca, tmp_path, "other")
    other_server = TlsContexts(TlsSettings(**asdict(other))).server_context()
    directions = (
        lambda: handshake(ours.server_context(), trusting_context(ca, other)),
        lambda: handshake(other_server, dialing),
    )
    original = ca.cert_pem.bytes()

    Path(ca_file).write_bytes(original + untrusted_ca.cert_pem.bytes())
    with capture_logs() as lines:
        for connect in directions:
            connect()
    assert [line["event"] for line in lines] == ["trusted CAs reloaded"]

    Path(ca_file).write_bytes(b"")  # The file is being rewritten.
    for connect in directions:
        connect()

    Path(ca_file).write_bytes(original)
    for connect in directions:
        with pytest.raises(HandshakeFailed, match="certificate verify failed"):
            connect()
