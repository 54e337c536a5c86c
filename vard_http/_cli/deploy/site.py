"""The directory that `vard-http init` writes: one folder for the CAs, each member and each client.

A command computes all files before it writes the first, so bad input changes nothing.
"""

import contextlib
import enum
import itertools
import os
import re
import secrets
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from cryptography import x509
from msgspec.structs import replace

from vard_http._cli.deploy import certificates, templates
from vard_http._cli.deploy.bundle import read_config, read_yaml_text, revocation_settings
from vard_http._cli.deploy.certificates import (
    Authority,
    Key,
    encode_certificate,
    encode_key,
    first_certificate,
    read_pem,
)
from vard_http._cli.deploy.issued import IssuedCertificates
from vard_http._cli.deploy.plan import ADMIN, Application, DeployError, Plan, PlannedMember
from vard_http._cli.deploy.writing import locked, write_files
from vard_http._dial import pem
from vard_http._util.files import create_directory, fsync_directory
from vard_http._util.user_text import read_password_file

_PLAN_FILE: Final = "ca/site.yaml"
_ISSUED_FILE: Final = "ca/issued.yaml"
_REMOVED_FOLDER: Final = "ca/removed"
_AUTHORITIES: Final = ("ca", "peer-ca")
_LOOPBACK: Final = ("127.0.0.1", "::1")
"""Tunnels end at these addresses, and peers on one machine connect from them."""

type Holder = PlannedMember | Application


class Renewal(enum.Enum):
    DONE = enum.auto()
    MISSING = enum.auto()
    REVOKED = enum.auto()


class Revocation(NamedTuple):
    """Says how far the revocation of a holder's certificates has reached."""

    has_revoked: bool
    may_be_incomplete: bool
    """A release without the record has issued one, and perhaps earlier ones for the same key."""
    foreign_files: list[Path]
    """These certificates are from the operator's own CA, which has to revoke them."""


