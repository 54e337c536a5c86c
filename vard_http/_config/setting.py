"""A Setting, the kinds of value that settings take, and their parsers."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final

from vard_http._config.log.rotation import parse_log_rotation
from vard_http._config.near_misses import check_bare_duration, check_meaning
from vard_http._config.urls import MAX_PORT, parse_client_urls, parse_origin, parse_urls
from vard_http._gocompat.govalues import (
    duration_hint,
    parse_bool,
    parse_duration,
    parse_signed,
    parse_unsigned,
    quote,
)
from vard_http._gocompat.host_port import split_host_port
from vard_http._util.invisible import describe_invisible
from vard_http._util.mistyped import is_quoted
from vard_http._util.units import NANOSECONDS_PER_SECOND

FLAG_SYNTAX_EXIT_CODE: Final = 2
"""Go's flag package exits with this status when it cannot parse the command line."""


class ConfigError(Exception):
    """The configuration is invalid. No file has been accessed except the configuration file.

    `str(error)` is the complete line for stderr. `exit_code` is 2 for errors of the flag parser and
    1 for failed validation (v2 contract 16.1). `usage` is printed after the message; it is empty if
    etcd prints none.
    """

    def __init__(self, message: str, exit_code: int = 1, *, usage: str = "") -> None:
        super().__init__(message)
        self.exit_code = exit_code
        self.usage = usage


class InformationRequested(Exception):
    """The user passed `--help` or `--version`. The caller prints `text` and exits with 0."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


def verification_error(reason: str, exit_code: int = 1) -> ConfigError:
    """Returns the error for a configuration that parses but is invalid, in etcd's wording."""
    return ConfigError(f"error verifying flags, {reason}. See 'vard-http --help'.", exit_code)


@dataclass(frozen=True, slots=True)
class Kind[T]:
    """Describes one type of value, such as a duration or a list of URLs.

    - `parse` converts a flag's value, and raises ValueError with etcd's message.
    - `allowed` completes the sentence "NAME takes ..." in error messages.
    - `yaml_types` are the types that a configuration file may use for it.
    - `empty_is_default` makes an empty flag value select the default, as for etcd's URL lists. The
      flag still counts as given.
    """

    parse: Callable[[str], T]
    allowed: str
    yaml_types: tuple[type, ...] = (str,)
    empty_is_default: bool = False


class Nanoseconds(int):
    """Marks a value as a duration, in a setting where a plain number has another meaning."""


def _require_match(pattern: str, text: str) -> str:
    if not re.fullmatch(pattern, text):
        raise ValueError("invalid value")
    return text


def choice(*values: str) -> Kind[str]:
    """Returns the kind that accepts exactly these values."""
    parse = partial(_require_match, "|".join(map(re.escape, values)))
    return Kind(parse, f"{', '.join(values[:-1])} or {values[-1]}")


def _list_parser(read: Callable[[list[str]], Iterable[str]]) -> Callable[[str], tuple[str, ...]]:
    """Returns a parser for comma-separated items. An empty string has none."""
    return lambda text: tuple(read(text.split(","))) if text else ()


def _url_list_kind(*schemes: str) -> Kind[tuple[str, ...]]:
    parse = _list_parser(partial(parse_urls, schemes=schemes))
    allowed = f"a comma-separated list of scheme://host:port, scheme {choice(*schemes).allowed}"
    return Kind(parse, allowed, (str, list), empty_is_default=True)


def _sorted_unique(texts: Iterable[str]) -> list[str]:
    return sorted(set(texts))


def _check_words(texts: list[str]) -> list[str]:
    return _sorted_unique(text.strip() for text in texts)


def _check_hosts(texts: list[str]) -> list[str]:
    """Adds each name in lower case, in which most clients send it."""
    return _check_words([*texts, *map(str.lower, texts)])


def _check_prefixes(texts: list[str]) -> list[str]:
    """Rejects an empty prefix, as from a stray comma, because it would match every key."""
    if "" in texts:
        raise ValueError("a prefix is empty")
    if any(text != text.strip() or " /" in text for text in texts):
        raise ValueError("a space would be part of a prefix; separate them by commas alone")
    return _sorted_unique(texts)


def _check_names(texts: list[str]) -> list[str]:
    """Rejects an empty name, because it would match a certificate that has no name."""
    names = [text.strip() for text in texts]
    if "" in names:
        raise ValueError("an item is empty")
    return names


def _parse_tls_version(text: str) -> str:
    if text not in ("", "TLS1.2", "TLS1.3"):
        raise ValueError(f"unexpected TLS version {quote(text)} (must be one of: TLS1.2, TLS1.3)")
    return text


def _parse_log_format(text: str) -> str:
    if text not in ("json", "console"):
        raise ValueError(f"unknown log format: {text}, supported values json, console")
    return text


def _parse_origins(text: str) -> tuple[str, ...]:
    if text == "*":
        return ("*",)
    return tuple(_sorted_unique(map(parse_origin, text.split(",")))) if text else ()


