"""The directory that `vard-http init` writes: one folder for the CAs, each member and each client.

A command computes all files before it writes the first, so bad input changes nothing.
"""

import contextlib
import fcntl
import os
import re
import secrets
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec
from cryptography import x509
from msgspec.structs import replace

from vard_http._cli.deploy import certificates, templates
from vard_http._cli.deploy.certificates import (
    Authority,
    Key,
    encode_certificate,
    encode_key,
    read_pem,
)
from vard_http._cli.deploy.plan import ADMIN, Application, DeployError, Plan, PlannedMember
from vard_http._dial import pem
from vard_http._util.files import atomic_write, fsync_directory
from vard_http._util.user_text import read_password_file

_PLAN_FILE: Final = "ca/site.yaml"
_AUTHORITIES: Final = ("ca", "peer-ca")
_LOOPBACK: Final = ("127.0.0.1", "::1")
"""Tunnels end at these addresses, and peers on one machine connect from them."""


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
        self._issued: set[Path] = set()

    def populate(self) -> None:
        for name, authority in self._authorities.items():
            self._pending[self._path / "ca" / f"{name}-key.pem"] = encode_key(authority.key)
            self._add_trust(self._path / "ca", name)
        for member in self._plan.members:
            self._create_member(member, "new")
        self._create_application(ADMIN)
        self._set_plan(self._plan)

    def add_application(self, application: Application) -> None:
        if path := self.find_distrust("ca"):
            raise DeployError(
                f"{path} does not have the site's CA, so the cluster would reject its signature;"
                f" issue a certificate for {application.name} with your own CA"
            )
        others = [each for each in self._plan.applications if each.name != application.name]
        self._set_plan(replace(self._plan, applications=(*others, application)))
        self._create_application(application)

    def add_member(self, member: PlannedMember) -> list[Path]:
        """Adds a member to the site, and lists it in the others' files.

        Returns the files whose list the operator has edited.
        """
        old = self._plan
        others = [other for other in old.members if other.name != member.name]
        self._set_plan(replace(old, members=(*others, member)))
        self._create_member(member, "existing")
        for ca in _AUTHORITIES:
            if trusted := self.find_distrust(ca):
                # `install` then fails until the operator has supplied the missing certificate.
                stem = member.name + ("-peer" if ca == "peer-ca" else "")
                del self._pending[self._path / member.name / f"{stem}.pem"]
                text = pem.certificates(read_pem(trusted))  # The file may also have a key.
                self._pending[self._path / member.name / trusted.name] = text.encode()
        lines = {
            self._path / other.name / templates.CONFIG_FILE: templates.cluster_line
            for other in others
        }
        for application in (ADMIN, *old.applications):
            lines[self._path / application.name / templates.ENV_FILE] = templates.endpoints_line
        edited = []
        for path in filter(Path.exists, lines):
            pattern = rf"(?m)^{re.escape(lines[path](old))}(?=\r?$)".encode()
            content, count = re.subn(pattern, lines[path](self._plan).encode(), path.read_bytes())
            if count:
                self._pending[path] = content
            else:
                edited.append(path)
        return edited

    def renew(self) -> dict[str, bool]:
        """Renews the certificates of the CAs, the members and the applications.

        Returns for each name whether it was renewed, which needs its folder. Raises DeployError if
        that of a member is missing. Keys are kept, so that a reader never finds a certificate
        beside the wrong key. A CA that the operator has supplied is left as it is.
        """
        folders = (self._path / member.name for member in self._plan.members)
        if missing := [f"{folder} is missing" for folder in folders if not folder.is_dir()]:
            raise DeployError(
                f"nothing was renewed: {', '.join(missing)}. Put a member's folder back, or create"
                " it empty for new keys. If the member was removed, delete it from"
                f" {self._path / _PLAN_FILE}"
            )
        for name, authority in self._authorities.items():
            if authority.is_generated:
                self._authorities[name] = authority.renewed()
                self._add_trust(self._path / "ca", name)
        holders: list[PlannedMember | Application] = [
            *self._plan.members,
            ADMIN,
            *self._plan.applications,
        ]
        is_present = {holder.name: (self._path / holder.name).is_dir() for holder in holders}
        for holder in holders:
            if not is_present[holder.name]:
                continue
            if isinstance(holder, PlannedMember):
                self._certify_member(holder)
            else:
                self._certify_application(holder)
        return is_present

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
            if path in self._issued and path.exists()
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
        """Writes the changed files.

        Undoes its changes after an error or Ctrl-C, so that the command can be repeated.
        """
        with contextlib.ExitStack() as undo:
            for path, content in self._pending.items():
                if not path.parent.exists():
                    path.parent.mkdir(mode=0o700)
                    undo.callback(path.parent.rmdir)
                if path.exists():
                    undo.callback(_write, path, path.read_bytes())
                else:
                    undo.callback(path.unlink, missing_ok=True)
                _write(path, content)
            fsync_directory(self._path)
            undo.pop_all()

    def _set_plan(self, plan: Plan) -> None:
        self._plan = plan
        self._pending[self._path / _PLAN_FILE] = msgspec.yaml.encode(plan)

    def _create_member(self, member: PlannedMember, state: str) -> None:
        path = self._new_folder(member.name) / templates.CONFIG_FILE
        self._pending[path] = templates.configuration(self._plan, member, state).encode()
        self._certify_member(member)

    def _create_application(self, application: Application) -> None:
        self._new_folder(application.name)
        self._certify_application(application)

    def _new_folder(self, name: str) -> Path:
        folder = self._path / name
        if os.path.lexists(folder):
            raise DeployError(
                f"{folder} already exists; choose another name, or renew with `vard-http renew`"
            )
        return folder

    def _certify_member(self, member: PlannedMember) -> None:
        folder = self._path / member.name
        hosts = (member.host, *member.aliases, *_LOOPBACK)
        for ca, stem, names in (
            ("ca", member.name, (*hosts, "localhost")),
            ("peer-ca", f"{member.name}-peer", hosts),
        ):
            self._check_issuer(folder / f"{stem}.pem", ca)
            key = self._key(folder / f"{stem}-key.pem")
            certificate = self._authorities[ca].issue(key, member.name, self._days, names)
            self._add_certificate(folder / f"{stem}.pem", ca, certificate)
            self._add_trust(folder, ca)

    def _certify_application(self, application: Application) -> None:
        name = application.name
        folder = self._path / name
        if not (folder / templates.ENV_FILE).exists():
            text = templates.environment(self._plan, folder)
            self._pending[folder / templates.ENV_FILE] = os.fsencode(text)
        self._check_issuer(folder / f"{name}.pem", "ca")
        key = self._key(folder / f"{name}-key.pem")
        certificate = self._authorities["ca"].issue(key, application.user, self._days)
        self._add_certificate(folder / f"{name}.pem", "ca", certificate)
        # Many clients verify a server only up to a root.
        self._add_trust(folder, "ca", self._authorities["ca"].issuers)
        password = self._password(folder / "p12-password")
        self._pending[folder / f"{name}.p12"] = certificates.encode_pkcs12(
            f"{name} of {self._plan.token}", key, certificate, password
        )

    def _add_certificate(self, path: Path, ca: str, certificate: x509.Certificate) -> None:
        self._pending[path] = self._authorities[ca].encode_chain(certificate)
        self._issued.add(path)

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
            return certificates.load_key(path)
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
        blocks = pem.parse_blocks(read_pem(path) if path.exists() else b"")
        others = [block.encode().encode() for block in blocks if own_key not in block.der]
        self._pending[path] = b"".join(dict.fromkeys(chain + others))


