"""From the command line, the environment or a YAML file to one Config (contract 16.1).

A file has flag names as keys, and TLS in two sections. Each value is turned into the text that the
flag would have, so that a file and a command line with the same settings give the same Config.

vard's own command line is told as etcd settings. In
`vard-http -dbpath DIR -port 8000 -me 0 -node 0,HOST:9000 -node 1,HOST:9001 -node 2,HOST:9002`,
`-me` is the name, `-node` lists the initial cluster, `-port` serves the clients, `-dbpath` is the
data directory. `-debug` is etcd's flag of that name. Without `-node` it is one node on localhost.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Any

import yaml

from vard_http.config import table
from vard_http.config.model import Config
from vard_http.config.setting import (
    DURATION,
    TEXT,
    ConfigError,
    InformationRequested,
    RawValue,
    Setting,
    parse_value,
    verification_error,
)
from vard_http.config.table import ETCD_SETTINGS, VARD_SETTINGS
from vard_http.config.urls import is_ip
from vard_http.config.validation import collect_warnings, may_be_proxy, validate
from vard_http.gocompat.govalues import parse_bool, parse_unsigned, quote

_DEFAULTS = Config()

Values = Mapping[str, RawValue]

Flags = dict[str, list[RawValue]]
"""The values of each flag given, in the order given; the last one counts."""

_SECTIONS = {"client-transport-security": "", "peer-transport-security": "peer-"}
"""With what the names of their flags begin."""

_SECTION_KEYS = ("cert-file", "key-file", "client-cert-auth", "trusted-ca-file", "auto-tls")

_TYPES = {str: "text", int: "a number", bool: "true or false", list: "a list of texts"}

PREFIXES = ("ETCD_", "VARD_")


def load(argv: Sequence[str], environ: Mapping[str, str]) -> Config:
    """The configuration that a command line (without the program's name) and variables mean.

    Reads no file but the one that `--config-file` names, and writes none. Raises ConfigError,
    InformationRequested.
    """
    flags = parse_command_line(argv)
    if "version" in flags and parse_bool(flags["version"][-1].text):
        raise InformationRequested(table.version_text())
    variables = {name: environ[name] for name in sorted(environ) if name.startswith(PREFIXES)}
    # The one setting that may have both: the flag goes first.
    files = [*flags.get("config-file", ())[-1:]]
    files += [RawValue(text, name) for name, text in variables.items() if name[5:] == "CONFIG_FILE"]
    if file := next((one for one in files if one.text), None):
        return _from_file(file, [*(f"--{name}" for name in flags), *variables])
    return _from_flags_and_variables(flags, variables)


def _from_file(file: RawValue, others: Sequence[str]) -> Config:
    """What `file` says, and a warning if there are other flags and variables."""
    path = file.text
    try:
        with open(path, encoding="utf-8") as opened:
            given, warnings = _read_document(yaml.safe_load(opened), path)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise verification_error(f"open {path}: {reason} ({file.source} names the file)") from None
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        # ValueError is for what is no UTF-8, and for numbers of thousands of digits.
        reason = " ".join(str(error).split())
        raise verification_error(f"{path}: error converting YAML: {reason}") from None
    if names := ", ".join(one for one in others if one not in ("--config-file", file.source)):
        told = f"all other command line flags and environment variables are ignored, here {names}"
        warnings.insert(0, f"the configuration file {path} is used: {told}")
    return _finish(_parsed(given), given, warnings)


def _from_flags_and_variables(flags: Flags, variables: Mapping[str, str]) -> Config:
    told_by_variables, warnings = settings_from_variables(variables, flags)
    given = {name: values[-1] for name, values in flags.items()} | told_by_variables
    for name, told in _from_vards_flags(flags).items():
        # vard's own form and etcd's flags may meet only where they mean the same.
        setting, other = ETCD_SETTINGS[name], given.get(name, told)
        if parse_value(setting, told) != parse_value(setting, other):
            raise verification_error(
                f"{told.source} and {other.source} contradict each other: {told.source} makes"
                f" {name}"
                f" {quote(told.text)}, but {other.source} is {quote(other.text)}; give one of them"
            )
        given[name] = told
    config = _parsed(given)
    missing = "listen-client-urls" in given and "advertise-client-urls" not in given
    if missing and not may_be_proxy(config):
        config = replace(config, advertise_client_urls=())
    return _finish(config, given, warnings)


def _parsed(given: Values) -> Config:
    """The initial cluster is none with discovery, and else follows a changed name."""
    fields: dict[str, Any] = {}
    for name, setting in ETCD_SETTINGS.items():
        if name in given:
            value = parse_value(setting, given[name])
            if not setting.no_effect:
                fields[name.replace("-", "_")] = value
    config = Config(**fields)
    discovers = config.discovery or config.discovery_srv or config.discovery_srv_name
    if discovers and "initial-cluster" not in given:
        return replace(config, initial_cluster=MappingProxyType({}))
    if config.name != _DEFAULTS.name and config.initial_cluster == _DEFAULTS.initial_cluster:
        alone = {config.name or _DEFAULTS.name: config.initial_advertise_peer_urls}
        return replace(config, initial_cluster=MappingProxyType(alone))
    return config


def _finish(config: Config, given: Values, warnings: list[str]) -> Config:
    validate(config, given)
    default_directory = config.data_dir in ("", _DEFAULTS.data_dir)
    return replace(
        config,
        data_dir=f"{config.name}.vard" if default_directory else config.data_dir,
        snapshot_count=config.snapshot_count or _DEFAULTS.snapshot_count,
        warnings=(*warnings, *_without_effect(given), *collect_warnings(config)),
    )


def _without_effect(given: Values) -> Iterator[str]:
    for name, setting in table.VARIABLE_SETTINGS.items():
        if name in given and setting.no_effect:
            yield f"{given[name].source} has no effect: {setting.no_effect}"
        elif name in given and name in table.IGNORED_SETTINGS:
            yield f'flag "-{name}" is no longer supported - ignoring.'


def parse_command_line(argv: Sequence[str]) -> Flags:
    """Reads the flags by the rules of Go's flag package; `argv` is without the program's name.

    Raises ConfigError with status 2 for an unknown flag or a value that does not parse, with
    status 1 for anything that is not a flag, and InformationRequested.
    """
    flags: Flags = {}
    rest = list(argv)
    try:
        while rest and len(rest[0]) > 1 and rest[0].startswith("-"):
            text = rest.pop(0)
            if text == "--":
                break
            setting, value = _read_flag(text, rest)
            dashes = "-" if setting.name in table.VARD_SETTINGS else "--"
            given = RawValue(value, f"{dashes}{setting.name}")
            if not setting.late_status:
                parse_value(setting, given, by_flag_parser=True)
            flags.setdefault(setting.name, []).append(given)
    except ConfigError as error:
        raise ConfigError(str(error), error.exit_code, usage=table.USAGE_LINE) from None
    if rest:
        raise verification_error(f"'{rest[0]}' is not a valid flag")
    return flags


def _read_flag(text: str, rest: list[str]) -> tuple[Setting, str]:
    """The setting and the value of `-name` or `-name=value`; the value may begin `rest`."""
    name, equals, value = text.removeprefix("-").removeprefix("-").partition("=")
    if not name or name.startswith("-"):
        raise ConfigError(f"bad flag syntax: {text}", exit_code=2)
    if (setting := table.FLAG_SETTINGS.get(name)) is None:
        if name in ("h", "help"):
            raise InformationRequested(table.usage())
        hint = table.hint(name, table.FLAG_SETTINGS, "--{}".format)
        raise ConfigError(f"flag provided but not defined: -{name}{hint}", exit_code=2)
    if equals or bool in setting.kind.yaml_types:  # a switch may stand without a value
        return setting, value if equals else "true"
    if not rest:
        raise ConfigError(
            f"flag needs an argument: -{name} ({setting.allowed_description})", exit_code=2
        )
    return setting, rest.pop(0)


def settings_from_variables(
    variables: Mapping[str, str], flags: Container[str]
) -> tuple[dict[str, RawValue], list[str]]:
    """The values of `ETCD_NAME` or `VARD_NAME` by setting name, and a warning for each unknown one.

    An empty variable counts as unset. Raises ConfigError if a setting has a flag and a variable,
    or two variables that differ.
    """
    found: dict[str, RawValue] = {}
    warnings = []
    by_suffix = {setting.variable_suffix: name for name, setting in table.VARIABLE_SETTINGS.items()}
    for variable, text in variables.items():
        prefix, suffix = variable[:5], variable[5:]
        name = by_suffix.get(suffix)
        if name is None:
            # Without the value, which may be a password meant for somebody else.
            asked = suffix.lower().replace("_", "-")
            names = {name: prefix + suffix for suffix, name in by_suffix.items()}
            hint = table.hint(asked, names, names.__getitem__)
            warnings.append(f"unrecognized environment variable {variable}{hint}")
        elif name in flags:
            raise ConfigError(
                f'conflicting environment variable "{variable}" is shadowed by corresponding'
                " command-line flag (either unset environment variable or disable flag)"
            )
        elif text and found.setdefault(name, RawValue(text, variable)).text != text:
            raise verification_error(
                f"the variables {found[name].source} and {variable} both set {name}, to different"
                " values; unset one of them"
            )
    return found, warnings


def _read_document(document: object, path: str) -> tuple[dict[str, RawValue], list[str]]:
    """The values by setting name, and a warning about each key without a meaning."""
    found: dict[str, RawValue | None] = {}
    warnings: list[str] = []
    for key, value in _entries(document, path):
        at = f"{path}: {key}"
        if key in _SECTIONS:
            for name, inner in _entries(value, at):
                if name in _SECTION_KEYS:
                    setting = ETCD_SETTINGS[_SECTIONS[key] + name]
                    found[setting.name] = _given(setting, inner, f"{at}.{name}")
                elif inner not in (None, ""):
                    # A server must not run without a security setting that it was given.
                    raise verification_error(
                        f"{at}: unknown key {name} ({key} takes {', '.join(_SECTION_KEYS)}; other"
                        " TLS settings have the names of their flags and stand outside)"
                    )
        elif key in ETCD_SETTINGS:
            found[key] = _given(ETCD_SETTINGS[key], value, at)
        else:
            warnings.append(f"{path}: unknown key {key} is ignored{table.hint(key, ETCD_SETTINGS)}")
    return {name: given for name, given in found.items() if given is not None}, warnings


def _entries(mapping: object, at: str) -> Iterator[tuple[str, object]]:
    """Keys are compared without case, as Go's decoder does."""
    if mapping is not None and not isinstance(mapping, dict):
        raise verification_error(f"{at}: what is needed is a mapping of keys to values")
    for key, value in (mapping or {}).items():
        yield str(key).lower(), value


def _given(setting: Setting, value: object, at: str) -> RawValue | None:
    """What the flag would be given; None where nothing is said. Raises ConfigError."""
    takes = setting.kind.yaml_types
    if value is None or (value == "" and setting.kind is not TEXT and str in takes):
        return None
    items = value if isinstance(value, list) else []
    if type(value) not in takes or not all(isinstance(item, str) for item in items):
        wanted = " or ".join(_TYPES[one] for one in takes)
        advice = "; quote it to make it text" if str in takes else ""
        raise verification_error(
            f"{at}: expected {wanted}, not {type(value).__name__}{advice}"
            f" ({setting.allowed_description})"
        )
    if isinstance(value, list):
        return RawValue(",".join(value), at)
    if isinstance(value, bool):
        return RawValue("true" if value else "false", at)
    unit = "ns" if setting.kind is DURATION and isinstance(value, int) else ""
    return RawValue(f"{value}{unit}", at)


def _from_vards_flags(given: Mapping[str, Sequence[RawValue]]) -> dict[str, RawValue]:
    """The etcd settings that vard's flags stand for; `given` is by flag name, last value last.

    Raises ConfigError where the flags do not make one member.
    """
    nodes: dict[int, tuple[str, int, RawValue]] = {}
    for one in given.get("node", ()):
        number, host, peer_port = VARD_SETTINGS["node"].kind.parse(one.text)
        if number in nodes:
            raise verification_error(f"-node gives id {number} twice")
        nodes[number] = host, peer_port, one
    last = {name: values[-1] for name, values in given.items()}
    me, dbpath, port = last.get("me"), last.get("dbpath"), last.get("port")
    told: list[tuple[str, str, RawValue]] = []
    own_host = ""
    if me is not None:
        number = parse_unsigned(me.text)
        told.append(("name", str(number), me))
        if number in nodes:
            own_host, peer_port, one = nodes[number]
            here = own_host == "localhost" or is_ip(own_host)
            members = (f"{id}={_url(host, at)}" for id, (host, at, _) in nodes.items())
            told += [
                ("initial-cluster", ",".join(members), one),
                ("initial-advertise-peer-urls", _url(own_host, peer_port), one),
                ("listen-peer-urls", _url(own_host if here else "0.0.0.0", peer_port), one),
            ]
    if nodes and not own_host:
        ids = ", ".join(map(str, nodes))
        raise verification_error(f"-me has to name one of the ids that -node gives: {ids}")
    if dbpath is not None:
        told.append(("data-dir", dbpath.text, dbpath))
    if port is not None:
        # All addresses with a known host, as vard does; without one, only this machine's own.
        everywhere = "::" if ":" in own_host else "0.0.0.0"
        listen_on, number = everywhere if own_host else "localhost", parse_unsigned(port.text)
        told += [
            ("listen-client-urls", _url(listen_on, number), port),
            ("advertise-client-urls", _url(own_host or "localhost", number), port),
        ]
    return {name: RawValue(text, f"{one.source} {one.text}") for name, text, one in told}


def _url(host: str, port: int) -> str:
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"
