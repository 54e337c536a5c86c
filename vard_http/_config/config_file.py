"""Reads a YAML or JSON configuration file (v2 contract 16.1).

The keys are flag names, and some settings may also be in sections. Each value is converted to the
string that the flag would have, so that a file and the equivalent flags give the same Config.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

from vard_http._config.go_yaml import Node, Scalar, Section, is_empty, parse_documents
from vard_http._config.near_misses import NEVER_EMPTY
from vard_http._config.setting import DURATION, TEXT, RawValue, Setting, verification_error
from vard_http._config.table import FILE_SETTINGS, hint

type Layout = Mapping[str, str | Layout | None]
"""Maps each key to the name of a setting, to a section, or to None if it means nothing."""

_TLS_KEYS: Final = (
    "cert-file",
    "key-file",
    "client-cert-file",
    "client-key-file",
    "client-cert-auth",
    "trusted-ca-file",
    "auto-tls",
)
_DISCOVERY_CLIENT_KEYS: Final = (
    "endpoints",
    "dial-timeout",
    "request-timeout",
    "keepalive-time",
    "keepalive-timeout",
)
_DISCOVERY_TLS_KEYS: Final = (
    "cert",
    "key",
    "cacert",
    "insecure-transport",
    "insecure-skip-tls-verify",
)

SECTIONS: Final[Layout] = {
    "client-transport-security": {
        **{key: key for key in _TLS_KEYS},
        "allowed-cn": "client-cert-allowed-cn",
        "allowed-hostname": "client-cert-allowed-hostname",
        # As in etcd, only the certificates of peers are compared with their addresses.
        "skip-client-san-verification": None,
    },
    "peer-transport-security": {
        **{key: f"peer-{key}" for key in _TLS_KEYS},
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "socket-options": {"reuse-port": "socket-reuse-port", "reuse-address": "socket-reuse-address"},
    "discovery-config": {
        "token": "discovery-token",
        "client": {
            **{key: f"discovery-{key}" for key in _DISCOVERY_CLIENT_KEYS},
            "secure": {key: f"discovery-{key}" for key in _DISCOVERY_TLS_KEYS},
            "auth": {"username": "discovery-user", "password": "discovery-password"},
        },
    },
}

_FLAG_PREFIXES: Final = {
    "client-transport-security": ("", "client-"),
    "peer-transport-security": ("peer-", ""),
}
"""In these sections, another key stands for the first flag that a prefix makes of it."""

_OLD_CA_KEYS: Final = ("ca-file", "peer-ca-file")
"""etcd 3.4 has replaced these with trusted-ca-file."""

_TOP_LEVEL: Final[Layout] = {
    **{name: name for name in FILE_SETTINGS},
    # etcd spells this key differently from its flag.
    "experimental-snapshot-catch-up-entries": "experimental-snapshot-catchup-entries",
    **SECTIONS,
}

_TYPE_NAMES: Final = {
    str: "a string",
    int: "a number",
    bool: "true or false",
    list: "a list of strings",
}


def read_config_file(file: RawValue) -> tuple[dict[str, RawValue], list[str]]:
    """Returns the file's values by setting name, and warnings about misplaced and repeated keys.

    `file` holds the path and the flag or variable that gave it. Raises ConfigError.
    """
    path = file.text
    try:
        documents = parse_documents(Path(path).read_bytes())
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise verification_error(f"open {path}: {reason} ({file.source} names the file)") from None
    except ValueError as error:
        raise verification_error(f"{path}: error converting YAML: {error}") from None
    documents = [document for document in documents if not is_empty(document)]
    if len(documents) > 1:
        raise verification_error(f"{path}: expected one YAML document; remove the inner '---'")
    reader = _Reader(path)
    for document in documents:
        reader.read_section(document, _TOP_LEVEL, "")
    reader.apply_misplaced()
    return reader.values, reader.warnings


class _Reader:
    """Collects the values and the warnings of one file."""

    def __init__(self, path: str) -> None:
        self._path = path
        self.values: dict[str, RawValue] = {}
        self.warnings: list[str] = []
        self._misplaced: list[tuple[Setting, RawValue]] = []

    def read_section(self, node: Node, layout: Layout, section: str) -> None:
        """Reads a mapping. `section` is its dotted name, which is empty at the top level."""
        if is_empty(node):
            return
        if not isinstance(node, Section):
            location = self._location(section)
            raise verification_error(f"{location}: expected a mapping of keys to values")
        for written_key, value in node.entries:
            key = written_key.lower()  # Go's decoder ignores case.
            dotted_key = f"{section}.{key}" if section else key
            target = layout.get(key)
            if key not in layout:
                self._read_unknown(key, value, layout, section)
            elif isinstance(target, str):
                setting = FILE_SETTINGS[target]
                if raw := _to_raw_value(setting, value, self._location(dotted_key)):
                    self._store(setting, raw)
            elif target is not None:
                self.read_section(value, target, dotted_key)

    def _location(self, key: str) -> str:
        return f"{self._path}: {key}" if key else self._path

    def _store(self, setting: Setting, raw: RawValue) -> None:
        """Records a value. The last one wins, unless that would drop a critical setting."""
        if "\0" in raw.text:  # No flag can have this character, and no path may.
            raise verification_error(f"{raw.source}: the value has a NUL character")
        earlier = self.values.get(setting.name)
        if earlier and earlier.text and earlier.text != raw.text:
            conflict = f"{raw.source}: {setting.name} is set twice, to different values"
            if not setting.critical:
                self.warnings.append(f"{conflict}; the last one is used")
            elif raw.text:
                raise verification_error(f"{conflict}; remove one of them")
            else:
                return
        self.values[setting.name] = raw

    def apply_misplaced(self) -> None:
        """Adds the security settings that etcd would ignore. None can weaken a proper key."""
        for setting, raw in self._misplaced:
            if setting.name.endswith("client-cert-auth"):
                self.values.pop(setting.name, None)  # A misplaced `false` does not get here.
            self._store(setting, raw)
            self.warnings.append(f"{raw.source} is read as {setting.name}; etcd ignores it there")

    def _read_unknown(self, key: str, value: Node, layout: Layout, section: str) -> None:
        """Handles a key that etcd ignores. Raises ConfigError unless it is empty or can apply."""
        if is_empty(value):
            return
        location = self._location(section)
        meant = _setting_meant_by(key, section)
        if meant and meant.group == "Security":
            is_off = isinstance(value, Scalar) and value.value is False
            raw = _to_raw_value(meant, value, self._location(f"{section}.{key}"))
            if raw and not is_off:
                self._misplaced.append((meant, raw))
        elif section and key in _TOP_LEVEL:
            raise verification_error(f"{location}: {key} belongs at the top level; unindent it")
        else:
            advice = f" ({section} takes {', '.join(layout)})" if section else hint(key, layout)
            raise verification_error(
                f"{location}: unknown key {_printable(key)}{advice}; correct or remove it, because"
                " it would have no effect"
            )


def _setting_meant_by(key: str, section: str) -> Setting | None:
    """Recognizes a flag's name inside a TLS section, as in the sample file of etcd 3.3."""
    if key in _OLD_CA_KEYS:
        key = key.replace("ca-file", "trusted-ca-file")
    # In this section, `client-crl-file` is about the clients of the peer port.
    if section == "peer-transport-security" and key.startswith(
        ("client-crl", "client-cert-allowed")
    ):
        key = key.replace("client-", "peer-", 1)
    names = (prefix + key for prefix in _FLAG_PREFIXES.get(section, ()))
    return next((FILE_SETTINGS[name] for name in names if name in FILE_SETTINGS), None)


