"""What is stated about one setting: its name, default and help, and what values it takes."""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final, Generic, TypeVar

from vard_http.config.urls import parse_urls, split_host_port
from vard_http.gocompat.govalues import (
    parse_bool,
    parse_duration,
    parse_signed,
    parse_unsigned,
    quote,
)

T = TypeVar("T")


class ConfigError(Exception):
    """The configuration is wrong; no file has been touched but the configuration file.

    `str(error)` is the complete line for stderr, `exit_code` the status to exit with (contract
    16.1: 2 for what the flag parser refuses, 1 for failed validation), and `usage` the text to
    print after the message, empty where etcd prints none.
    """

    def __init__(self, message: str, exit_code: int = 1, *, usage: str = "") -> None:
        super().__init__(message)
        self.exit_code = exit_code
        self.usage = usage


class InformationRequested(Exception):
    """`--help` or `--version`: print `text` to stdout instead of serving, and exit 0."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


def verification_error(reason: str, exit_code: int = 1) -> ConfigError:
    """The error for a configuration that parses but may not be used, worded as etcd's log line."""
    return ConfigError(f"error verifying flags, {reason}. See 'vard-http --help'.", exit_code)


@dataclass(frozen=True, slots=True)
class Kind(Generic[T]):
    """One kind of value.

    `parse` raises ValueError with the reason etcd gives. `allowed` completes "NAME takes ...".
    `yaml_types` are the scalars a configuration file may hold. `empty_is_default`: an empty text
    on the command line counts as given but leaves the default, as etcd's URL lists do.
    """

    parse: Callable[[str], T]
    allowed: str
    yaml_types: tuple[type, ...] = (str,)
    empty_is_default: bool = False


class Nanoseconds(int):
    """A duration, where a plain number means something else."""


def _matching(pattern: str, text: str) -> str:
    if not re.fullmatch(pattern, text):
        raise ValueError("invalid value")
    return text


def choice(*values: str) -> Kind[str]:
    parse = partial(_matching, "|".join(map(re.escape, values)))
    return Kind(parse, f"{', '.join(values[:-1])} or {values[-1]}")


def _listed(
    read: Callable[[list[str]], Iterable[str]], empty: tuple[str, ...] = ()
) -> Callable[[str], tuple[str, ...]]:
    """A parser of what stands between commas; an empty text means `empty`."""
    return lambda text: tuple(read(text.split(","))) if text else empty


def _urls(*schemes: str) -> Kind[tuple[str, ...]]:
    parse = _listed(partial(parse_urls, schemes=schemes))
    allowed = f"a comma-separated list of scheme://host:port, scheme {choice(*schemes).allowed}"
    return Kind(parse, allowed, (str, list), empty_is_default=True)


def _sorted_once(texts: Iterable[str]) -> list[str]:
    return sorted(set(texts))


def _prefixes(texts: list[str]) -> list[str]:
    """An empty prefix, as a stray comma makes one, would match every key."""
    if "" in texts:
        raise ValueError("a prefix is empty")
    return _sorted_once(texts)


def _parse_origins(text: str) -> tuple[str, ...]:
    return ("*",) if text == "*" else tuple(_sorted_once(parse_urls(text.split(","))))


def _parse_cluster(text: str) -> Mapping[str, tuple[str, ...]]:
    urls: dict[str, list[str]] = {}
    for pair in filter(None, text.split(",")):
        name, _, url = pair.partition("=")
        urls.setdefault(name, []).append(url)
    try:
        return MappingProxyType({name: parse_urls(texts) for name, texts in urls.items()})
    except ValueError as error:
        raise ValueError(f"error setting up initial cluster: {error}") from None


def _parse_port(text: str) -> int:
    port = parse_unsigned(text)
    if port > 65535:
        raise ValueError("value out of range")
    return port


def _parse_node(text: str) -> tuple[int, str, int]:
    """Id, host (IPv6 without brackets) and peer port."""
    number, comma, address = text.partition(",")
    host, port = split_host_port(address) if comma else ("", "")
    if not host:
        raise ValueError("parse error")
    return parse_unsigned(number), host, _parse_port(port)


def _parse_retention(text: str) -> int | Nanoseconds:
    try:
        return parse_unsigned(text)
    except ValueError:
        return Nanoseconds(parse_duration(text))


