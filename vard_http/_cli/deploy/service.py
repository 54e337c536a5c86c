"""Installs a member under systemd. Each step can be repeated, after a failure or a renewal."""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from vard_http._cli.deploy.bundle import (
    CONFIG_DIRECTORY,
    DATA_DIRECTORY,
    Bundle,
    differing_settings,
    read_bundle,
    read_config,
    read_yaml_text,
    revocation_settings,
)
from vard_http._cli.deploy.handshakes import check_against_installed
from vard_http._cli.deploy.plan import DeployError
from vard_http._cli.deploy.templates import CONFIG_FILE
from vard_http._dial.validity import first_to_expire
from vard_http._listener.tls.security import parse_revoked_serials
from vard_http._storage import exists
from vard_http._util.files import atomic_write
from vard_http._util.shell import shell_line

_SERVICE: Final = "vard-http"
_USUAL_PROGRAM: Final = "/opt/vard-http/bin/vard-http"
_SYSTEM_FILES: Final = {
    "vard-http.sysusers": "/etc/sysusers.d/vard-http.conf",
    "vard-http.tmpfiles": "/etc/tmpfiles.d/vard-http.conf",
    "vard-http.service": "/etc/systemd/system/vard-http.service",
}
_HIDDEN_DIRECTORIES: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""The unit's ProtectHome and PrivateTmp hide these from the service."""


