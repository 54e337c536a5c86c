"""Reads a member's folder, and changes its relative paths to those of the systemd service."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import orjson
import yaml

from vard_http._cli.deploy.handshakes import check_handshakes
from vard_http._cli.deploy.plan import DeployError
from vard_http._cli.deploy.templates import CONFIG_FILE
from vard_http._config import Config, ConfigError, load
from vard_http._config.model import client_tls_settings, peer_tls_settings
from vard_http._dial.tls import Tls
from vard_http._dial.validity import first_to_expire
from vard_http._server.backups import check_backup_settings

CONFIG_DIRECTORY: Final = Path("/etc/vard-http")
DATA_DIRECTORY: Final = Path("/var/lib/vard-http")
_BACKUP_DIRECTORY: Final = Path("/var/backups/vard-http")
_FILE_SETTINGS: Final = ("-file", "-cacert", "-cert", "-key")


@dataclass(frozen=True)
class Bundle:
    """Holds what is installed for one member.

    `text` is the configuration to install, and `files` has what it names, by file name.
    """

    config: Config
    text: str
    files: dict[str, bytes]

    @property
    def data_dir(self) -> Path:
        return DATA_DIRECTORY / self.config.name


def read_config(path: Path) -> Config:
    try:
        return load(["--config-file", str(path)], {})
    except ConfigError as error:
        raise DeployError(f"{path}: {error}") from None


def revocation_settings(config: Config) -> dict[str, str]:
    """Returns the paths of a member's revocation lists, by the names of their settings."""
    return {"client-crl-file": config.client_crl_file, "peer-crl-file": config.peer_crl_file}


def read_yaml_text(path: Path) -> str:
    """Returns a configuration file's text, decoded as YAML prescribes. Raises DeployError."""
    content = path.read_bytes()
    try:
        encoding = yaml.reader.Reader(content).encoding
    except yaml.YAMLError as error:
        raise DeployError(f"{path} is not text in UTF-8 or UTF-16") from error
    return content.decode(str(encoding)).removeprefix("\N{BYTE ORDER MARK}")


def read_bundle(folder: Path) -> Bundle:
    """Reads a member's folder, and rewrites its relative paths to the installed ones.

    Raises OSError or DeployError unless the configuration and its certificates are usable.
    """
    path = folder / CONFIG_FILE
    if not path.exists():
        raise DeployError(f"{path} is missing; name a member's folder, such as site/node1")
    config = read_config(path)
    with contextlib.chdir(folder):
        _check_certificates(config)
        check_handshakes(config)
    try:
        # A mistyped URL would otherwise be taken for a relative path, and be replaced below.
        check_backup_settings(config)
    except ConfigError as error:
        raise DeployError(f"{path}: {error}") from None
    text = read_yaml_text(path)
    files: dict[str, bytes] = {}
    # A YAML alias gives two settings one node. Later ones go first, so that positions stay valid.
    settings = {node: key for key, node in _scalars(yaml.compose(text))}
    for node, key in reversed(settings.items()):
        value = node.value
        if not node.tag.endswith(":str") or not value or value.startswith("/") or "://" in value:
            continue
        if key == "data-dir":
            target = DATA_DIRECTORY / config.name
        elif key == "backup-dir":
            target = _BACKUP_DIRECTORY
        elif key.endswith(_FILE_SETTINGS):
            target = CONFIG_DIRECTORY / Path(value).name
            content = (folder / value).read_bytes()
            if files.setdefault(target.name, content) != content:
                raise DeployError(f"{path} names two files called {target.name}; rename one")
        else:
            continue
        start = node.start_mark.index
        anchor = f"{text[start:].split()[0]} " if text[start] == "&" else ""
        quoted = orjson.dumps(str(target)).decode()
        text = text[:start] + anchor + quoted + text[node.end_mark.index :]
    return Bundle(config, text, files)


def differing_settings(first: str, second: str) -> list[str]:
    one, other = (
        {(key, node.value) for key, node in _scalars(yaml.compose(text))}
        for text in (first, second)
    )
    return sorted({key for key, _ in one ^ other})


def _scalars(node: yaml.Node | None) -> Iterator[tuple[str, yaml.ScalarNode]]:
    """Yields the name and the node of each scalar setting.

    Includes those of sections, such as etcd's client-transport-security.
    """
    if isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            if isinstance(value, yaml.ScalarNode):
                yield key.value, value
            yield from _scalars(value)


def _check_certificates(config: Config) -> None:
    for side in (client_tls_settings(config), peer_tls_settings(config)):
        if not side.cert_file:
            continue
        Tls(side.trusted_ca_file or None, side.cert_file, side.key_file).context()
        validity = first_to_expire(Path(side.cert_file).read_bytes())
        if validity and (problem := validity.problem()):
            raise DeployError(f"{side.cert_file} {problem}; renew it, or correct the clock")