class Site:
    """Collects changed files until `save`. New certificates are valid for `days`."""

    def __init__(
        self, path: Path, plan: Plan, authorities: dict[str, Authority], days: int
    ) -> None:
        self._path = path
        self._plan = plan
        self._authorities = authorities
        self._days = days
        self._pending: dict[Path, bytes] = {}
        self._certified: set[Path] = set()
        self._issued = IssuedCertificates.load(path / _ISSUED_FILE)

    def populate(self) -> None:
        for name, authority in self._authorities.items():
            self._pending[self._path / "ca" / f"{name}-key.pem"] = encode_key(authority.key)
            self._add_trust(self._path / "ca", name)
        for member in self._plan.members:
            self._create_member(member, "new")
        self._certify(ADMIN)
        self._set_plan(self._plan)

    @property
    def plan(self) -> Plan:
        return self._plan

    def add_application(self, application: Application) -> None:
        self._require_own_ca("ca", application.name)
        others = [each for each in self._plan.applications if each.name != application.name]
        self._set_plan(replace(self._plan, applications=(*others, application)))
        if not self.is_revoked(application.name):
            self._new_folder(application.name)
        self._certify(application)

    def reissue(self, holder: Holder) -> None:
        """Gives a member or the administrator new keys in place of revoked ones."""
        for ca in _stems(holder):
            self._require_own_ca(ca, holder.name)
        self._certify(holder)

    def add_member(self, member: PlannedMember) -> list[Path]:
        """Adds a member to the site, and lists it in the others' files.

        Returns the files whose list the operator has edited.
        """
        others = [other for other in self._plan.members if other.name != member.name]
        edited = self._set_members((*others, member))
        self._create_member(member, "existing")
        for ca, stem in _stems(member).items():
            if trusted := self.find_distrust(ca):
                # `install` then fails until the operator has supplied the missing certificate.
                del self._pending[self._path / member.name / f"{stem}.pem"]
                text = pem.certificates(read_pem(trusted))  # The file may also have a key.
                self._pending[self._path / member.name / trusted.name] = text.encode()
        return edited

    def removed_folder(self, name: str) -> Path:
        """Returns where the folders of the removed members with this name are kept."""
        return self._path / _REMOVED_FOLDER / name

    def removed_members(self) -> list[str]:
        return [folder.name for folder in (self._path / _REMOVED_FOLDER).glob("*")]

    def drop_member(self, member: PlannedMember) -> list[Path]:
        """Takes a member whose certificates `revoke` has revoked out of the site.

        Its folder may hold its data, so that is only moved. Returns what `add_member` does.
        """
        edited = self._set_members([other for other in self._plan.members if other != member])
        # Until the plan is written, the command can be repeated from its start.
        plan = self._pending.pop(self._path / _PLAN_FILE)
        self.save()
        kept = self.removed_folder(member.name)
        create_directory(kept, parents_mode=0o700)
        if (folder := self._path / member.name).exists():
            numbered = (kept / str(number) for number in itertools.count(1))
            folder.rename(next(path for path in numbered if not path.exists()))
            fsync_directory(kept)
            fsync_directory(self._path)
        self._pending[self._path / _PLAN_FILE] = plan
        return edited

    def revoke(self, holder: Holder) -> Revocation:
        """Revokes all certificates that the site has issued to `holder`.

        Raises DeployError if the folder of another member is missing, which would not learn of it.
        """
        self._require_folders(each for each in self._plan.members if each != holder)
        foreign = []
        for ca, path in self._certificate_files(holder).items():
            if path.exists() and self._authorities[ca].is_foreign(read_pem(path)):
                foreign.append(path)
            else:
                self._record_found(holder, ca, path)
        entries = self._issued.held_by(holder.name)
        self._issued.revoke(holder.name)
        return Revocation(bool(entries), any(entry.was_found for entry in entries), foreign)

    def is_revoked(self, name: str) -> bool:
        """Returns whether the folder `name` has a revoked certificate, which `issue` replaces."""
        holder = self._plan.holders.get(name)
        paths = filter(Path.exists, self._certificate_files(holder).values()) if holder else ()
        found = filter(None, (first_certificate(read_pem(path)) for path in paths))
        return any(self._issued.is_revoked(certificate.public_key()) for certificate in found)

    def name_revocation_lists(self) -> list[Path]:
        """Names the lists in the members' configurations that have none, as those of 0.14.

        Returns the configurations that name other lists than the site's.
        """
        others = []
        paths = (self._path / each.name / templates.CONFIG_FILE for each in self._plan.members)
        for path in filter(Path.exists, paths):
            named = revocation_settings(read_config(path))
            lines = []
            for setting, file in templates.REVOCATION_SETTINGS.items():
                if not named[setting]:
                    lines.append(f"{setting}: {file}\n")
                elif Path(named[setting]).name != file and path not in others:
                    others.append(path)
            if lines:
                self._pending[path] = f"{read_yaml_text(path).rstrip()}\n{''.join(lines)}".encode()
        return others

    def renew(self) -> dict[str, Renewal]:
        """Renews the certificates of the CAs, the members and the applications.

        Returns what became of each name. Raises DeployError if the folder of a member is missing.
        Keys are kept, so that a reader never finds a certificate beside the wrong key. A CA that
        the operator has supplied is left as it is.
        """
        self._require_folders(self._plan.members)
        for name, authority in self._authorities.items():
            if authority.is_generated:
                self._authorities[name] = authority.renewed()
                self._add_trust(self._path / "ca", name)
        outcomes = {}
        for name, holder in self._plan.holders.items():
            if not (self._path / name).is_dir():
                outcomes[name] = Renewal.MISSING
            elif self.is_revoked(name):
                outcomes[name] = Renewal.REVOKED
            else:
                self._certify(holder)
                outcomes[name] = Renewal.DONE
        return outcomes

    def valid_days(self, name: str) -> int:
        """Returns how long the new certificates in the folder `name` work, given their CAs."""
        is_member = any(member.name == name for member in self._plan.members)
        signers = _AUTHORITIES if is_member else ("ca",)
        return min(self._days, *(self._authorities[ca].days_left for ca in signers))

    def kept_authorities(self) -> list[Path]:
        """Returns the files of the CAs that the operator has supplied."""
        kept = (name for name, each in self._authorities.items() if not each.is_generated)
        return [self._path / "ca" / f"{name}.pem" for name in kept]

    def lost_names(self) -> dict[Path, list[str]]:
        """Returns the names that `save` would take out of certificates, by file."""
        losses = {
            path: certificates.names_in(read_pem(path)) - certificates.names_in(content)
            for path, content in self._pending.items()
            if path in self._certified and path.exists()
        }
        return {path: sorted(names) for path, names in losses.items() if names}

    def find_distrust(self, ca: str) -> Path | None:
        """Returns a file in which the operator has replaced the site's CA `ca` by another."""
        own_key = certificates.encode_public_key(self._authorities[ca].certificate)
        names = [*(member.name for member in self._plan.members), ADMIN.name]
        for path in filter(Path.exists, (self._path / name / f"{ca}.pem" for name in names)):
            if not any(own_key in block.der for block in pem.parse_blocks(read_pem(path))):
                return path
        return None

    def save(self) -> None:
        """Writes the changed files. Raises OSError.

        The record comes first, so that no certificate can be used without being in it. Every
        command writes the revocation lists from it, which completes a `revoke` that was killed.
        """
        self._add_revocation_lists()
        record = {self._path / _ISSUED_FILE: self._issued.encode()}
        write_files(record | self._pending)
        self._pending.clear()

    def _set_plan(self, plan: Plan) -> None:
        self._plan = plan
        self._pending[self._path / _PLAN_FILE] = msgspec.yaml.encode(plan)

    def _set_members(self, members: Sequence[PlannedMember]) -> list[Path]:
        """Lists `members` in all files, and last in the plan. Returns those with an edited list."""
        old = self._plan
        new = replace(old, members=tuple(members))
        edited = []
        for name, holder in new.holders.items():
            if isinstance(holder, PlannedMember):
                path, line = self._path / name / templates.CONFIG_FILE, templates.cluster_line
            else:
                path, line = self._path / name / templates.ENV_FILE, templates.endpoints_line
            if not path.exists():
                continue
            # A run that was killed may have written the new line already.
            pattern = rf"(?m)^({re.escape(line(old))}|{re.escape(line(new))})(?=\r?$)".encode()
            content = self._pending.get(path) or path.read_bytes()
            content, count = re.subn(pattern, line(new).encode(), content)
            if count:
                self._pending[path] = content
            else:
                edited.append(path)
        self._set_plan(new)
        return edited

    def _create_member(self, member: PlannedMember, state: str) -> None:
        path = self._new_folder(member.name) / templates.CONFIG_FILE
        self._pending[path] = templates.configuration(self._plan, member, state).encode()
        self._certify(member)

    def _new_folder(self, name: str) -> Path:
        folder = self._path / name
        if os.path.lexists(folder):
            raise DeployError(
                f"{folder} already exists; choose another name, renew with `vard-http renew`, or"
                " `vard-http revoke` it first"
            )
        return folder

    def _require_folders(self, members: Iterable[PlannedMember]) -> None:
        folders = (self._path / member.name for member in members)
        if missing := [f"{folder} is missing" for folder in folders if not folder.is_dir()]:
            raise DeployError(
                f"nothing was changed: {', '.join(missing)}. Put a member's folder back, or create"
                " it empty for new keys. If the member is gone, run `vard-http remove-member`"
            )

    def _require_own_ca(self, ca: str, name: str) -> None:
        if path := self.find_distrust(ca):
            raise DeployError(
                f"{path} does not have the site's CA, so the cluster would reject its signature;"
                f" issue a certificate for {name} with your own CA"
            )

    def _certificate_files(self, holder: Holder) -> dict[str, Path]:
        folder = self._path / holder.name
        return {ca: folder / f"{stem}.pem" for ca, stem in _stems(holder).items()}

    def _certify(self, holder: Holder) -> None:
        """Issues the certificates of a member or a client.

        Each is written after the files that go with it, so a revoked one stays until those exist.
        """
        folder = self._path / holder.name
        for ca, path in self._certificate_files(holder).items():
            authority = self._authorities[ca]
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
                self._add_client_files(folder, key, certificate)
            self._issued.add(holder.name, ca, certificate)
            self._pending[path] = authority.encode_chain(certificate)
            self._certified.add(path)

    def _add_client_files(self, folder: Path, key: Key, certificate: x509.Certificate) -> None:
        if not (folder / templates.ENV_FILE).exists():
            text = templates.environment(self._plan, folder)
            self._pending[folder / templates.ENV_FILE] = os.fsencode(text)
        if not (folder / templates.V2_ENV_FILE).exists():
            self._pending[folder / templates.V2_ENV_FILE] = templates.V2_ENVIRONMENT.encode()
        # Many clients verify a server only up to a root.
        self._add_trust(folder, "ca", self._authorities["ca"].issuers)
        password = self._password(folder / "p12-password")
        self._pending[folder / f"{folder.name}.p12"] = certificates.encode_pkcs12(
            f"{folder.name} of {self._plan.token}", key, certificate, password
        )

    def _record_found(self, holder: Holder, ca: str, path: Path) -> None:
        """Records the certificate at `path`, which a release without the record may have issued."""
        if path.exists() and (certificate := first_certificate(read_pem(path))):
            self._issued.add(holder.name, ca, certificate, was_found=True)

    def _add_revocation_lists(self) -> None:
        """Gives each member the lists of both CAs, and keeps those of other CAs in its files."""
        new_folders = {path.parent for path in self._pending}
        folders = [self._path / member.name for member in self._plan.members]
        for ca, authority in self._authorities.items():
            own_list = authority.revocation_list(self._issued.revocations(ca))
            own_name = authority.certificate.subject.public_bytes()
            for folder in folders:
                if folder.is_dir() or folder in new_folders:
                    path = folder / f"{ca}.crl"
                    self._pending[path] = own_list + b"".join(_blocks_without(path, own_name))

    def _check_issuer(self, path: Path, ca: str) -> None:
        """Raises DeployError if the certificate at `path` is not from the site's CA `ca`.

        A cluster on the operator's own CA would reject the replacement.
        """
        if path.exists() and self._authorities[ca].is_foreign(read_pem(path)):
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
        authority = self._authorities[name]
        own_key = certificates.encode_public_key(authority.certificate)
        chain = list(map(encode_certificate, (authority.certificate, *issuers)))
        self._pending[path] = b"".join(dict.fromkeys(chain + _blocks_without(path, own_key)))


