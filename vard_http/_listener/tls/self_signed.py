"""Creates the self-signed certificates for --auto-tls and --peer-auto-tls."""

import contextlib
import ipaddress
from collections.abc import Iterable
from datetime import UTC, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from vard_http._util import clocks
from vard_http._util.files import atomic_write, create_directory
from vard_http._util.logger import Logger

log = Logger("tls")

YEAR: Final = timedelta(days=365)
MAX_YEARS: Final = 7000
"""Limits the validity, because a certificate cannot express a year after 9999."""


def self_signed(directory: Path, hosts: Iterable[str], years: int = 1) -> tuple[Path, Path]:
    """Returns the certificate and key files in `directory`, creating them unless both are intact.

    A new certificate is valid for `hosts` and for `years`. Raises OSError.
    """
    cert_file = directory / "cert.pem"
    key_file = directory / "key.pem"
    if cert_file.exists() and key_file.exists():
        if _is_intact(cert_file, key_file):
            return cert_file, key_file
        log.warning("replacing a damaged self-signed certificate", path=str(cert_file))
        for path in (cert_file, key_file):  # An operator may have put their own files there.
            path.replace(path.with_name(f"{path.name}.old"))
    create_directory(directory, parents_mode=0o700)
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = _certificate(key, hosts, YEAR * min(years, MAX_YEARS))
    with atomic_write(key_file) as file:
        unencrypted_pem = Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()
        file.write(key.private_bytes(*unencrypted_pem))
    with atomic_write(cert_file) as file:
        file.write(certificate.public_bytes(Encoding.PEM))
    log.info(
        "created a self-signed certificate",
        path=str(cert_file),
        expires=certificate.not_valid_after_utc.isoformat(),
    )
    return cert_file, key_file


def _is_intact(cert_file: Path, key_file: Path) -> bool:
    """Returns whether both files can be parsed, and belong together. Raises OSError."""
    try:
        certificate = x509.load_pem_x509_certificate(cert_file.read_bytes())
        key = load_pem_private_key(key_file.read_bytes(), password=None)
        return certificate.public_key() == key.public_key()
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        return False
    except TypeError:  # An operator has put an encrypted key there, which loading it will report.
        return True


def _certificate(
    key: ec.EllipticCurvePrivateKey, hosts: Iterable[str], validity: timedelta
) -> x509.Certificate:
    """Builds a server certificate like etcd's, which is issued to an organization."""
    name = x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "vard-http")])
    names = [_general_name(host) for host in dict.fromkeys(hosts)]
    now = clocks.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now)
        .not_valid_after(now + validity)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_KEY_USAGE, critical=True)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .sign(key, hashes.SHA256())
    )


_KEY_USAGE = x509.KeyUsage(
    digital_signature=True,
    key_encipherment=True,
    content_commitment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=False,
    crl_sign=False,
    encipher_only=False,
    decipher_only=False,
)


def _general_name(host: str) -> x509.GeneralName:
    with contextlib.suppress(ValueError):
        return x509.IPAddress(ipaddress.ip_address(host))
    return x509.DNSName(host)
