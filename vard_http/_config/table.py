"""Loads settings.toml into lookup tables and builds the `--help` text from them."""

import platform
import sys
import tomllib
from collections.abc import Callable, Iterable
from dataclasses import replace
from difflib import get_close_matches
from pathlib import Path
from typing import Any

import msgspec

from vard_http import ETCD_VERSION, __version__
from vard_http._config.setting import KINDS, TEXT, Kind, Setting, choice

_IGNORED_VALUE = Kind(str, "anything, and ignores it", (str, int, list))
_IGNORED_BOOLEAN = Kind(str, "anything, and ignores it", (bool,))

_CRITICAL_GROUPS = ("Security", "Auth", "Scheduled backups", "Standby", "v3 discovery")


class _Entry(msgspec.Struct, forbid_unknown_fields=True):
    """Declares one table of settings.toml. The top of that file explains the fields."""

    default: str
    kind: str = ""
    choices: tuple[str, ...] = ()
    empty_is_default: bool = False
    help: str = ""
    allowed: str = ""
    constraint: str = ""
    late_exit_code: int = 0
    no_effect: str = ""
    old_name: str = ""
    gate: str = ""
    critical: bool = False
    secret: bool = False


def _kind_of(entry: _Entry) -> Kind[Any]:
    if entry.choices:
        return replace(choice(*entry.choices), empty_is_default=entry.empty_is_default)
    if entry.no_effect and not entry.kind:
        # The parser still has to know whether the flag consumes the next argument.
        return _IGNORED_BOOLEAN if entry.default == "false" else _IGNORED_VALUE
    return KINDS[entry.kind]


def _build_setting(group: str, name: str, entry: _Entry) -> Setting:
    kind = _kind_of(entry)
    return Setting(
        name=name,
        kind=kind,
        default=entry.default.replace("{ETCD_VERSION}", ETCD_VERSION),
        help=f"No effect: {entry.no_effect}." if entry.no_effect else entry.help,
        group=group,
        allowed=f"{kind.allowed}; {entry.constraint}" if entry.constraint else entry.allowed,
        no_effect=entry.no_effect,
        late_exit_code=entry.late_exit_code,
        old_name=entry.old_name,
        gate=entry.gate,
        critical=entry.critical or group.startswith(_CRITICAL_GROUPS),
        secret=entry.secret,
    )


def _read_settings() -> dict[str, Setting]:
    document = tomllib.loads(Path(__file__).with_name("settings.toml").read_text("utf-8"))
    groups = msgspec.convert(document, dict[str, dict[str, _Entry]])
    return {
        name: _build_setting(group, name, entry)
        for group, entries in groups.items()
        for name, entry in entries.items()
    }


ETCD_SETTINGS = _read_settings()
"""Holds the settings by their current names."""

VARD_SETTINGS = {name: ETCD_SETTINGS.pop(name) for name in ("me", "node", "port", "dbpath")}
"""Holds the flags of vard's own command line, which have no variables or file keys."""

FILE_SETTINGS = ETCD_SETTINGS | {
    setting.old_name: replace(setting, name=setting.old_name, old_name="")
    for setting in ETCD_SETTINGS.values()
    if setting.old_name
}
"""Holds the settings that a configuration file may contain, by their current and old names."""

_GATES_WITHOUT_FLAG = (
    ("FastLeaseKeepAlive", "true", "it concerns etcd's internals"),
    ("PriorityRequest", "false", "it concerns etcd's internals"),
    ("SetMemberLocalAddr", "false", "the system chooses the source address for peer connections"),
)

FEATURE_GATES = {setting.gate: setting for setting in ETCD_SETTINGS.values() if setting.gate} | {
    gate: _build_setting("", gate, _Entry(default, "bool", no_effect=reason, gate=gate))
    for gate, default, reason in _GATES_WITHOUT_FLAG
}
"""Maps the name of each feature gate to the setting that it controls."""

_NO_LONGER_SUPPORTED = (
    "cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer"
    " max-retry-attempts peer-election-timeout peer-heartbeat-interval retry-interval snapshot"
    " test.coverprofile test.outputdir v vv"
)
"""etcd 3.4 accepts these flags, but only warns about them (v2 contract 16.1)."""

