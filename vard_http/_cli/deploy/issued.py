"""The record of a site's certificates, from which its revocation lists are made.

A renewal keeps the key, so a leaked key may have several valid certificates, of which its folder
has only the last. The record has a file of its own, because 0.14 rejects new fields in site.yaml.
"""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Self

import msgspec
from cryptography import x509

from vard_http._cli.deploy.certificates import PublicKey
from vard_http._cli.deploy.plan import DeployError


class IssuedCertificate(msgspec.Struct, omit_defaults=True, forbid_unknown_fields=True):
    """Describes a certificate that the CA `ca` has issued to the member or client `holder`."""

    holder: str
    ca: str
    serial: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]+$")]
    key: str
    """The fingerprint of its public key."""
    was_found: bool = False
    """It was found in a folder, so its key may have earlier certificates that nobody recorded."""
    revoked: datetime | None = None


class IssuedCertificates:
    """Holds every certificate that a site has issued. None is ever dropped."""

    def __init__(self, entries: list[IssuedCertificate]) -> None:
        self._entries = {entry.serial: entry for entry in entries}

    @classmethod
    def load(cls, path: Path) -> Self:
        """Reads the record, which is empty without its file. Raises OSError or DeployError."""
        try:
            return cls(msgspec.yaml.decode(path.read_bytes(), type=list[IssuedCertificate]))
        except FileNotFoundError:
            return cls([])
        except msgspec.DecodeError as error:
            raise DeployError(f"{path}: {error}; restore it from a copy") from None

    def encode(self) -> bytes:
        return msgspec.yaml.encode(list(self._entries.values()))

    def add(
        self, holder: str, ca: str, certificate: x509.Certificate, *, was_found: bool = False
    ) -> None:
        """Records a certificate, unless it is known."""
        serial = f"{certificate.serial_number:x}"
        key = _fingerprint(certificate.public_key())
        self._entries.setdefault(serial, IssuedCertificate(holder, ca, serial, key, was_found))

    def held_by(self, holder: str) -> list[IssuedCertificate]:
        return [entry for entry in self._entries.values() if entry.holder == holder]

    def revoke(self, holder: str) -> None:
        now = datetime.now(UTC).replace(microsecond=0)
        for entry in self.held_by(holder):
            entry.revoked = entry.revoked or now

    def is_revoked(self, key: PublicKey) -> bool:
        """Returns whether a certificate for `key` is revoked. Such a key never gets another."""
        fingerprint = _fingerprint(key)
        return any(entry.revoked and entry.key == fingerprint for entry in self._entries.values())

    def revocations(self, ca: str) -> dict[int, datetime]:
        """Maps the serial numbers that a CA has revoked to the times of that."""
        entries = (entry for entry in self._entries.values() if entry.ca == ca)
        return {int(entry.serial, 16): entry.revoked for entry in entries if entry.revoked}


def _fingerprint(key: PublicKey) -> str:
    return x509.SubjectKeyIdentifier.from_public_key(key).digest.hex()
