"""Tests the self-signed certificates of --auto-tls and --peer-auto-tls."""

import ssl
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509

from vard_http._config import Config, load
from vard_http._listener.tls import client_settings, peer_settings
from vard_http._listener.tls.self_signed import self_signed


def test_only_the_owner_can_read_the_key(tmp_path: Path) -> None:
    cert_file, key_file = self_signed(tmp_path / "data" / "fixtures", ["127.0.0.1"])
    assert key_file.stat().st_mode & 0o777 == 0o600
    assert cert_file.parent.stat().st_mode & 0o777 == 0o700
    assert sorted(path.name for path in cert_file.parent.iterdir()) == ["cert.pem", "key.pem"]


def test_a_certificate_is_valid_for_a_year_and_for_the_given_hosts(tmp_path: Path) -> None:
    cert_file, _ = self_signed(tmp_path, ["127.0.0.1", "localhost", "::1", "127.0.0.1"])
    certificate = x509.load_pem_x509_certificate(cert_file.read_bytes())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [str(name.value) for name in names] == ["127.0.0.1", "localhost", "::1"]
    assert certificate.not_valid_after_utc - certificate.not_valid_before_utc == timedelta(365)


def test_existing_files_are_reused(tmp_path: Path) -> None:
    cert_file, _ = self_signed(tmp_path, ["127.0.0.1"])
    first = cert_file.read_bytes()
    self_signed(tmp_path, ["127.0.0.1"])
    assert cert_file.read_bytes() == first


def test_both_files_are_recreated_if_one_is_missing(tmp_path: Path) -> None:
    cert_file, key_file = self_signed(tmp_path, ["127.0.0.1"])
    first = cert_file.read_bytes()
    key_file.unlink()
    self_signed(tmp_path, ["127.0.0.1"])
    assert key_file.exists()
    assert cert_file.read_bytes() != first


def test_automatic_certificates_are_below_the_data_directory(tmp_path: Path) -> None:
    config = Config(auto_tls=True, peer_auto_tls=True, data_dir=str(tmp_path))
    client = client_settings(config)
    peer = peer_settings(config)
    assert client.cert_file == str(tmp_path / "fixtures" / "client" / "cert.pem")
    assert peer.key_file == str(tmp_path / "fixtures" / "peer" / "key.pem")
    assert client.unverified
    assert peer.unverified


def test_auto_tls_keeps_the_version_limits_and_has_the_configured_validity(tmp_path: Path) -> None:
    flags = ["--self-signed-cert-validity=3", "--tls-min-version=TLS1.3", f"--data-dir={tmp_path}"]
    settings = peer_settings(replace(load(flags, {}), peer_auto_tls=True))
    certificate = x509.load_pem_x509_certificate(Path(settings.cert_file).read_bytes())
    assert certificate.not_valid_after_utc - certificate.not_valid_before_utc == timedelta(3 * 365)
    assert settings.min_version == "TLS1.3"


def test_configured_certificates_override_auto_tls(tmp_path: Path) -> None:
    config = Config(auto_tls=True, cert_file="c", key_file="k", data_dir=str(tmp_path))
    settings = client_settings(config)
    assert (settings.cert_file, settings.unverified) == ("c", False)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.ci
@pytest.mark.parametrize("name", ["cert.pem", "key.pem"])
def test_a_pair_with_a_damaged_file_is_replaced(name, tmp_path):
    path = tmp_path / name
    self_signed(tmp_path, ["127.0.0.1"])
    for offset in range(0, len(path.read_bytes()), 13):
        content = path.read_bytes()
        offset = min(offset, len(content) - 1)  # A new signature may be shorter.
        flipped = content[:offset] + bytes([content[offset] ^ 2]) + content[offset + 1 :]
        for damaged in (content[:offset], flipped):
            path.write_bytes(damaged)
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(
                *self_signed(tmp_path, ["127.0.0.1"])
            )
