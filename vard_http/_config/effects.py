"""Rejects the settings for data or protection that the other settings leave without an effect.

etcd ignores these or logs a warning, and the operator goes on relying on them.
"""

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from vard_http._config.listeners import TLS_SCHEMES, TlsSide, tls_sides, urls_of
from vard_http._config.model import Config
from vard_http._config.setting import RawValue, parse_value, verification_error
from vard_http._config.table import ETCD_SETTINGS
from vard_http._config.urls import is_local, scheme_of

_CERTIFICATE_SETTINGS: Final = {
    "client": ("cert-file", "key-file", "auto-tls", "trusted-ca-file"),
    "peer": ("peer-cert-file", "peer-key-file", "peer-auto-tls", "peer-trusted-ca-file"),
}
"""These need a TLS listener. A proxy or gateway also uses them for its own connections."""

_CALLER_RESTRICTIONS: Final = {
    "client": (
        "client-cert-auth",
        "client-crl-file",
        "client-cert-allowed-cn",
        "client-cert-allowed-hostname",
    ),
    "peer": (
        "peer-client-cert-auth",
        "peer-crl-file",
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
    ),
}

_MEMBER_SETTINGS: Final = ("backup-dir", "initial-root-password-file", "standby-of")

type _Finding = tuple[str, str]
"""Holds the name of a setting, and the cause and remedy in case it is set."""


def check_effects(config: Config, raw_values: Mapping[str, RawValue], *, gateway: bool) -> None:
    """Raises ConfigError for the first such setting that differs from its default."""
    for name in ("data-dir", "config-file"):
        # A variable or a key may be empty, as in etcd's sample file.
        if (raw := raw_values.get(name)) and not raw.text and raw.source.startswith("-"):
            raise verification_error(f"{raw.source} is empty; give a path, or leave the flag out")
    if (raw := raw_values.get("config")) and raw.text != "true":  # etcd 0.4 took a path here.
        raise verification_error(f"{raw.source} would have no effect; use --config-file instead")
    for name, reason in _without_effect(config, gateway=gateway):
        setting = ETCD_SETTINGS[name]
        raw = raw_values.get(name)
        if raw and raw.text and parse_value(setting, raw) != setting.kind.parse(setting.default):
            raise verification_error(f"{raw.source} would have no effect, because {reason}")


def _without_effect(config: Config, *, gateway: bool) -> Iterator[_Finding]:
    is_proxy = config.proxy != "off"
    if config.wal_dir and not _has_replaced_etcd(config):
        yield "wal-dir", "it has no log of etcd, and this server's is in --data-dir; remove it"
    v2v3 = "experimental-enable-v2v3"
    yield v2v3, f"{ETCD_SETTINGS[v2v3].no_effect}; remove it"
    if config.enable_v2:
        yield "v2-deprecation", "v2 is still served; set --enable-v2=false, or remove it"
    if gateway or is_proxy:
        for name in _MEMBER_SETTINGS:
            yield name, "a proxy or gateway has no data of its own; set it on the members instead"
    for side in tls_sides(config):
        yield from _tls_findings(config, side, is_proxy or (gateway and side.name == "peer"))


def _has_replaced_etcd(config: Config) -> bool:
    """Returns whether etcd has used --wal-dir or the data directory, so that the flag was its."""
    data_dirs = filter(None, (config.data_dir, config.etcd_default_dir))
    traces = (Path(each, name) for each in data_dirs for name in ("member/snap", "vard.db-etcd"))
    return any(Path(config.wal_dir).glob("*.wal")) or any(map(os.path.exists, traces))


def _tls_findings(config: Config, side: TlsSide, is_for_upstream: bool) -> Iterator[_Finding]:
    if is_for_upstream and side.name == "peer":
        return  # The process has no peer listener.
    listeners = [(flag, url) for flag in side.listen_flags for url in urls_of(config, flag)]
    plain = [(flag, url) for flag, url in listeners if scheme_of(url) not in TLS_SCHEMES]
    restrictions: tuple[str, ...] = _CALLER_RESTRICTIONS[side.name]
    if plain == listeners:
        flag = side.listen_flags[0]
        reason = (
            f"--{flag} has no TLS ({','.join(urls_of(config, flag))}); use https there and in the"
            " advertised URLs, or remove the TLS settings of these listeners"
        )
        certificates = () if is_for_upstream else _CERTIFICATE_SETTINGS[side.name]
        yield from ((name, reason) for name in (*restrictions, *certificates))
    if not side.tls.requires_client_cert:
        prefix = side.flag_prefix
        reason = f"no certificate is required; set --{prefix}trusted-ca-file, or remove it"
        yield from ((name, reason) for name in restrictions)
    # A CA alone requires certificates too. But peers that are moving to TLS need it to connect.
    if side.name == "client" and not is_for_upstream:
        restrictions += ("trusted-ca-file",)
    for flag, url in plain:
        if flag != "listen-metrics-urls" and not is_local(url):
            reason = (
                f"{url} in --{flag} admits other machines without a certificate; use TLS for that"
                " URL, or bind it to 127.0.0.1"
            )
            yield from ((name, reason) for name in restrictions)
