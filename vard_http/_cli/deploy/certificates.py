"""Issues certificates that follow RFC 5280 as strictly as Python, Go and Chromium demand."""

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final, Self

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, types
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, pkcs12
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from vard_http._cli.deploy.plan import DeployError, parse_ip
from vard_http._dial import pem

Key = ec.EllipticCurvePrivateKey
PublicKey = types.CertificatePublicKeyTypes

CA_DAYS: Final = 3650
DEFAULT_DAYS: Final = 365
MAX_SERVER_DAYS: Final = 824
"""Apple's systems reject a server's certificate that spans over 825 days, backdating included."""

_ORGANIZATION: Final = "vard-http"

_BACKDATING: Final = timedelta(hours=1)
"""A machine whose clock is behind must accept a new certificate at once."""


@dataclass(frozen=True)
class Authority:
    key: Key
    certificate: x509.Certificate
    issuers: tuple[x509.Certificate, ...] = ()
    """The CAs above an intermediate one, as far as its file has them."""

    @classmethod
    def create(cls, name: str) -> Self:
        return cls._self_signed(new_key(), _subject(name))

    @classmethod
    def load(cls, cert_file: Path, key_file: Path) -> Self:
        """Reads a CA from its certificate and key files. Raises OSError or DeployError."""
        key = load_key(key_file)
        try:
            text = pem.certificates(read_pem(cert_file))
            certificate = x509.load_pem_x509_certificate(text.encode())
        except ValueError:
            raise DeployError(f"{cert_file} has no certificate; restore it from a copy") from None
        if certificate.public_key() != key.public_key():
            raise DeployError(f"{key_file} is not the key of {cert_file}; restore both from a copy")
        return cls(key, certificate, _find_issuers(certificate, text))

    @property
    def is_root(self) -> bool:
        return self.certificate.issuer == self.certificate.subject

    @property
    def is_generated(self) -> bool:
        """Returns whether `create` has made this CA, and not the operator."""
        names = self.certificate.subject.get_attributes_for_oid(NameOID.ORGANIZATION_NAME)
        return self.is_root and [name.value for name in names] == [_ORGANIZATION]

    @property
    def days_left(self) -> int:
        """Returns in how many days this CA or one above it expires, and with it what it signs."""
        end = min(each.not_valid_after_utc for each in (self.certificate, *self.issuers))
        return max(0, round((end - datetime.now(UTC)) / timedelta(days=1)))

    def encode_chain(self, certificate: x509.Certificate) -> bytes:
        """Returns a certificate of this CA in PEM format, followed by an intermediate CA's own."""
        chain = [certificate] if self.is_root else [certificate, self.certificate]
        return b"".join(map(encode_certificate, chain))

    def renewed(self) -> Self:
        """Returns this CA with a new certificate.

        Keeps the subject and the key, so either version verifies what the other has issued.
        """
        return self._self_signed(self.key, self.certificate.subject)

    def is_foreign(self, content: bytes) -> bool:
        """Returns whether a PEM file begins with a readable certificate from another CA."""
        certificate = first_certificate(content)
        return certificate is not None and certificate.issuer != self.certificate.subject

    def issue(self, key: Key, name: str, days: int, hosts: Sequence[str] = ()) -> x509.Certificate:
        """Issues a client's certificate, which with `hosts` is also a server's."""
        if self.certificate.not_valid_after_utc < datetime.now(UTC):
            remedy = "run `vard-http renew`" if self.is_generated else "have its issuer renew it"
            raise DeployError(f"the CA has expired; {remedy} first")
        builder = _builder(key, _subject(name), days, is_ca=False)
        usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
        if hosts:
            usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
            names = [
                x509.IPAddress(ip) if (ip := parse_ip(host)) else x509.DNSName(host)
                for host in dict.fromkeys(hosts)
            ]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        return _sign(builder, self.certificate.subject, self.key, self._key_identifier())

    def revocation_list(self, revocations: Mapping[int, datetime]) -> bytes:
        """Returns a list in PEM format that revokes these serial numbers, each since its time."""
        now = datetime.now(UTC)
        entries = [
            x509.RevokedCertificateBuilder(serial, since).build()
            for serial, since in revocations.items()
        ]
        builder = x509.CertificateRevocationListBuilder(
            self.certificate.subject, now - _BACKDATING, now + timedelta(days=CA_DAYS), [], entries
        )
        return builder.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)

    def read_revocations(self, path: Path) -> dict[int, datetime]:
        """Returns the entries of this CA's lists in a PEM file. Raises OSError or DeployError."""
        try:
            lists = [
                x509.load_der_x509_crl(block.der) for block in pem.parse_blocks(read_pem(path))
            ]
        except ValueError:
            raise DeployError(f"{path} is damaged; delete it, and repeat the command") from None
        own = (each for each in lists if each.issuer == self.certificate.subject)
        return {entry.serial_number: entry.revocation_date_utc for each in own for entry in each}

    def _key_identifier(self) -> x509.SubjectKeyIdentifier | None:
        """Returns the one in the certificate, because other programs compute it in other ways."""
        with contextlib.suppress(x509.ExtensionNotFound):
            extensions = self.certificate.extensions
            return extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        return None

    @classmethod
    def _self_signed(cls, key: Key, subject: x509.Name) -> Self:
        return cls(key, _sign(_builder(key, subject, CA_DAYS, is_ca=True), subject, key))


