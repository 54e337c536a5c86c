"""Reads settings from `ETCD_*` and `VARD_*` variables (v2 contract 16.1)."""

import re
from collections.abc import Container, Mapping
from typing import Final

from vard_http._config import table
from vard_http._config.near_misses import NEVER_EMPTY
from vard_http._config.setting import ConfigError, RawValue, verification_error
from vard_http._util.invisible import INVISIBLE, describe_invisible

PREFIXES: Final = ("ETCD_", "VARD_")

_NAMES_BY_SUFFIX: Final = {
    setting.variable_suffix: name for name, setting in table.VARIABLE_SETTINGS.items()
}

_FOREIGN_SUFFIX: Final = re.compile(
    r"""
    # Kubernetes sets these for a service whose name starts with etcd or vard.
    (\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_[0-9]+_\w+)?)
    # Bitnami's image has these for its own scripts.
    | (BASE|BIN|CONF|DEFAULT_CONF|INIT_SNAPSHOTS|SNAPSHOTS|TMP|VOLUME)_DIR
    | ACTIVE_ENDPOINTS | CFG_\w+ | CLUSTER_DOMAIN | CONF_FILE | DAEMON_(GROUP|USER)
    | DISABLE_(PRESTOP|STORE_MEMBER_ID) | DISASTER_RECOVERY | EXTRA_AUTH_FLAGS
    | INIT_SNAPSHOT_FILENAME | NEW_MEMBERS_ENV_FILE | ON_K8S | PREUPGRADE_START_DELAY
    | ROOT_PASSWORD(_FILE)? | SNAPSHOT_HISTORY_LIMIT | START_FROM_SNAPSHOT
    # etcd needs this one to start on some processors.
    | UNSUPPORTED_ARCH
    """,
    re.VERBOSE,
)
"""Matches variables that have our prefix but are known to belong to another program."""

_REMOVED_CA_SUFFIXES: Final = {"CA_FILE": "trusted-ca-file", "PEER_CA_FILE": "peer-trusted-ca-file"}
"""Before etcd 3.4, these variables required certificates. The values are their replacements."""

PACKAGED_DEFAULTS: Final = {
    # Our container image sets these.
    "VARD_DATA_DIR": "/var/lib/vard-http/data",
    "VARD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
    "VARD_LISTEN_PEER_URLS": "http://0.0.0.0:2380",
    "VARD_LISTEN_METRICS_URLS": "http://127.0.0.1:2381",
    # Debian's etcd.service sets this.
    "ETCD_DATA_DIR": "/var/lib/etcd/default",
}
"""The operator has not chosen these values, so a configuration file may override them."""


def select_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Returns the variables that are meant for this server, sorted by name.

    Raises ConfigError for one that an invisible character would hide.
    """
    for variable in environ:
        visible = variable.strip(INVISIBLE)
        if visible.startswith(PREFIXES) and (character := describe_invisible(variable)):
            raise verification_error(f"the name of the variable {visible} has {character}")
    return {
        variable: environ[variable]
        for variable in sorted(environ)
        if variable.startswith(PREFIXES)
        and (setting_of(variable) or not _FOREIGN_SUFFIX.fullmatch(variable.partition("_")[2]))
    }


def setting_of(variable: str) -> str | None:
    """Returns the name of the setting that a variable with one of the prefixes sets."""
    return _NAMES_BY_SUFFIX.get(variable.partition("_")[2])


def settings_from_variables(
    variables: Mapping[str, str], flags: Container[str]
) -> dict[str, RawValue]:
    """Returns the values of the known variables by setting name. An empty one counts as unset.

    Raises ConfigError if a setting has both a flag and a variable, or two variables that differ.
    """
    raw_values: dict[str, RawValue] = {}
    for variable, text in variables.items():
        name = setting_of(variable)
        if name in flags:
            raise ConfigError(
                f'conflicting environment variable "{variable}" is shadowed by corresponding'
                " command-line flag (either unset environment variable or disable flag)"
            )
        if name and (text or name in NEVER_EMPTY):
            first = raw_values.setdefault(name, RawValue(text, variable))
            if first.text != text:
                raise verification_error(
                    f"the variables {first.source} and {variable} both set {name}, to different"
                    " values; unset one of them"
                )
    return raw_values


def check_unknown_variables(variables: Mapping[str, str], given: Container[str]) -> list[str]:
    """Returns a warning for each unknown variable that has a value.

    `given` has the names of the settings that are set. Raises ConfigError for a variable that
    appears to be a critical setting. No message has the value, which may be a password.
    """
    warnings = []
    for variable, text in variables.items():
        if not text or setting_of(variable):
            continue
        prefix, _, suffix = variable.partition("_")
        spellings = {name: f"{prefix}_{ending}" for ending, name in _NAMES_BY_SUFFIX.items()}
        name = suffix.lower().replace("_", "-")
        if replacement := _REMOVED_CA_SUFFIXES.get(suffix):
            intended = None if replacement in given else replacement
        else:
            intended = table.misspelt_critical_setting(name)
        unknown = f"unrecognized environment variable {variable}"
        if intended:
            raise verification_error(
                f"{unknown} (did you mean {spellings[intended]}?);"
                " correct or unset it, because it would have no effect"
            )
        warnings.append(unknown + table.hint(name, spellings, spellings.__getitem__))
    return warnings
