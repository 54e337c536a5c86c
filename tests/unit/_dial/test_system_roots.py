"""Without a CA file, the authorities are those that Go finds."""

import os
import ssl

import pytest
import trustme

from vard_http._dial import system_roots
from vard_http._dial.tls_context import ClientContext, load_authorities

DAMAGED = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
AUTHORITY = trustme.CA().cert_pem.bytes()


@pytest.fixture
def certs(tmp_path, monkeypatch):
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    monkeypatch.setattr(system_roots, "DIRECTORIES", [tmp_path / "missing", tmp_path])
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "dangling.pem").symlink_to("nowhere")
    # Kubernetes mounts the files of a Secret like this.
    (tmp_path / "..data").mkdir()
    (tmp_path / "..data/company").write_bytes(DAMAGED + AUTHORITY)
    (tmp_path / "company").symlink_to("..data/company")
    return tmp_path


def is_trusted(bundle=None):
    context = ClientContext()
    load_authorities(context, bundle, ssl.Purpose.SERVER_AUTH)
    return ssl.PEM_cert_to_DER_cert(AUTHORITY.decode()) in context.get_ca_certs(binary_form=True)


def test_any_file_in_a_system_directory_is_trusted(certs):
    assert is_trusted()


def test_ssl_cert_dir_replaces_the_system_directories(certs, monkeypatch):
    monkeypatch.chdir(certs)
    monkeypatch.setenv("SSL_CERT_DIR", "missing:")
    assert not is_trusted()
    monkeypatch.setenv("SSL_CERT_DIR", "missing:..data")
    assert is_trusted()


def test_a_ca_file_excludes_the_system_directories(certs):
    assert not is_trusted(trustme.CA().cert_pem.bytes())
