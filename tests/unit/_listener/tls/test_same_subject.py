"""Tests the report of a certificate that has the subject of its CA."""

import ssl
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.harness.servers.certificates import LONG_AGO, handshake
from vard_http._listener.tls import TlsContexts, TlsSettings, security

PEM = serialization.Encoding.PEM
CA_SUBJECT = "CN=kubernetes,O=k8s"


def certificate(subject, key, ca_key, has_identifiers):
    builder = x509.CertificateBuilder(
        x509.Name.from_rfc4514_string(CA_SUBJECT),
        x509.Name.from_rfc4514_string(subject),
        key.public_key(),
        x509.random_serial_number(),
    )
    builder = builder.not_valid_before(LONG_AGO).not_valid_after(datetime.now(UTC) + timedelta(1))
    extensions = [
        x509.BasicConstraints(key is ca_key, None),
        x509.SubjectAlternativeName([x509.DNSName("localhost")]),
    ]
    if has_identifiers:
        extensions.append(x509.SubjectKeyIdentifier.from_public_key(key.public_key()))
        extensions.append(x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key()))
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder.sign(ca_key, hashes.SHA256()).public_bytes(PEM)


@pytest.mark.parametrize("has_identifiers", [False, True])
@pytest.mark.parametrize("subject", [CA_SUBJECT, "CN=peer"])
def test_the_cause_is_logged_exactly_if_handshakes_fail(tmp_path, subject, has_identifiers):
    ca_key, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    files = {
        "trusted_ca_file": certificate(CA_SUBJECT, ca_key, ca_key, has_identifiers=False),
        "cert_file": certificate(subject, key, ca_key, has_identifiers),
        "key_file": key.private_bytes(
            PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ),
    }
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    with mock.patch.object(security, "log") as log:
        tls = TlsContexts(TlsSettings(**{name: str(tmp_path / name) for name in files}))
    if subject == CA_SUBJECT and not has_identifiers:
        assert "same subject as its CA" in log.error.call_args.args[0]
        with pytest.raises(ssl.SSLError):
            handshake(tls.server_context(), tls.client_context(), "localhost")
    else:
        log.error.assert_not_called()
        handshake(tls.server_context(), tls.client_context(), "localhost")
