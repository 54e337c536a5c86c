"""Whenever OpenSSL rejects a certificate's usages, the message names the extension at fault."""

import ssl
from datetime import UTC, datetime
from pathlib import Path

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from tests.harness.servers.certificates import issue
from vard_http._listener.tls import TlsContexts, TlsSettings
from vard_http._listener.tls.self_test import shake_hands

SERVER = x509.ExtendedKeyUsageOID.SERVER_AUTH
CLIENT = x509.ExtendedKeyUsageOID.CLIENT_AUTH
NS_CERT_TYPE = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
# Each is a BIT STRING of one byte, whose last six bits are unused.
NS_SERVER, NS_CLIENT_AND_SERVER = b"\x03\x02\x06\x40", b"\x03\x02\x06\xc0"


def settings_with(directory, *, signs=True, extended=(SERVER, CLIENT), cert_type=None):
    """Returns the settings of a peer whose keyUsage is Kubernetes', perhaps with signatures."""
    ca = trustme.CA(key_type=trustme.KeyType.RSA)
    ca.cert_pem.write_to_path(directory / "ca.pem")
    pair = issue(ca, directory, "peer")
    usual = x509.load_pem_x509_certificate(Path(pair.cert_file).read_bytes())
    period = (datetime(2000, 1, 1, tzinfo=UTC), datetime(3000, 1, 1, tzinfo=UTC))
    builder = x509.CertificateBuilder(usual.issuer, usual.subject, usual.public_key(), 1, *period)
    for extension in (
        usual.extensions.get_extension_for_class(x509.SubjectAlternativeName).value,
        x509.KeyUsage(signs, False, True, True, *[False] * 5),
        x509.ExtendedKeyUsage(extended),
    ):
        builder = builder.add_extension(extension, critical=False)
    if cert_type:
        extension = x509.UnrecognizedExtension(NS_CERT_TYPE, cert_type)
        builder = builder.add_extension(extension, critical=False)
    key = serialization.load_pem_private_key(ca.private_key_pem.bytes(), None)
    certificate = builder.sign(key, hashes.SHA256())
    Path(pair.cert_file).write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    return TlsSettings(
        cert_file=pair.cert_file, key_file=pair.key_file, trusted_ca_file=str(directory / "ca.pem")
    )


@pytest.mark.parametrize(
    ("fault", "lack"),
    [
        ({"signs": False}, "digitalSignature in its extension keyUsage"),
        ({"extended": [SERVER]}, "clientAuth in its extension extendedKeyUsage"),
        ({"cert_type": NS_SERVER}, "client in its extension nsCertType"),
    ],
)
def test_the_start_and_the_handshake_name_the_usage(fault, lack, tmp_path, caplog):
    tls = TlsContexts(settings_with(tmp_path, **fault))
    tls.report_unusable_client_certificate()
    assert lack in caplog.text
    with pytest.raises(ssl.SSLError, match=lack.split()[0]) as raised:
        shake_hands(tls, tls, "localhost")
    assert lack.split()[-1] in str(raised.value)


@pytest.mark.parametrize("cert_type", [None, NS_CLIENT_AND_SERVER])
def test_a_usable_certificate_is_not_reported(cert_type, tmp_path, caplog):
    tls = TlsContexts(settings_with(tmp_path, cert_type=cert_type))
    tls.report_unusable_client_certificate()
    shake_hands(tls, tls, "localhost")
    assert not caplog.text
