"""Issues and revokes certificates, and runs TLS handshakes in memory."""

import ssl
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from vard_http._listener.tls import TlsSettings
from vard_http._listener.tls.contexts import client_context

LONG_AGO = datetime(2001, 1, 1, tzinfo=UTC)
NOT_SO_LONG_AGO = datetime(2002, 1, 1, tzinfo=UTC)


@dataclass(frozen=True)
class CertificateFiles:
    """Holds the paths of a certificate and its key."""

    cert_file: str
    key_file: str


def issue(
    ca: trustme.CA,
    directory: Path,
    name: str,
    *hosts: str,
    expired: bool = False,
) -> CertificateFiles:
    """Writes a certificate with the common name `name`, valid for `hosts`, to `directory`."""
    certificate = ca.issue_cert(
        *(hosts or ("127.0.0.1", "localhost")),
        common_name=name,
        not_before=LONG_AGO if expired else None,
        not_after=NOT_SO_LONG_AGO if expired else None,
    )
    cert_file = directory / f"{name}.pem"
    key_file = directory / f"{name}.key"
    certificate.private_key_pem.write_to_path(key_file)
    cert_file.write_bytes(b"".join(blob.bytes() for blob in certificate.cert_chain_pems))
    return CertificateFiles(str(cert_file), str(key_file))


def trusting_context(ca: trustme.CA, pair: CertificateFiles | None = None) -> ssl.SSLContext:
    """Returns a client context that trusts `ca` and presents the certificate in `pair`."""
    cert_file, key_file = (pair.cert_file, pair.key_file) if pair else ("", "")
    settings = TlsSettings(cert_file=cert_file, key_file=key_file, trusted_ca_file="given")
    return client_context(settings, ca.cert_pem.bytes(), None)


def handshake(
    server: ssl.SSLContext, client: ssl.SSLContext, host: str = "127.0.0.1"
) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Runs a handshake and returns the server's and the client's end. Raises if either fails."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    server_end = server.wrap_bio(to_server, to_client, server_side=True)
    client_end = client.wrap_bio(to_client, to_server, server_hostname=host)
    waiting = [client_end, server_end]
    while waiting:
        end = waiting.pop(0)
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            waiting.append(end)
    return server_end, client_end


def revoke(path: Path, *serials: int, pem: bool = True) -> None:
    """Writes a revocation list. etcd checks neither its signature nor its dates."""
    now = datetime.now(UTC)
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(x509.Name([]))
        .last_update(now)
        .next_update(now + timedelta(days=1))
    )
    for serial in serials:
        revoked = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now)
        builder = builder.add_revoked_certificate(revoked.build())
    signed = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    encoding = serialization.Encoding.PEM if pem else serialization.Encoding.DER
    path.write_bytes(signed.public_bytes(encoding))


def serials(pair: CertificateFiles) -> list[int]:
    """Returns the serial numbers of the certificate chain in `pair`."""
    chain = x509.load_pem_x509_certificates(Path(pair.cert_file).read_bytes())
    return [certificate.serial_number for certificate in chain]