def _parse_cluster(text: str) -> Mapping[str, tuple[str, ...]]:
    """Parses `name=url,...` into the peer URLs of each name. A name may occur several times."""
    urls: dict[str, list[str]] = {}
    for pair in filter(None, text.split(",")):
        name, _, url = pair.partition("=")
        urls.setdefault(name.strip(), []).append(url)
    try:
        return MappingProxyType({name: parse_client_urls(texts) for name, texts in urls.items()})
    except ValueError as error:
        raise ValueError(f"error setting up initial cluster: {error}") from None


def _parse_at_most(maximum: int, text: str) -> int:
    number = parse_unsigned(text)
    if number > maximum:
        raise ValueError("value out of range")
    return number


def _parse_node(text: str) -> tuple[int, str, int]:
    """Parses `ID,HOST:PORT` into the ID, the host (IPv6 without brackets) and the peer port."""
    number, comma, address = text.partition(",")
    host, port = split_host_port(address) if comma else ("", "")
    if not host:
        raise ValueError("parse error")
    return parse_unsigned(number), host, _parse_at_most(MAX_PORT, port)


def _parse_retention(text: str) -> int | Nanoseconds:
    try:
        return parse_unsigned(text)
    except ValueError:
        return Nanoseconds(parse_duration(text))


def _parse_seconds(text: str) -> int:
    """Parses a number of seconds, or a duration that is one."""
    try:
        return parse_unsigned(text)
    except ValueError:
        seconds, fraction = divmod(parse_duration(text), NANOSECONDS_PER_SECOND)
    if fraction or seconds < 0:
        raise ValueError("parse error")
    return seconds


def _read_ciphers() -> dict[str, list[str]]:
    lines = Path(__file__).with_name("ciphers.txt").read_text("utf-8").splitlines()
    rows = [line.split() for line in lines if not line.startswith("#")]
    return {go_name: openssl_names for go_name, *openssl_names in rows}


CIPHERS = _read_ciphers()
"""Maps Go's name of each cipher suite to a list with OpenSSL's name, which is empty for TLS 1.3."""


def _check_cipher_suites(suites: list[str]) -> list[str]:
    """Returns the suites unchanged. Raises ValueError with etcd's message for an unknown one."""
    for suite in suites:
        if suite not in CIPHERS:
            raise ValueError(f'unexpected TLS cipher suite "{suite}"')
    return suites


KINDS: Final[Mapping[str, Kind[Any]]] = {
    "text": Kind(str, "a string"),
    "bool": Kind(parse_bool, "true or false", (bool,)),
    "unsigned": Kind(parse_unsigned, "a whole number from 0", (int,)),
    "uint32": Kind(partial(_parse_at_most, 2**32 - 1), "a whole number below 2^32", (int,)),
    "signed": Kind(parse_signed, "a whole number", (int,)),
    "duration": Kind(parse_duration, 'a duration such as "300ms", "5s" or "1h30m"', (str, int)),
    "seconds": Kind(_parse_seconds, 'whole seconds, as a number or such as "5m"', (str, int)),
    "retention": Kind(
        _parse_retention,
        'a whole number or a duration such as "5m"',
        (str, int),
        empty_is_default=True,
    ),
    "version": Kind(partial(_require_match, r"3\.[4-7]\.[0-9]{1,3}"), "3.4.N to 3.7.N"),
    "tls-version": Kind(_parse_tls_version, "TLS1.2 or TLS1.3", empty_is_default=True),
    "log-format": Kind(_parse_log_format, "json or console", empty_is_default=True),
    "log-rotation": Kind(parse_log_rotation, 'a JSON object such as {"maxsize": 100}'),
    "v2-data": Kind(
        lambda text: _require_match(r"(own|v3:(/[^/]+)+/?)?", text).rstrip("/"),
        "own, or v3: and a prefix such as /legacy",
    ),
    "client-urls": Kind(
        _list_parser(parse_client_urls),
        "a comma-separated list of scheme://host:port, scheme http, https, unix or unixs,"
        " or of unix:///path",
        (str, list),
        empty_is_default=True,
    ),
    "vard-urls": _url_list_kind("tcp", "tls"),
    "origins": Kind(
        _parse_origins, '"*" or a comma-separated list of scheme://host[:port]', (str, list)
    ),
    "hosts": Kind(
        _list_parser(_check_hosts),
        '"*" or a comma-separated list of host names',
        (str, list),
    ),
    "words": Kind(_list_parser(_check_words), "a comma-separated list", (str, list)),
    "names": Kind(_list_parser(_check_names), "a comma-separated list", (str, list)),
    "prefixes": Kind(
        _list_parser(_check_prefixes), "a comma-separated list of key prefixes", (str, list)
    ),
    "cluster": Kind(
        _parse_cluster,
        "a comma-separated list of name=scheme://host:port, a name once for each of its URLs",
    ),
    "port": Kind(partial(_parse_at_most, MAX_PORT), "a port number from 0 to 65535"),
    "node": Kind(_parse_node, "ID,HOST:PORT, for instance 0,10.0.0.1:9000; once for each node"),
    "ciphers": Kind(
        _list_parser(_check_cipher_suites),
        "a comma-separated list of Go's cipher suite names",
        (str, list),
    ),
}
"""Maps the values of `kind` in settings.toml to their definitions."""