IGNORED_SETTINGS = {
    name: Setting(name, _IGNORED_BOOLEAN, "", "") for name in _NO_LONGER_SUPPORTED.split()
}

VARIABLE_SETTINGS = {
    **FILE_SETTINGS,
    **IGNORED_SETTINGS,
    "config-file": Setting(
        "config-file", TEXT, "", "Path to the configuration file.", critical=True
    ),
    "version": Setting("version", KINDS["bool"], "false", "Print the version and exit."),
}
"""Holds the settings that have an environment variable, by name."""

FLAG_SETTINGS = {**VARIABLE_SETTINGS, **VARD_SETTINGS}
"""Holds the settings that have a flag, by name."""

_REDACTED = "REDACTED"


def without_secrets(arguments: Iterable[str]) -> list[str]:
    """Returns a command line in which the values of the secret flags are replaced."""
    shown = []
    follows_secret_flag = False
    for argument in arguments:
        flag, equals, _ = argument.partition("=")
        setting = FLAG_SETTINGS.get(flag.lstrip("-")) if flag.startswith("-") else None
        if follows_secret_flag:
            shown.append(_REDACTED)
            follows_secret_flag = False
        elif setting is not None and setting.secret:
            shown.append(f"{flag}={_REDACTED}" if equals else flag)
            follows_secret_flag = not equals
        else:
            shown.append(argument)
    return shown


_HINT_SIMILARITY = 0.7


def hint(name: str, settings: Iterable[str], spell: Callable[[str], str] = str) -> str:
    """Returns " (did you mean X?)" for the setting most similar to `name`, or "" if none is.

    `spell` converts a setting's name to the form in which the user would write it.
    """
    candidates = [setting for setting in settings if setting not in IGNORED_SETTINGS]
    matches = get_close_matches(name, candidates, 1, _HINT_SIMILARITY)
    return f" (did you mean {spell(matches[0])}?)" if matches else ""


_MISSPELLING_SIMILARITY = 0.87
"""Two swapped letters in `key-file` reach this, but another program's `ca-cert-file` does not."""


def misspelt_critical_setting(name: str) -> str | None:
    """Returns the critical setting of which the unknown `name` is a misspelling, if any."""
    matches = get_close_matches(name, VARIABLE_SETTINGS, 1, _MISSPELLING_SIMILARITY)
    return matches[0] if matches and VARIABLE_SETTINGS[matches[0]].critical else None


_HELP_TEMPLATE = Path(__file__).with_name("usage.txt").read_text("utf-8")
"""Holds the `--help` text, with the placeholder `{settings}` for the list of flags."""

USAGE_LINE = _HELP_TEMPLATE.partition("\nOther forms:")[0]
"""Holds the first screen of the help text, which -h and a command-line error print."""

_NO_EFFECT_HEADING = "Flags of etcd without an effect here (each gives a warning or an error)"


def usage() -> str:
    """Returns the help text, with the flags in their groups and those without an effect last."""
    settings = (*ETCD_SETTINGS.values(), *VARD_SETTINGS.values())
    sections = dict.fromkeys([*(setting.group for setting in settings), _NO_EFFECT_HEADING], "")
    for setting in settings:
        heading = _NO_EFFECT_HEADING if setting.no_effect else setting.group
        sections[heading] += f"  --{setting.name} '{setting.default}'\n    {setting.help}\n"
        if setting.old_name:
            sections[heading] += f"    Also accepted as --{setting.old_name}.\n"
    sections["Feature gates (for --feature-gates)"] = "".join(
        f"  {gate}={setting.default}\n    {setting.help}\n"
        for gate, setting in FEATURE_GATES.items()
    )
    text = "\n".join(f"{heading}:\n{flags}" for heading, flags in sections.items() if flags)
    return _HELP_TEMPLATE.replace("{settings}", text)


def version_text(claimed_version: str = ETCD_VERSION) -> str:
    """Returns the output of --version. Installers read the line `etcd Version`, as from etcd."""
    return (
        f"vard-http Version: {__version__}\n"
        f"etcd Version: {claimed_version}\n"
        f"etcd API Version: {claimed_version}\n"
        f"Python Version: {platform.python_version()}\n"
        f"OS/Arch: {sys.platform}/{platform.machine()}\n"
    )