def create_site(path: Path, members: Sequence[PlannedMember], days: int) -> None:
    """Writes a new site with its CAs into a missing or empty directory.

    Raises OSError or DeployError.
    """
    plan = Plan(f"site-{secrets.token_hex(4)}", tuple(members))
    authorities = {name: Authority.create(f"{plan.token} {name}") for name in _AUTHORITIES}
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    with _locked(path):
        if any(path.iterdir()):
            raise DeployError(
                f"{path} already exists and is not empty; choose another --out, or change it with"
                " `vard-http issue`, `add-member` or `renew`"
            )
        site = Site(path, plan, authorities, days)
        site.populate()
        site.save()


@contextlib.contextmanager
def changing_site(path: Path, days: int) -> Iterator[Site]:
    """Locks and yields an existing site, and saves it unless the block raises.

    Raises OSError or DeployError.
    """
    plan_file = path / _PLAN_FILE
    if not plan_file.exists():
        raise DeployError(
            f"{plan_file} is missing; set --site to the directory that `vard-http init` wrote"
        )
    with _locked(path):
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


def _write(path: Path, content: bytes) -> None:
    with atomic_write(path, inherits_owner=False) as file:
        file.write(content)
        if path.exists():  # A member that runs in this folder may be another user.
            status = path.stat()
            os.fchown(file.fileno(), status.st_uid, status.st_gid)
            os.fchmod(file.fileno(), status.st_mode)


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Locks the directory during the block.

    Without this, one of two concurrent commands would be left out of later renewals.
    """
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
