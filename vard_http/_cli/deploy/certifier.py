"""Computes the keys, certificates and revocation lists in the folders of a site."""

import os
import secrets
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from cryptography import x509

from vard_http._cli.deploy import certificates, templates
from vard_http._cli.deploy.certificates import (
    Authority,
    Key,
    encode_certificate,
    encode_key,
    first_certificate,
    read_pem,
)
from vard_http._cli.deploy.issued import IssuedCertificates
from vard_http._cli.deploy.plan import DeployError, Holder, Plan, PlannedMember
from vard_http._dial import pem
from vard_http._util.user_text import read_password_file

_ISSUED_FILE: Final = "ca/issued.yaml"
_LOOPBACK: Final = ("127.0.0.1", "::1")
"""Tunnels end at these addresses, and peers on one machine connect from them."""


class Revocation(NamedTuple):
    """Says how far the revocation of a holder's certificates has reached."""

    has_revoked: bool
    may_be_incomplete: bool
    """A release without the record has issued one, and perhaps earlier ones for the same key."""
    foreign_files: list[Path]
    """These certificates are from the operator's own CA, which has to revoke them."""


class Certifier:
    """Adds the files that it changes to `pending`. New certificates are valid for `days`."""

    def __init__(
        self, path: Path, authorities: dict[str, Authority], days: int, pending: dict[Path, bytes]
    ) -> None:
        self._path = path
        self.authorities = authorities
        self._days = days
        self._pending = pending
        self._certified: set[Path] = set()
        self._issued = IssuedCertificates.load(path / _ISSUED_FILE)

    def add_authorities(self) -> None:
        for name, authority in self.authorities.items():
            self._pending[self._path / "ca" / f"{name}-key.pem"] = encode_key(authority.key)
            self._add_trust(self._path / "ca", name)

    def renew_authorities(self) -> None:
        """Renews the CAs that the site has created itself."""
        for name, authority in self.authorities.items():
            if authority.is_generated:
                self.authorities[name] = authority.renewed()
                self._add_trust(self._path / "ca", name)

    def certify(self, holder: Holder, plan: Plan) -> None:
        """Issues the certificates of a member or a client.

        Each is written after the files that go with it, so a revoked one stays until those exist.
        """
        folder = self._path / holder.name
        for ca, path in self._certificate_files(holder).items():
            authority = self.authorities[ca]
            self._check_issuer(path, ca)
            self._record_found(holder, ca, path)
            key = self._key(folder / f"{path.stem}-key.pem")
            if isinstance(holder, PlannedMember):
                hosts = (holder.host, *holder.aliases, *_LOOPBACK)
                names = (*hosts, "localhost") if ca == "ca" else hosts
                certificate = authority.issue(key, holder.name, self._days, names)
                self._add_trust(folder, ca)
            else:
                certificate = authority.issue(key, holder.user, self._days)
                self._add_client_files(folder, key, certificate, plan)
            self._issued.add(holder.name, ca, certificate)
            self._pending[path] = authority.encode_chain(certificate)
            self._certified.add(path)

    def revoke(self, holder: Holder) -> Revocation:
        """Revokes all certificates that the site has issued to `holder`."""
        foreign = []
        for ca, path in self._certificate_files(holder).items():
            if path.exists() and self.authorities[ca].is_foreign(read_pem(path)):
                foreign.append(path)
            else:
                self._record_found(holder, ca, path)
        entries = self._issued.held_by(holder.name)
        self._issued.revoke(holder.name)
        return Revocation(bool(entries), any(entry.was_found for entry in entries), foreign)

    def is_revoked(self, holder: Holder) -> bool:
        """Returns whether the holder's folder has a revoked certificate."""
        paths = filter(Path.exists, self._certificate_files(holder).values())
        found = filter(None, (first_certificate(read_pem(path)) for path in paths))
        return any(self._issued.is_revoked(certificate.public_key()) for certificate in found)

    def records(self, members: Iterable[PlannedMember]) -> dict[Path, bytes]:
        """Returns the record of the certificates, and each member's revocation lists.

        Nothing ever leaves a list, even if the record is lost. The lists of other CAs are kept,
        and a new member gets those of the others.
        """
        files = {self._path / _ISSUED_FILE: self._issued.encode()}
        new_folders = {path.parent for path in self._pending}
        folders = [self._path / member.name for member in members]
        folders = [folder for folder in folders if folder.is_dir() or folder in new_folders]
        for ca, authority in self.authorities.items():
            paths = [folder / f"{ca}.crl" for folder in folders]
            revocations = self._issued.revocations(ca)
            for path in filter(Path.exists, paths):
                revocations |= authority.read_revocations(path)
            own_list = authority.revocation_list(revocations)
            own_name = authority.certificate.subject.public_bytes()
            for path in paths:
                sources = [path] if path.exists() else paths
                others = (block for each in sources for block in _blocks_without(each, own_name))
                files[path] = own_list + b"".join(dict.fromkeys(others))
        return files

    def valid_days(self, holder: Holder) -> int:
        """Returns how long a holder's new certificates work, given their CAs."""
        return min(self._days, *(self.authorities[ca].days_left for ca in stems(holder)))

    def kept_authorities(self) -> list[Path]:
        """Returns the files of the CAs that the operator has supplied."""
        kept = (name for name, each in self.authorities.items() if not each.is_generated)
        return [self._path / "ca" / f"{name}.pem" for name in kept]

    def lost_names(self) -> dict[Path, list[str]]:
        """Returns the names that the pending files would take out of certificates, by file."""
        losses = {
            path: certificates.names_in(read_pem(path)) - certificates.names_in(content)
            for path, content in self._pending.items()
            if path in self._certified and path.exists()
        }
        return {path: sorted(names) for path, names in losses.items() if names}

    def _certificate_files(self, holder: Holder) -> dict[str, Path]:
        folder = self._path / holder.name
        return {ca: folder / f"{stem}.pem" for ca, stem in stems(holder).items()}

    def _add_client_files(
        self, folder: Path, key: Key, certificate: x509.Certificate, plan: Plan
    ) -> None:
        if not (folder / templates.ENV_FILE).exists():
            text = templates.environment(plan, folder)
            self._pending[folder / templates.ENV_FILE] = os.fsencode(text)
        if not (folder / templates.V2_ENV_FILE).exists():
            self._pending[folder / templates.V2_ENV_FILE] = templates.V2_ENVIRONMENT.encode()
        # Many clients verify a server only up to a root.
        self._add_trust(folder, "ca", self.authorities["ca"].issuers)
        password = self._password(folder / "p12-password")
        self._pending[folder / f"{folder.name}.p12"] = certificates.encode_pkcs12(
            f"{folder.name} of {plan.token}", key, certificate, password
        )

    def _record_found(self, holder: Holder, ca: str, path: Path) -> None:
        """Records the certificate at `path`, which a release without the record may have issued."""
        if path.exists() and (certificate := first_certificate(read_pem(path))):
            self._issued.add(holder.name, ca, certificate, was_found=True)

    def _check_issuer(self, path: Path, ca: str) -> None:
        """Raises DeployError if the certificate at `path` is not from the site's CA `ca`.

        A cluster on the operator's own CA would reject the replacement.
        """
        if path.exists() and self.authorities[ca].is_foreign(read_pem(path)):
            raise DeployError(
                f"{path} is from another CA than {self._path / 'ca' / ca}.pem; renew it there,"
                " or delete it to change to this CA"
            )

    def _key(self, path: Path) -> Key:
        if path.exists():
            key = certificates.load_key(path)
            if not self._issued.is_revoked(key.public_key()):
                return key
        key = certificates.new_key()
        self._pending[path] = encode_key(key)
        return key

    def _password(self, path: Path) -> bytes:
        """Returns the password of a PKCS#12 file, without spaces at its ends, or makes one."""
        try:
            if path.exists() and (existing := read_password_file(path).encode().strip()):
                return existing
        except ValueError as error:
            raise DeployError(str(error)) from None
        password = secrets.token_hex(12)
        self._pending[path] = f"{password}\n".encode()
        return password.encode()

    def _add_trust(self, folder: Path, name: str, issuers: Sequence[x509.Certificate] = ()) -> None:
        """Writes the certificate of a CA and `issuers`, and keeps what the operator has added.

        Nothing else is taken from the CA's own file, which may be a bundle with its private key.
        A member must get no issuers, or it would admit whatever their other CAs have signed.
        """
        path = folder / f"{name}.pem"
        authority = self.authorities[name]
        own_key = certificates.encode_public_key(authority.certificate)
        chain = list(map(encode_certificate, (authority.certificate, *issuers)))
        self._pending[path] = b"".join(dict.fromkeys(chain + _blocks_without(path, own_key)))


def stems(holder: Holder) -> dict[str, str]:
    """Maps the CAs that certify `holder` to the names of its files, without their suffixes."""
    if isinstance(holder, PlannedMember):
        return {"ca": holder.name, "peer-ca": f"{holder.name}-peer"}
    return {"ca": holder.name}


def _blocks_without(path: Path, content: bytes) -> list[bytes]:
    """Returns the blocks of a PEM file, if it exists, whose bytes do not contain `content`."""
    blocks = pem.parse_blocks(read_pem(path) if path.exists() else b"")
    return [block.encode().encode() for block in blocks if content not in block.der]
