"""Builds a Config from flags and environment variables, or from a configuration file.

It follows etcd's rules (v2 contract 16.1): flags are parsed as by Go's flag package, a flag and a
variable for the same setting conflict, and a configuration file overrides both.

"vard" is the key-value store of the Verdi project.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

from vard_http._config import environment, table
from vard_http._config.claim import claim_of
from vard_http._config.effects import check_effects
from vard_http._config.model import Config
from vard_http._config.near_misses import describe_doubt
from vard_http._config.setting import (
    FLAG_SYNTAX_EXIT_CODE,
    TEXT,
    ConfigError,
    InformationRequested,
    RawValue,
    Setting,
    check_visible,
    parse_value,
    verification_error,
)
from vard_http._config.synonyms import resolve_synonyms
from vard_http._config.table import ETCD_SETTINGS
from vard_http._config.validation import collect_warnings, may_be_proxy, validate
from vard_http._config.vard_flags import translate_vard_flags
from vard_http._gocompat.govalues import parse_bool, quote
from vard_http._util.escapes import one_line
from vard_http._util.sizes import MAX_REQUEST_BYTES_CEILING

_DEFAULTS = Config()

type RawValues = Mapping[str, RawValue]

Flags = dict[str, list[RawValue]]
"""Maps the name of each flag on the command line to its values, in order. The last one wins."""


def load(argv: Sequence[str], environ: Mapping[str, str], *, gateway: bool = False) -> Config:
    """Returns the configuration for a command line (without the program name) and environment.

    It reads no file except the configuration file, and writes none. `gateway` is for a process that
    forwards to an etcd instead of being a member. Raises ConfigError or InformationRequested.
    """
    flags = parse_command_line(argv)
    variables = environment.select_variables(environ)
    if "version" in flags and parse_bool(flags["version"][-1].text):
        raise InformationRequested(table.version_text(_claimed_version(flags, variables)))
    if file := _find_config_file(flags, variables):
        config, raw_values = _load_file(file, flags, variables)
    else:
        config, raw_values = _load_flags_and_variables(flags, variables)
    check_effects(config, raw_values, gateway=gateway)
    return config


def _claimed_version(flags: Flags, variables: Mapping[str, str]) -> str:
    """Returns the claim for --version, which also works while the configuration is invalid."""
    with suppress(ConfigError):
        if file := _find_config_file(flags, variables):
            raw_values, _ = _read_file(file)
        else:
            raw_values = environment.settings_from_variables(variables, ()) | _last_values(flags)
        if raw := raw_values.get("claim-version"):
            return str(parse_value(ETCD_SETTINGS["claim-version"], raw))
    return _DEFAULTS.claim_version


def _last_values(flags: Flags) -> dict[str, RawValue]:
    """Returns the value in force of each flag. The values of a repeatable flag add up."""
    raw_values = {name: values[-1] for name, values in flags.items()}
    for name in ("feature-gates", "backup-recipient", "history-exclude"):
        if values := flags.get(name):
            raw_values[name] = replace(values[0], text=",".join(raw.text for raw in values))
    return raw_values


def _find_config_file(flags: Flags, variables: Mapping[str, str]) -> RawValue | None:
    # This is the only setting that may have both a flag and a variable. The flag wins.
    if "config-file" in flags and flags["config-file"][-1].text:
        return flags["config-file"][-1]
    for prefix in environment.PREFIXES:
        variable = f"{prefix}CONFIG_FILE"
        if variables.get(variable):
            return RawValue(variables[variable], variable)
    return None


def _read_file(file: RawValue) -> tuple[dict[str, RawValue], list[str]]:
    # Imported late, so that a server without a file starts sooner.
    from vard_http._config.config_file import read_config_file

    check_visible(file)
    return read_config_file(file)


def _load_file(
    file: RawValue, flags: Flags, variables: Mapping[str, str]
) -> tuple[Config, RawValues]:
    """Loads the file, and checks the flags and variables that are ignored because of it."""
    from_file, warnings = _read_file(file)
    raw_values = resolve_synonyms(from_file)
    warnings += _drop_unused_invalid(raw_values)
    # The warning below already names the unknown variables.
    environment.check_unknown_variables(variables, raw_values)
    ignored: list[tuple[str | None, RawValue]] = [*_last_values(flags).items()]
    for variable, text in variables.items():
        if text:
            ignored.append((environment.setting_of(variable), RawValue(text, variable)))
    sources = [raw.source for _, raw in ignored if raw.source not in ("--config-file", file.source)]
    if sources:
        warnings.insert(
            0,
            f"the configuration file {file.text} is used: all other command line flags and"
            f" environment variables are ignored, here {', '.join(sources)}",
        )
    config = _finalize(_parse_values(raw_values), raw_values, warnings)
    has_data_dir = "data-dir" in raw_values and raw_values["data-dir"].text
    for name, raw in [*ignored, *translate_vard_flags(flags).items()]:
        is_packaged = environment.PACKAGED_DEFAULTS.get(raw.source) == raw.text
        # Without the file's own data-dir, the data would be outside the packaged volume.
        if name and not (is_packaged and (has_data_dir or name != "data-dir")):
            for current_name, value in resolve_synonyms({name: raw}).items():
                _check_not_overridden(current_name, value, config, file)
    return config, raw_values


def _check_not_overridden(name: str, raw: RawValue, config: Config, file: RawValue) -> None:
    """Raises ConfigError if `raw` gives a critical setting another value than the file does."""
    setting = ETCD_SETTINGS.get(name)
    if not (setting and setting.critical and raw.text):
        return
    in_force = getattr(config, setting.field_name, setting.default)
    given = parse_value(setting, raw)
    if name == "data-dir" and Path(str(given)).absolute() == Path(config.data_dir).absolute():
        return
    if given != in_force:
        # Copying the ignored directory into the file would leave a member's data behind.
        where = f" (with this file, the data is in {in_force})" if name == "data-dir" else ""
        raise verification_error(
            f"{raw.source} would have no effect, because the configuration file {file.text}"
            f" overrides all flags and variables; set {name} in the file instead{where}"
        )


def _load_flags_and_variables(
    flags: Flags, variables: Mapping[str, str]
) -> tuple[Config, RawValues]:
    from_variables = environment.settings_from_variables(variables, flags)
    raw_values = resolve_synonyms(_last_values(flags) | from_variables)
    warnings = environment.check_unknown_variables(variables, raw_values)
    warnings += _drop_unused_invalid(raw_values)
    for name, derived in translate_vard_flags(flags).items():
        # A setting may come from both vard's and etcd's flags only if they agree.
        setting = ETCD_SETTINGS[name]
        explicit = raw_values.get(name, derived)
        if parse_value(setting, derived) != parse_value(setting, explicit):
            raise verification_error(
                f"{derived.source} and {explicit.source} contradict each other:"
                f" {derived.source} makes {name} {quote(derived.text)},"
                f" but {explicit.source} is {quote(explicit.text)}; give one of them"
            )
        raw_values[name] = derived
    config = _parse_values(raw_values)
    only_listen = "listen-client-urls" in raw_values and "advertise-client-urls" not in raw_values
    if only_listen and not may_be_proxy(config):
        # etcd drops the default here, so that validation demands an explicit value.
        config = replace(config, advertise_client_urls=())
    return _finalize(config, raw_values, warnings), raw_values


def _drop_unused_invalid(raw_values: dict[str, RawValue]) -> list[str]:
    """Removes the invalid values that nothing would read, and returns a warning for each."""
    unused = [name for name, setting in ETCD_SETTINGS.items() if setting.no_effect]
    rotates = raw_values.get("enable-log-rotation")
    if not (rotates and parse_value(ETCD_SETTINGS["enable-log-rotation"], rotates)):
        unused.append("log-rotation-config-json")
    warnings = []
    for name in filter(raw_values.__contains__, unused):
        check_visible(raw_values[name])
        try:
            parse_value(ETCD_SETTINGS[name], raw_values[name])
        except ConfigError:
            allowed = ETCD_SETTINGS[name].allowed_description
            warnings.append(f"{raw_values.pop(name).source} is invalid, but not used ({allowed})")
    return warnings


def _parse_values(raw_values: RawValues) -> Config:
    """Parses the values into a Config, and adapts the default logger and cluster to them."""
    fields: dict[str, Any] = {}
    for name, setting in ETCD_SETTINGS.items():
        if name in raw_values:
            value = parse_value(setting, raw_values[name])
            # The feature gates have already been resolved to the settings that they control.
            if not setting.no_effect and name != "feature-gates":
                fields[setting.field_name] = value
    # A history that was made smaller must not grow by deleted keys. A larger one still needs them,
    # because a memory limit bounds its other rows.
    if fields.get("history_bytes", _DEFAULTS.history_bytes) < _DEFAULTS.history_bytes:
        fields.setdefault("history_deleted_bytes", 0)
    config = Config(**fields)
    if "logger" not in raw_values and _implies_zap(config, raw_values):
        config = replace(config, logger="zap")
    if (config.uses_discovery or config.discovery_srv_name) and "initial-cluster" not in raw_values:
        return replace(config, initial_cluster=MappingProxyType({}))
    if config.name != _DEFAULTS.name and config.initial_cluster == _DEFAULTS.initial_cluster:
        # The default cluster consists of this member, so it has to use the member's name.
        single_member = {config.name or _DEFAULTS.name: config.initial_advertise_peer_urls}
        return replace(config, initial_cluster=MappingProxyType(single_member))
    return config


def _implies_zap(config: Config, raw_values: RawValues) -> bool:
    """Returns whether the claimed version, or a setting that capnslog lacks, calls for zap."""
    return (
        claim_of(config.claim_version).logs_with_zap_by_default
        or "log-format" in raw_values
        or len(config.log_outputs) > 1
        or bool(config.log_files)
    )


def _finalize(config: Config, raw_values: RawValues, warnings: list[str]) -> Config:
    """Validates the configuration, then fills in the computed defaults and the warnings."""
    validate(config, raw_values)
    uses_default_directory = config.data_dir in ("", _DEFAULTS.data_dir)
    return replace(
        config,
        data_dir=f"{config.name}.vard" if uses_default_directory else config.data_dir,
        etcd_default_dir=f"{config.name}.etcd" if uses_default_directory else "",
        snapshot_count=config.snapshot_count or _DEFAULTS.snapshot_count,
        self_signed_cert_validity=config.self_signed_cert_validity or 1,
        max_request_bytes=min(config.max_request_bytes, MAX_REQUEST_BYTES_CEILING),
        bcrypt_cost=config.bcrypt_cost or _DEFAULTS.bcrypt_cost,
        log_outputs=config.log_outputs or _DEFAULTS.log_outputs,
        warnings=(
            *warnings,
            *_no_effect_warnings(raw_values),
            *_near_miss_warnings(raw_values),
            *collect_warnings(config),
        ),
    )


def _near_miss_warnings(raw_values: RawValues) -> Iterator[str]:
    for name, raw in raw_values.items():
        setting = ETCD_SETTINGS.get(name)
        if setting is None or setting.no_effect:
            continue
        if doubt := describe_doubt(name, raw.text):
            yield f"{raw.source} {doubt}"
        elif setting.kind is TEXT and raw.text != raw.text.strip():
            yield f"{raw.source} has white space at its start or end, which is part of the value"
        # etcd's sample file has many empty keys, but an empty flag hints at an unset variable.
        elif (
            not raw.text and raw.source.startswith("-") and setting.critical and not setting.default
        ):
            yield f"{raw.source} is empty, so it counts as not set"


def _no_effect_warnings(raw_values: RawValues) -> Iterator[str]:
    for name, setting in (table.FEATURE_GATES | table.VARIABLE_SETTINGS).items():
        if name in raw_values and setting.no_effect:
            yield f"{raw_values[name].source} has no effect: {setting.no_effect}"
        elif name in raw_values and name in table.IGNORED_SETTINGS:
            yield f'flag "-{name}" is no longer supported - ignoring.'


def parse_command_line(argv: Sequence[str]) -> Flags:
    """Parses the flags by the rules of Go's flag package. `argv` excludes the program name.

    Raises ConfigError with status 2 for an unknown flag or an invalid value, ConfigError with
    status 1 for a positional argument, and InformationRequested for `--help`.
    """
    flags: Flags = {}
    remaining = list(argv)
    try:
        while remaining and remaining[0].startswith("-") and remaining[0] != "-":
            argument = remaining.pop(0)
            if argument == "--":
                break
            setting, value = _read_flag(argument, remaining)
            dashes = "-" if setting.name in table.VARD_SETTINGS else "--"
            raw = RawValue(value, f"{dashes}{setting.name}")
            # Go checks each value as it reads it, so the leftmost error is the one reported.
            if not setting.late_exit_code:
                parse_value(setting, raw, by_flag_parser=True)
            flags.setdefault(setting.name, []).append(raw)
    except ConfigError as error:
        raise ConfigError(str(error), error.exit_code, usage=table.USAGE_LINE) from None
    if remaining:
        raise verification_error(f"'{one_line(remaining[0])}' is not a valid flag")
    return flags


def _read_flag(argument: str, remaining: list[str]) -> tuple[Setting, str]:
    """Parses `-name=value`, or `-name` with a value that it takes from `remaining`."""
    name, equals, value = argument.removeprefix("-").removeprefix("-").partition("=")
    if not name or name.startswith("-"):
        raise ConfigError(f"bad flag syntax: {argument}", FLAG_SYNTAX_EXIT_CODE)
    setting = table.FLAG_SETTINGS.get(name)
    if setting is None:
        if name == "h":
            raise InformationRequested(table.USAGE_LINE.rstrip())
        if name == "help":
            raise InformationRequested(table.usage())
        hint = table.hint(name, table.FLAG_SETTINGS, "--{}".format)
        raise ConfigError(f"flag provided but not defined: -{name}{hint}", FLAG_SYNTAX_EXIT_CODE)
    if equals:
        return setting, value
    if bool in setting.kind.yaml_types:  # a boolean flag never consumes the next argument
        return setting, "true"
    if not remaining:
        message = f"flag needs an argument: -{name} ({setting.allowed_description})"
        raise ConfigError(message, FLAG_SYNTAX_EXIT_CODE)
    return setting, remaining.pop(0)