def _printable(key: str) -> str:
    return key if key.isprintable() else ascii(key)


def _to_raw_value(setting: Setting, node: Node, location: str) -> RawValue | None:
    """Converts a YAML value to a flag value, or to None if it is unset. Raises ConfigError."""
    accepted_types = setting.kind.yaml_types
    if isinstance(node, Scalar):
        # An empty string is a value for a free-text setting. For URL lists and the like it is not.
        is_unset = node.value == "" and setting.kind is not TEXT and str in accepted_types
        if node.value is None or is_unset:
            return RawValue("", location) if setting.name in NEVER_EMPTY else None
        text = _scalar_text(setting, node)
        if text is not None:
            return RawValue(text, location, is_number=type(node.value) is int)
        found = type(node.value).__name__
    elif node == [] and setting.name == "log-outputs":
        return None
    elif isinstance(node, list):
        items = tuple(item.text for item in node if isinstance(item, Scalar))
        if list in accepted_types and len(items) == len(node):
            is_none = not items and setting.name in NEVER_EMPTY  # `[]` is no accident.
            return None if is_none else RawValue(",".join(items), location, items)
        found = "list"
    else:
        found = "mapping"
    expected = " or ".join(_TYPE_NAMES[accepted] for accepted in accepted_types)
    advice = ""
    if found == "bool" and str in accepted_types:
        advice = "; quote it to make it a string"
    elif found == "str":
        advice = "; a value in quotes is a string"
    raise verification_error(
        f"{location}: expected {expected}, not {found}{advice} ({setting.allowed_description})"
    )


def _scalar_text(setting: Setting, scalar: Scalar) -> str | None:
    """Returns the scalar as a flag's value, or None if the setting does not take its type."""
    accepted_types = setting.kind.yaml_types
    value_type = type(scalar.value)
    if value_type is bool and bool in accepted_types:
        return "true" if scalar.value else "false"
    if value_type is int and int in accepted_types:
        # Go decodes a bare number as a duration in nanoseconds.
        return f"{scalar.value}ns" if setting.kind is DURATION else str(scalar.value)
    # `name: 1` and `proxy: off` mean what they say, but `data-dir: false` is a template's mistake.
    is_literal_boolean = value_type is bool and scalar.text.lower() in ("true", "false")
    return scalar.text if str in accepted_types and not is_literal_boolean else None