TEXT = KINDS["text"]
DURATION = KINDS["duration"]
NAMES = KINDS["names"]
CLUSTER = KINDS["cluster"]


@dataclass(frozen=True, slots=True)
class Setting:
    """Describes one server setting, as defined in settings.toml.

    - `default` is written as on the command line.
    - `group` is the setting's heading in the help text.
    - `allowed`, if set, overrides the kind's description of the valid values.
    - `no_effect`, if set, says why the setting does nothing in this server.
    - `late_exit_code` is set if etcd validates the value only after flag parsing. An invalid value
      then exits with this status and without the usage text (v2 contract 16.1).
    - `old_name` is the setting's name in earlier versions of etcd.
    - `gate` is the feature gate that sets the same value.
    - `critical` marks a setting for the data or its protection: it takes effect or ends the start.
    - `secret` marks a value that no message may show.
    """

    name: str
    kind: Kind[Any]
    default: str
    help: str
    group: str = ""
    allowed: str = ""
    no_effect: str = ""
    late_exit_code: int = 0
    old_name: str = ""
    gate: str = ""
    critical: bool = False
    secret: bool = False

    @property
    def field_name(self) -> str:
        """Returns the name of the field of Config that holds the value."""
        return self.name.removeprefix("experimental-").replace("-", "_")

    @property
    def allowed_description(self) -> str:
        """Returns the sentence that describes the valid values in error messages."""
        return f"{self.name} takes {self.allowed or self.kind.allowed}"

    @property
    def variable_suffix(self) -> str:
        """Returns the name of the environment variable without its `ETCD_` or `VARD_` prefix."""
        return self.name.upper().replace("-", "_")


@dataclass(frozen=True, slots=True)
class RawValue:
    """Holds an unparsed value and its source, such as `--name`, `ETCD_NAME` or `FILE: name`.

    `items` is set if a file gave the value as a list, and `is_number` if as a bare number.
    """

    text: str
    source: str
    items: tuple[str, ...] = ()
    is_number: bool = False


def check_visible(raw: RawValue, *, is_directory: bool = False, is_secret: bool = False) -> None:
    """Raises ConfigError for an invisible character around a value, which may be a password.

    Removing it instead would abandon a data directory that was created with it in its name.
    """
    # YAML's block scalars end with a line break, which does no harm in a list of URLs.
    problem = describe_invisible(raw.text if is_secret else raw.text.strip("\n"))
    if is_directory and raw.text != raw.text.strip():
        problem = problem or "white space at its start or end: remove it"
    if problem is None:
        return
    if is_directory:
        problem += f"; if the directory {quote(raw.text)} exists, rename it too"
    raise verification_error(f"the value of {raw.source} has {problem}")


def parse_value(setting: Setting, raw: RawValue, *, by_flag_parser: bool = False) -> object:
    """Returns the typed value. Raises ConfigError, which names the source and the valid values."""
    is_directory = setting.name.endswith(("-dir", "dbpath"))
    check_visible(raw, is_directory=is_directory, is_secret=setting.secret)
    if setting.kind.empty_is_default and not raw.text:
        return setting.kind.parse(setting.default)
    try:
        return _parse_as_meant(setting, raw)
    except ValueError as error:
        hint = duration_hint(raw.text) if setting.kind is DURATION else ""
        # A private key may have been given as the recipient.
        is_secret = setting.secret or setting.name == "backup-recipient"
        shown = "" if is_secret else f" {quote(raw.text)}"
        message = (
            f"invalid value{shown} for {raw.source}: {error}{hint} ({setting.allowed_description})"
        )
        if by_flag_parser:
            raise ConfigError(message, FLAG_SYNTAX_EXIT_CODE) from None
        raise verification_error(message, setting.late_exit_code or 1) from None


def _parse_as_meant(setting: Setting, raw: RawValue) -> object:
    """Parses a setting's value. Raises ValueError if it is invalid or cannot work as intended."""
    if setting.no_effect:
        return setting.kind.parse(raw.text)
    if list in setting.kind.yaml_types and any(map(is_quoted, [raw.text, *raw.text.split(",")])):
        raise ValueError("the quotes are part of the value; remove them")
    value: Any
    if raw.items and setting.kind is NAMES:  # A common name may contain a comma.
        value = tuple(_check_names(list(raw.items)))
    else:
        value = setting.kind.parse(raw.text)
    if setting.kind is DURATION and raw.is_number:
        check_bare_duration(value, parse_duration(setting.default))
    check_meaning(setting.name, value)
    return value
