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
from msgspec.structs import replace

from vard_http._cli.deploy import certificates, templates
from vard_http._cli.deploy.bundle import read_config, read_yaml_text, revocation_settings
from vard_http._cli.deploy.certificates import (
    Authority,
    read_pem,
)
from vard_http._cli.deploy.certifier import Certifier, Revocation, stems
from vard_http._cli.deploy.plan import ADMIN, Application, DeployError, Holder, Plan, PlannedMember
from vard_http._cli.deploy.writing import locked, write_files
from vard_http._dial import pem
from vard_http._util.files import create_directory, fsync_directory

_PLAN_FILE: Final = "ca/site.yaml"
_REMOVED_FOLDER: Final = "ca/removed"
_AUTHORITIES: Final = ("ca", "peer-ca")


class Renewal(enum.Enum):
    DONE = enum.auto()
    MISSING = enum.auto()
    REVOKED = enum.auto()


class NamedLists(NamedTuple):
    """Has the members' configurations that did not name the site's revocation lists."""

    added: list[Path]
    """These named none, and now name the site's."""
    others: list[Path]
    """These name other lists."""


class Site:
    """Collects changed files until `save`. New certificates are valid for `days`."""

    def __init__(
        self, path: Path, plan: Plan, authorities: dict[str, Authority], days: int
    ) -> None:
        self._path = path
        self._plan = plan
        self._pending: dict[Path, bytes] = {}
        self.certifier = Certifier(path, authorities, days, self._pending)

    def populate(self) -> None:
        self.certifier.add_authorities()
        for member in self._plan.members:
            self._create_member(member, "new")
        self.certifier.certify(ADMIN, self._plan)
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
        self.certifier.certify(application, self._plan)

    def reissue(self, holder: Holder) -> None:
        """Gives a member or the administrator new keys in place of revoked ones."""
        for ca in stems(holder):
            self._require_own_ca(ca, holder.name)
        self.certifier.certify(holder, self._plan)

    def add_member(self, member: PlannedMember) -> list[Path]:
        """Adds a member to the site, and lists it in the others' files.

        Returns the files whose list the operator has edited.
        """
        others = [other for other in self._plan.members if other.name != member.name]
        edited = self._set_members((*others, member))
        self._create_member(member, "existing")
        for ca, stem in stems(member).items():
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
        return self.certifier.revoke(holder)

    def is_revoked(self, name: str) -> bool:
        """Returns whether the folder `name` has a revoked certificate, which `issue` replaces."""
        holder = self._plan.holders.get(name)
        return holder is not None and self.certifier.is_revoked(holder)

    def name_revocation_lists(self) -> NamedLists:
        """Names the lists in the members' configurations that have none, as those of 0.14."""
        added = []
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
                added.append(path)
        return NamedLists(added, others)

    def renew(self) -> dict[str, Renewal]:
        """Renews the certificates of the CAs, the members and the applications.

        Returns what became of each name. Raises DeployError if the folder of a member is missing.
        Keys are kept, so that a reader never finds a certificate beside the wrong key. A CA that
        the operator has supplied is left as it is.
        """
        self._require_folders(self._plan.members)
        self.certifier.renew_authorities()
        outcomes = {}
        for name, holder in self._plan.holders.items():
            if not (self._path / name).is_dir():
                outcomes[name] = Renewal.MISSING
            elif self.is_revoked(name):
                outcomes[name] = Renewal.REVOKED
            else:
                self.certifier.certify(holder, self._plan)
                outcomes[name] = Renewal.DONE
        return outcomes

    def find_distrust(self, ca: str) -> Path | None:
        """Returns a file in which the operator has replaced the site's CA `ca` by another."""
        own_key = certificates.encode_public_key(self.certifier.authorities[ca].certificate)
        names = [*(member.name for member in self._plan.members), ADMIN.name]
        for path in filter(Path.exists, (self._path / name / f"{ca}.pem" for name in names)):
            if not any(own_key in block.der for block in pem.parse_blocks(read_pem(path))):
                return path
        return None

    def save(self) -> None:
        """Writes the changed files. Raises OSError.

        The record and the revocation lists come first, so that no certificate can be used without
        being recorded. Every command writes them, which completes a `revoke` that was killed.
        """
        write_files(self.certifier.records(self._plan.members) | self._pending)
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
        self.certifier.certify(member, self._plan)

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