class Installer:
    """Installs a member as a systemd service.

    Writes below `root`, and starts the service only if that is /. `report` gets each outcome.
    """

    def __init__(self, root: Path, report: Callable[[str], None]) -> None:
        self._root = root.resolve()
        self._report = report
        self._config_file = self._below_root(CONFIG_DIRECTORY / CONFIG_FILE)

    def install(self, folder: Path, *, replace_config: bool) -> None:
        """Installs a member's folder, or updates an installation from it.

        Raises OSError or DeployError.
        """
        bundle = read_bundle(folder)
        _check_machine()
        is_first = not self._config_file.exists()
        if is_first:
            self._check_data_is_not_left(folder, bundle)
        elif not replace_config:
            self._check_same_member(folder, bundle, "--replace-config if it has no data")
        elif self._has_data_to_keep():
            self._check_same_member(folder, bundle, f"delete {self._config_file} first")
            self._check_same_data_dir(folder, bundle)
        if not is_first and self._has_data_to_keep():
            self._check_same_peer_ca(folder, bundle)
        self._check_revocations_stay(folder, bundle)
        self._install_system_files()
        directory = self._config_file.parent
        group = directory.stat().st_gid
        for name, content in bundle.files.items():
            _write(directory / name, content, 0o640, group)
        if is_first or replace_config:
            _write(self._config_file, bundle.text.encode(), 0o640, group)
        if is_first:
            self._report(f"Installed {bundle.config.name} in {directory}.")
        else:
            self._report(f"Installed the certificates in {directory}. They need no restart.")
            self._report_config(bundle, replace_config)
        # A renewal must not start a member that the operator has stopped.
        if is_first or not self._has_run():
            self._enable()
        self._check_revocation_lists(bundle)

    def _check_revocations_stay(self, folder: Path, bundle: Bundle) -> None:
        """Raises DeployError if a list, as in an old copy of the site, would undo a revocation."""
        for file in revocation_settings(bundle.config).values():
            installed = self._config_file.parent / Path(file).name
            if installed.name not in bundle.files:
                continue
            try:
                revoked = parse_revoked_serials(installed.read_bytes())
            except FileNotFoundError, ValueError:  # An unusable list must stay replaceable.
                continue
            try:
                revoked -= parse_revoked_serials(bundle.files[installed.name])
            except ValueError as error:
                raise DeployError(f"{folder / file} is no revocation list: {error}") from None
            if revoked:
                raise DeployError(
                    f"{folder / file} lacks certificates that {installed} revokes; use the newest"
                    " copy of the site, or copy the installed lists into this member's folder in"
                    " the site. To accept those certificates again, replace that file yourself"
                )

    def _check_revocation_lists(self, bundle: Bundle) -> None:
        """Raises DeployError if the installed configuration, as one of 0.14, ignores a list."""
        installed = revocation_settings(read_config(self._config_file))
        lines = [
            f"`{setting}: {CONFIG_DIRECTORY / Path(file).name}`"
            for setting, file in revocation_settings(bundle.config).items()
            if file and not installed[setting]
        ]
        if lines:
            raise DeployError(
                f"the member still accepts revoked certificates; add {' and '.join(lines)} to"
                f" {self._config_file}, and run `systemctl restart {_SERVICE}`"
            )

    def _has_run(self) -> bool:
        data = DATA_DIRECTORY / read_config(self._config_file).data_dir
        return self._below_root(data).exists()

    def _has_data_to_keep(self) -> bool:
        try:
            return self._has_run()
        except DeployError:  # An invalid configuration must stay replaceable.
            return False

    def _check_data_is_not_left(self, folder: Path, bundle: Bundle) -> None:
        data = Path(bundle.config.data_dir)
        target = self._below_root(bundle.data_dir)
        if not data.is_absolute() and exists(folder / data) and not exists(target):
            raise DeployError(
                f"the service would start without the data in {folder / data}; stop that member,"
                f" and delete the data, or move it to {target} for the user {_SERVICE}"
            )

    def _check_same_data_dir(self, folder: Path, bundle: Bundle) -> None:
        installed = DATA_DIRECTORY / read_config(self._config_file).data_dir
        given = Path(bundle.config.data_dir)
        if installed != (given if given.is_absolute() else bundle.data_dir):
            raise DeployError(
                f"the service would restart without the data in {installed};"
                f" set data-dir to that in {folder / CONFIG_FILE}"
            )

    def _check_same_peer_ca(self, folder: Path, bundle: Bundle) -> None:
        installed = read_config(self._config_file).peer_trusted_ca_file
        path = self._below_root(DATA_DIRECTORY / installed)
        has_peers = len(bundle.config.initial_cluster) > 1
        if not (has_peers and bundle.config.peer_cert_file and path.is_file()):
            return
        validity = first_to_expire(path.read_bytes())
        # An expired or unreadable CA verifies nothing, and must stay replaceable.
        if validity and not validity.problem():
            with contextlib.chdir(folder):
                check_against_installed(bundle.config, str(path))

    def _check_same_member(self, folder: Path, bundle: Bundle, remedy: str) -> None:
        installed, given = (
            f"{config.name} of {config.initial_cluster_token}"
            for config in (read_config(self._config_file), bundle.config)
        )
        if installed != given:
            raise DeployError(
                f"{self._config_file} is for {installed}, but {folder} is for {given};"
                f" use this machine's folder, or {remedy}"
            )

    def _install_system_files(self) -> None:
        umask = os.umask(0o022)
        try:
            for name, destination in _SYSTEM_FILES.items():
                path = self._below_root(Path(destination))
                if os.path.lexists(path):
                    continue
                text = (Path(__file__).with_name("systemd") / name).read_text("utf-8")
                if _USUAL_PROGRAM in text:
                    text = text.replace(_USUAL_PROGRAM, self._program(path))
                path.parent.mkdir(parents=True, exist_ok=True)
                _write(path, text.encode(), 0o644, 0)
            self._run("systemd-sysusers", "vard-http.conf")
            self._run("systemd-tmpfiles", "--create", "vard-http.conf")
        finally:
            os.umask(umask)

    def _program(self, unit: Path) -> str:
        """Returns the command that runs this installation, in the syntax of ExecStart."""
        python = Path(sys.executable)
        for path in (python, python.resolve(), Path(__file__).parents[2]):
            if any(map(path.is_relative_to, _HIDDEN_DIRECTORIES)):
                self._report(
                    f"Warning: the service cannot start, because its sandbox hides {path}."
                    f" Delete {unit}, and repeat this from an installation in /opt/vard-http."
                )
                break
        script = python.with_name("vard-http")
        command = [str(script)] if script.exists() else [str(python), "-m", "vard_http"]
        return shlex.join(command).replace("%", "%%")

    def _report_config(self, bundle: Bundle, is_replaced: bool) -> None:
        path = self._config_file
        if is_replaced:
            self._report(f"Replaced {path}. It applies after `systemctl restart {_SERVICE}`.")
        elif names := differing_settings(read_yaml_text(path), bundle.text):
            self._report(f"Kept {path}, which differs in {', '.join(names)}. See --replace-config.")

    def _enable(self) -> None:
        self._run("systemctl", "enable", _SERVICE)
        if self._root == Path("/"):
            # Without --no-block this would wait for the members that are not installed yet.
            self._run("systemctl", "start", "--no-block", _SERVICE)
            self._report(f"Starting. `journalctl -u {_SERVICE}` shows what it waits for.")

    def _run(self, program: str, *arguments: str) -> None:
        root = [] if self._root == Path("/") else [f"--root={self._root}"]
        command = [program, *root, *arguments]
        result = subprocess.run(command, capture_output=True, text=True, errors="replace")
        if result.returncode:
            raise DeployError(f"`{shell_line(command)}` failed: {result.stderr.strip()}")

    def _below_root(self, path: Path) -> Path:
        return self._root / path.relative_to("/")


def _check_machine() -> None:
    if os.geteuid() != 0:
        raise DeployError("installing a service needs root; use sudo")
    for program in ("systemctl", "systemd-sysusers", "systemd-tmpfiles"):
        if shutil.which(program) is None:
            raise DeployError(
                f"{program} is not installed; without systemd, run"
                f" `vard-http --config-file {CONFIG_FILE}` in the member's folder"
            )


def _write(path: Path, content: bytes, mode: int, group: int) -> None:
    """Writes a file atomically, with root as its owner.

    Sets the permissions before the file appears, because a running member reads it at once.
    """
    with atomic_write(path, inherits_owner=False) as file:
        file.write(content)
        os.fchown(file.fileno(), 0, group)
        os.fchmod(file.fileno(), mode)
