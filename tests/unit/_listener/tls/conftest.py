"""Provides certificate authorities and a server certificate to the TLS tests."""

from pathlib import Path

import pytest
import trustme

from tests.harness.servers.certificates import CertificateFiles, issue


@pytest.fixture(scope="session")
def ca() -> trustme.CA:
    return trustme.CA()


@pytest.fixture(scope="session")
def untrusted_ca() -> trustme.CA:
    """Returns a CA that no server or client in these tests trusts."""
    return trustme.CA(organization_name="Untrusted")


@pytest.fixture
def pair(ca: trustme.CA, tmp_path: Path) -> CertificateFiles:
    """Returns the files of a server certificate that `ca` has issued."""
    return issue(ca, tmp_path, "server")


@pytest.fixture
def ca_file(ca: trustme.CA, tmp_path: Path) -> str:
    path = tmp_path / "ca.pem"
    ca.cert_pem.write_to_path(path)
    return str(path)