def _stems(holder: Holder) -> dict[str, str]:
    """Maps the CAs that certify `holder` to the names of its files, without their suffixes."""
    if isinstance(holder, PlannedMember):
        return {"ca": holder.name, "peer-ca": f"{holder.name}-peer"}
    return {"ca": holder.name}


def _blocks_without(path: Path, content: bytes) -> list[bytes]:
    """Returns the blocks of a PEM file, if it exists, whose bytes do not contain `content`."""
    blocks = pem.parse_blocks(read_pem(path) if path.exists() else b"")
    return [block.encode().encode() for block in blocks if content not in block.der]


def create_site(path: Path, members: Sequence[PlannedMember], days: int) -> None:
    """Writes a new site with its CAs into a missing or empty directory.

    Raises OSError or DeployError.
    """
    plan = Plan(f"site-{secrets.token_hex(4)}", tuple(members))
    authorities = {name: Authority.create(f"{plan.token} {name}") for name in _AUTHORITIES}
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    with locked(path):
        if any(path.iterdir()):
            raise DeployError(
                f"{path} already exists and is not empty; choose another --out, or change it with"
                " `vard-http issue`, `add-member` or `renew`"
            )
        site = Site(path, plan, authorities, days)
        site.populate()
        site.save()


@contextlib.contextmanager
def changing_site(path: Path, days: int = certificates.DEFAULT_DAYS) -> Iterator[Site]:
    """Locks and yields an existing site, and saves it unless the block raises.

    Raises OSError or DeployError.
    """
    plan_file = path / _PLAN_FILE
    if not plan_file.exists():
        raise DeployError(
            f"{plan_file} is missing; set --site to the directory that `vard-http init` wrote"
        )
    with locked(path):
        try:
            plan = msgspec.yaml.decode(plan_file.read_bytes(), type=Plan)
        except (msgspec.DecodeError, DeployError) as error:
            raise DeployError(f"{plan_file}: {error}") from None
        authorities = {
            name: Authority.load(path / "ca" / f"{name}.pem", path / "ca" / f"{name}-key.pem")
            for name in _AUTHORITIES
        }
        site = Site(path, plan, authorities, days)
        yield site
        site.save()