def new_key() -> Key:
    return ec.generate_private_key(ec.SECP256R1())


def read_pem(path: Path) -> bytes:
    """Returns the content of a PEM file. Raises OSError, and DeployError for its encoding."""
    content = path.read_bytes()
    if problem := pem.describe_encoding(content):
        raise DeployError(f"{path} {problem}")
    return content


def load_key(path: Path) -> Key:
    """Reads an unencrypted EC key in PEM format. Raises OSError or DeployError."""
    try:
        key = serialization.load_pem_private_key(pem.normalize(read_pem(path)).encode(), None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, Key):
        raise DeployError(f"{path} has no unencrypted EC key in PEM format; restore it from a copy")
    return key


def encode_key(key: Key) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, serialization.NoEncryption())


def encode_public_key(certificate: x509.Certificate) -> bytes:
    """Returns the bytes that every certificate for the same key contains."""
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    return certificate.public_key().public_bytes(Encoding.DER, form)


def encode_certificate(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(Encoding.PEM)


def first_certificate(content: bytes) -> x509.Certificate | None:
    """Returns the certificate with which a PEM file begins, if that is readable."""
    try:
        return x509.load_pem_x509_certificate(pem.certificates(content).encode())
    except ValueError:
        return None


def names_in(content: bytes) -> set[str]:
    """Returns the common name and the hosts of a PEM file's first certificate, if it has one."""
    certificate = first_certificate(content)
    if certificate is None:
        return set()
    common_names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    names = {f"CN={name.value!s}" for name in common_names}
    with contextlib.suppress(x509.ExtensionNotFound):
        hosts = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        names.update(str(host.value).lower() for host in hosts)
    return names


def encode_pkcs12(name: str, key: Key, certificate: x509.Certificate, password: bytes) -> bytes:
    """Returns a PKCS #12 file with the key and the certificate.

    Uses the old algorithms, because not all key stores of operating systems read the new.
    """
    encryption = (
        PrivateFormat.PKCS12.encryption_builder()
        .key_cert_algorithm(pkcs12.PBES.PBESv1SHA1And3KeyTripleDESCBC)
        .hmac_hash(hashes.SHA1())
        .build(password)
    )
    return pkcs12.serialize_key_and_certificates(name.encode(), key, certificate, None, encryption)


def _find_issuers(certificate: x509.Certificate, bundle: str) -> tuple[x509.Certificate, ...]:
    """Returns the certificates in a PEM bundle that lead from `certificate` towards its root."""
    by_subject: dict[x509.Name, x509.Certificate] = {}
    for block in pem.parse_blocks(bundle.encode()):
        with contextlib.suppress(ValueError):
            candidate = x509.load_der_x509_certificate(block.der)
            by_subject.setdefault(candidate.subject, candidate)
    by_subject.pop(certificate.subject, None)
    issuers = []
    while certificate.issuer in by_subject:
        certificate = by_subject.pop(certificate.issuer)
        issuers.append(certificate)
    return tuple(issuers)


def _subject(common_name: str) -> x509.Name:
    attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, _ORGANIZATION)]
    if common_name:
        attributes.append(x509.NameAttribute(NameOID.COMMON_NAME, common_name))
    return x509.Name(attributes)


def _builder(key: Key, subject: x509.Name, days: int, *, is_ca: bool) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATING)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _sign(
    builder: x509.CertificateBuilder,
    issuer: x509.Name,
    key: Key,
    key_id: x509.SubjectKeyIdentifier | None = None,
) -> x509.Certificate:
    key_id = key_id or x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    identifier = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id)
    builder = builder.issuer_name(issuer).add_extension(identifier, critical=False)
    return builder.sign(key, hashes.SHA256())