_CIPHERS = Path(__file__).with_name("ciphers.txt").read_text("utf-8").splitlines()
CIPHERS = {name: openssl for name, *openssl in map(str.split, _CIPHERS)}
"""What `--cipher-suites` takes: Go's name of each suite, and below TLS 1.3 OpenSSL's."""


def _known_suites(suites: list[str]) -> list[str]:
    """The named suites in the order given; ValueError with etcd's reason for an unknown one."""
    for suite in suites:
        if suite not in CIPHERS:
            raise ValueError(f'unexpected TLS cipher suite "{suite}"')
    return suites


KINDS: Final[Mapping[str, Kind[Any]]] = {
    "text": Kind(str, "a text"),
    "bool": Kind(parse_bool, "true or false", (bool,)),
    "unsigned": Kind(parse_unsigned, "a whole number from 0", (int,)),
    "signed": Kind(parse_signed, "a whole number", (int,)),
    "duration": Kind(parse_duration, 'a duration such as "300ms", "5s" or "1h30m"', (str, int)),
    "retention": Kind(_parse_retention, 'a whole number or a duration such as "5m"', (str, int)),
    "version": Kind(partial(_matching, r"3\.[45]\.[0-9]{1,3}"), "3.4.N or 3.5.N"),
    "v2-data": Kind(
        lambda text: _matching(r"(own|v3:(/[^/]+)+/?)?", text).rstrip("/"),
        "own, or v3: and a prefix such as /legacy",
    ),
    "urls": _urls("http", "https", "unix", "unixs"),
    "vard-urls": _urls("tcp", "tls"),
    "origins": Kind(
        _parse_origins, '"*" or a comma-separated list of scheme://host:port', (str, list)
    ),
    "hosts": Kind(
        _listed(_sorted_once, ("*",)), '"*" or a comma-separated list of host names', (str, list)
    ),
    "words": Kind(_listed(_sorted_once), "a comma-separated list", (str, list)),
    "prefixes": Kind(_listed(_prefixes), "a comma-separated list of key prefixes", (str, list)),
    "cluster": Kind(
        _parse_cluster,
        "a comma-separated list of name=scheme://host:port, a name once for each of its URLs",
    ),
    "port": Kind(_parse_port, "a port number from 0 to 65535"),
    "node": Kind(_parse_node, "ID,HOST:PORT, for instance 0,10.0.0.1:9000; once for each node"),
    "ciphers": Kind(
        _listed(_known_suites), "a comma-separated list of Go's cipher suite names", (str, list)
    ),
}
"""By their names in settings.toml."""

TEXT, DURATION, CLUSTER = KINDS["text"], KINDS["duration"], KINDS["cluster"]


@dataclass(frozen=True, slots=True)
class Setting:
    """One row of the table.

    `default` is written as on the command line. `group` is a heading of the help text. `allowed`
    overrides the kind's.
    `no_effect` says why the setting can never do anything here. `late_status` is there if a wrong
    value is found after the command line was parsed: the exit status then, without the usage
    (contract 16.1).
    """

    name: str
    kind: Kind[Any]
    default: str
    help: str
    group: str = ""
    allowed: str = ""
    no_effect: str = ""
    late_status: int = 0

    @property
    def allowed_description(self) -> str:
        """The sentence that says what is allowed."""
        return f"{self.name} takes {self.allowed or self.kind.allowed}"

    @property
    def variable_suffix(self) -> str:
        """What follows `ETCD_` or `VARD_` in the name of the variable."""
        return self.name.upper().replace("-", "_")


@dataclass(frozen=True, slots=True)
class RawValue:
    """The text of a value and where it stood: `--name`, `ETCD_NAME`, `FILE:LINE: name`, `-me 0`."""

    text: str
    source: str


def parse_value(setting: Setting, given: RawValue, *, by_flag_parser: bool = False) -> object:
    """The typed value, or ConfigError with setting, origin, text and what is allowed."""
    if setting.kind.empty_is_default and not given.text:
        return setting.kind.parse(setting.default)
    try:
        return setting.kind.parse(given.text)
    except ValueError as error:
        told = (
            f"invalid value {quote(given.text)} for {given.source}: {error}"
            f" ({setting.allowed_description})"
        )
        if by_flag_parser:
            raise ConfigError(told, exit_code=2) from None
        raise verification_error(told, setting.late_status or 1) from None
