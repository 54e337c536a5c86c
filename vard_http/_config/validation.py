"""Checks that the settings are consistent, before the server touches its data.

The rules and their order are etcd's (v2 contract 16.2, 16.3).
"""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain

from vard_http._config.listeners import (
    CLIENT_LISTEN_FLAGS,
    PEER_LISTEN_FLAGS,
    TLS_SCHEMES,
    tls_sides,
    urls_of,
)
from vard_http._config.model import Config
from vard_http._config.setting import ConfigError, RawValue, verification_error
from vard_http._config.table import ETCD_SETTINGS
from vard_http._config.urls import (
    UNIX_SCHEMES,
    address_of,
    bind_error,
    resolve_urls,
    scheme_of,
    split_endpoint,
)
from vard_http._gocompat.govalues import quote
from vard_http._gocompat.host_port import split_host_port
from vard_http._util.sizes import MAX_REQUEST_BYTES_CEILING

MAX_ELECTION_TIMEOUT_MS = 50_000
"""etcd rejects longer election timeouts."""

_MIN_HEARTBEATS_PER_ELECTION_TIMEOUT = 5

_MIN_BACKUP_INTERVAL_NANOSECONDS = 10_000_000

_BCRYPT_COSTS = range(4, 32)
"""Checking a password takes a second at cost 14, and twice as long with each further step."""

_MAX_CERT_VALIDITY_YEARS = 7000
"""A certificate cannot express a date after the year 9999."""

_ADVERTISE_FLAGS = {
    "listen-peer-urls": "initial-advertise-peer-urls",
    "listen-client-urls": "advertise-client-urls",
}
"""Maps a listen flag to the flag that advertises the same listener."""

Violation = tuple[str, ...]
"""Holds the message for a broken rule, followed by the names of the settings involved."""


def validate(config: Config, raw_values: Mapping[str, RawValue]) -> None:
    """Raises ConfigError for the first broken rule, and says where each setting came from."""
    if violation := next(chain(_violations(config), _backup_violations(config, raw_values)), None):
        reason, *names = violation
        details = "; ".join(_describe_source(name, raw_values) for name in names)
        raise verification_error(f"{reason} ({details})")


def may_be_proxy(config: Config) -> bool:
    """Returns whether this process may run as a proxy, which needs no advertised URLs."""
    falls_back = bool(config.discovery) and config.discovery_fallback == "proxy"
    return config.proxy != "off" or falls_back


def collect_warnings(config: Config) -> Iterator[str]:
    """Yields warnings about settings that are valid but probably unintended."""
    for side in tls_sides(config):
        if side.tls.auto and side.tls.cert_file:
            yield f"ignoring {side.name} auto TLS since certs given"
    if name := next(_unreachable_peer_settings(config), None):
        yield f"--{name} has a Unix socket: change it to TCP before you add a member"
    if config.listen_vard_urls and config.proxy != "off":
        yield "a proxy does not speak vard's protocol: --listen-vard-urls has no effect on it"
    if config.logger != "zap" and config.log_format != "json":
        yield "--log-format has no effect with --logger=capnslog"
    if config.max_request_bytes > MAX_REQUEST_BYTES_CEILING:
        yield (
            f"--max-request-bytes counts as {MAX_REQUEST_BYTES_CEILING}:"
            " a larger request could not be replicated"
        )
    if config.metrics not in ("basic", "extensive"):
        yield f"--metrics takes basic or extensive: {quote(config.metrics)} counts as basic"
    for listen_flag, advertise_flag in _ADVERTISE_FLAGS.items():
        advertised = urls_of(config, advertise_flag)
        listens_everywhere = any(
            address_of(url).startswith(("0.0.0.0:", "[::]:"))
            for url in urls_of(config, listen_flag)
        )
        only_localhost = all(address_of(url).startswith("localhost:") for url in advertised)
        if listens_everywhere and only_localhost:
            yield (
                f"listening on all addresses but --{advertise_flag} is {','.join(advertised)}:"
                " other machines cannot use it"
            )


def _describe_source(name: str, raw_values: Mapping[str, RawValue]) -> str:
    setting = ETCD_SETTINGS[name]
    if name in raw_values:
        raw = raw_values[name]
        shown = "set" if setting.secret else quote(raw.text)
        return f"{raw.source} is {shown}; {setting.allowed_description}"
    return f"{name} is {quote(setting.default)} by default"


def _violations(config: Config) -> Iterator[Violation]:
    yield from _log_violations(config)
    yield from _url_violations(config)
    yield from _discovery_violations(config)
    yield from _timing_violations(config.heartbeat_interval, config.election_timeout)
    if not config.advertise_client_urls and not may_be_proxy(config):
        reason = "--advertise-client-urls is required when --listen-client-urls is set explicitly"
        yield reason, "listen-client-urls"
    if config.v2_data.startswith("v3:") and config.listen_vard_urls:
        yield "vard's protocol has no access to v3 keys", "v2-data", "listen-vard-urls"
    yield from _feature_violations(config)
    yield from _standby_violations(config)
    yield from _first_start_violations(config)
    yield from _tls_version_violations(config)
    yield from _certificate_violations(config)


def _log_violations(config: Config) -> Iterator[Violation]:
    outputs = config.log_outputs
    if config.logger == "zap":
        if len(outputs) > 1 and "default" in outputs:
            yield '"default" cannot be combined with other outputs', "log-outputs"
    elif len(outputs) != 1 or config.log_files:
        yield "capnslog supports one output and no files", "log-outputs", "logger"
    if config.enable_log_rotation and len(config.log_files) != 1:
        reason = (
            "--log-outputs requires a single file path when --log-rotate-config-json is defined"
        )
        yield reason, "log-outputs", "enable-log-rotation"


def _discovery_violations(config: Config) -> Iterator[Violation]:
    bootstrap_flags = ("initial-cluster", "discovery", "discovery-endpoints", "discovery-srv")
    chosen = [name for name in bootstrap_flags if getattr(config, name.replace("-", "_"))]
    if len(chosen) > 1:
        # etcd 3.4's message does not name the flag that 3.6 added.
        v3_flag = ', "discovery-endpoints"' if config.discovery_endpoints else ""
        yield (
            "multiple discovery or bootstrap flags are set."
            f' Choose one of "initial-cluster", "discovery"{v3_flag} or "discovery-srv"',
            *chosen,
        )
    if bool(config.discovery_token) != bool(config.discovery_endpoints):
        reason = "both --discovery-token and --discovery-endpoints must be set"
        yield reason, "discovery-token", "discovery-endpoints"
    if bool(config.discovery_cert) != bool(config.discovery_key):
        yield "a certificate and its key must both be given", "discovery-cert", "discovery-key"
    if config.discovery_password and not config.discovery_user:
        yield "--discovery-password requires --discovery-user", "discovery-user"
    secures_discovery = (
        config.discovery_cert or config.discovery_cacert or not config.discovery_insecure_transport
    )
    if (secures_discovery or config.discovery_user) and config.discovery:
        yield "the TLS and user settings of discovery apply only to v3 discovery", "discovery"
    for endpoint in config.discovery_endpoints:
        try:
            scheme, _ = split_endpoint(endpoint)
        except ValueError as error:
            yield str(error), "discovery-endpoints"
        else:
            if scheme == "http" and secures_discovery:
                yield f"{endpoint} is plain, but discovery has TLS settings", "discovery-endpoints"


def _feature_violations(config: Config) -> Iterator[Violation]:
    if config.enable_lease_checkpoint_persist and not config.enable_lease_checkpoint:
        yield (
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate"
            " LeaseCheckpoint",
            "experimental-enable-lease-checkpoint-persist",
        )
    if config.compact_hash_check_time <= 0:
        yield "--compact-hash-check-time must be >0", "compact-hash-check-time"
    for name, limit in (
        ("max-read-memory-bytes", config.max_read_memory_bytes),
        ("compacted-read-timeout", config.compacted_read_timeout),
        ("download-timeout", config.download_timeout),
        ("max-tokens-per-user", config.max_tokens_per_user),
    ):
        if limit <= 0:
            yield f"--{name} must be >0", name
    if config.bcrypt_cost and config.bcrypt_cost not in _BCRYPT_COSTS:
        yield "--bcrypt-cost is out of range", "bcrypt-cost"
    if config.self_signed_cert_validity > _MAX_CERT_VALIDITY_YEARS:
        reason = f"--self-signed-cert-validity must be at most {_MAX_CERT_VALIDITY_YEARS}"
        yield reason, "self-signed-cert-validity"


def _backup_violations(config: Config, raw_values: Mapping[str, RawValue]) -> Iterator[Violation]:
    if config.backup_interval < _MIN_BACKUP_INTERVAL_NANOSECONDS:
        yield "--backup-interval must be >0, and at least 10ms", "backup-interval"
    if config.backup_continuous and not config.backup_dir:
        yield "--backup-continuous needs --backup-dir", "backup-continuous"
    if config.backup_recipient and not config.backup_dir:
        yield "--backup-recipient needs --backup-dir", "backup-dir"
    if config.backup_dir and "backup-recipient" in raw_values and not config.backup_recipient:
        reason = "--backup-recipient is empty; give a key, or omit it for unencrypted backups"
        yield reason, "backup-recipient"
    if config.backup_keep == 0:
        yield "--backup-keep must be >0", "backup-keep"


def _first_start_violations(config: Config) -> Iterator[Violation]:
    if config.auto_resize and not config.auto_rejoin:
        yield "--auto-resize needs --auto-rejoin", "auto-resize"
    # A pod that is about to be deleted can be restarted with the list of those that stay.
    own_urls = config.initial_cluster.get(config.name)
    if config.auto_resize and own_urls != config.initial_advertise_peer_urls:
        reason = "--auto-resize needs this member's name and advertised URLs in --initial-cluster"
        yield reason, "initial-cluster", "name", "initial-advertise-peer-urls"
    if config.initial_restore and not config.auto_resize:
        yield "--initial-restore needs --auto-resize", "initial-restore"
    if config.initial_restore and config.standby_of:
        yield "a standby cannot start from a backup", "initial-restore", "standby-of"
    try:
        shlex.split(config.initial_restore)
    except ValueError as error:
        yield str(error).lower(), "initial-restore"


def _standby_violations(config: Config) -> Iterator[Violation]:
    if bool(config.standby_cert) != bool(config.standby_key):
        yield "a certificate and its key must both be given", "standby-cert", "standby-key"
    if config.standby_password and not config.standby_user:
        yield "--standby-password requires --standby-user", "standby-user"
    is_plain = any(scheme_of(url) == "http" for url in config.standby_of)
    if is_plain and (config.standby_cert or config.standby_cacert):
        yield "the standby's TLS settings need https URLs", "standby-of"
    if config.standby_of and config.proxy != "off":
        yield "a proxy cannot be a standby", "standby-of", "proxy"
    if config.standby_of and config.v2_data.startswith("v3:"):
        yield "a standby cannot serve v2 from v3 keys", "standby-of", "v2-data"
    taken = {address_of(url) for url in config.takeover_client_urls}
    if any(address_of(url) in taken for url in config.listen_client_urls):
        reason = "--takeover-client-urls must differ from the member's own"
        yield reason, "takeover-client-urls", "listen-client-urls"


def _tls_version_violations(config: Config) -> Iterator[Violation]:
    lowest = config.tls_min_version
    highest = config.tls_max_version
    if highest and lowest > highest:
        reason = f"min version ({lowest}) is greater than max version ({highest})"
        yield reason, "tls-min-version", "tls-max-version"
    if lowest == "TLS1.3" and config.cipher_suites:
        reason = "cipher suites cannot be configured when only TLS1.3 is enabled"
        yield reason, "cipher-suites", "tls-min-version"


def _timing_violations(heartbeat: int, election: int) -> Iterator[Violation]:
    if heartbeat == 0:
        yield "--heartbeat-interval must be >0 (set to 0ms)", "heartbeat-interval"
    if election == 0:
        yield "--election-timeout must be >0 (set to 0ms)", "election-timeout"
    if _MIN_HEARTBEATS_PER_ELECTION_TIMEOUT * heartbeat > election:
        reason = f"should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        yield f"--election-timeout[{election}ms] {reason}", "election-timeout", "heartbeat-interval"
    if election > MAX_ELECTION_TIMEOUT_MS:
        reason = f"is too long, and should be set less than {MAX_ELECTION_TIMEOUT_MS}ms"
        yield f"--election-timeout[{election}ms] {reason}", "election-timeout"


def _url_violations(config: Config) -> Iterator[Violation]:
    for name in (*PEER_LISTEN_FLAGS, *CLIENT_LISTEN_FLAGS):
        for url in urls_of(config, name):
            if reason := bind_error(url):
                yield reason, name
    for name in _ADVERTISE_FLAGS.values():
        urls = urls_of(config, name)
        for url in urls:
            if scheme_of(url) not in UNIX_SCHEMES and not split_host_port(address_of(url))[0]:
                reason = f'must be "host:port" (unexpected empty host ({url}))'
                yield f"--{name} {quote(','.join(urls))} {reason}", name
    if len(config.initial_cluster) > 1 or config.uses_discovery:
        for name in _unreachable_peer_settings(config):
            yield "members reach each other by TCP, so only a single one can use a unix URL", name


def _unreachable_peer_settings(config: Config) -> Iterator[str]:
    """Yields the settings whose Unix sockets would keep other members from connecting."""
    if all(scheme_of(url) in UNIX_SCHEMES for url in config.listen_peer_urls):
        yield "listen-peer-urls"
    for name in ("initial-advertise-peer-urls", "initial-cluster"):
        if any(scheme_of(url) in UNIX_SCHEMES for url in urls_of(config, name)):
            yield name


def _certificate_violations(config: Config) -> Iterator[Violation]:
    """Checks that every TLS listener has a certificate and a key, and can enforce its settings."""
    for side, prefix, tls, listen_flags in tls_sides(config):
        if bool(tls.client_cert_file) != bool(tls.client_key_file):
            pair = f"{prefix}client-cert-file", f"{prefix}client-key-file"
            yield "ClientKeyFile and ClientCertFile must both be present or both absent", *pair
        for flag in listen_flags:
            tls_urls = [url for url in urls_of(config, flag) if scheme_of(url) in TLS_SCHEMES]
            if not tls_urls:
                continue
            if bool(tls.cert_file) != bool(tls.key_file):
                present = "cert-file" if tls.cert_file else "key-file"
                yield "a certificate and its key must both be given", prefix + present
            if not (tls.cert_file or tls.auto):
                yield f"{tls_urls[0]} needs --{prefix}cert-file and --{prefix}key-file", flag
            if not tls.cert_file and tls.verifies_callers:
                yield (
                    f"--{prefix}auto-tls does not verify certificates, so it cannot be combined"
                    f" with {side} settings that require them",
                    f"{prefix}auto-tls",
                )


def check_bootstrap(config: Config, resolve: Callable[[str], str] = str) -> None:
    """Raises ConfigError (status 1) unless a new member can start from the `initial-*` settings.

    Call it before anything is written, and only for an empty data directory: an existing member
    ignores these settings. `resolve` converts `host:port` to `IP:port`, so that two names of one
    host compare equal. By default, URLs are compared as written.
    """
    if config.uses_discovery:
        if not config.discovery_srv and config.initial_cluster_state == "existing":
            flag = "--discovery" if config.discovery else "--discovery-endpoints"
            service = config.discovery or ",".join(config.discovery_endpoints)
            raise ConfigError(
                "discovery URL should not be set when joining existing initial cluster"
                f" ({flag} is {quote(service)})"
            )
        return
    cluster = ",".join(
        _format_member(name, urls) for name, urls in sorted(config.initial_cluster.items())
    )
    if config.name not in config.initial_cluster:
        raise ConfigError(
            f"couldn't find local name {quote(config.name)} in the initial cluster configuration"
            f" (--initial-cluster is {quote(cluster)})"
        )
    listed = config.initial_cluster[config.name]
    advertised = config.initial_advertise_peer_urls
    if (
        config.initial_cluster_state == "new"
        and listed != advertised
        and resolve_urls(listed, resolve) != resolve_urls(advertised, resolve)
    ):
        raise ConfigError(
            f"--initial-cluster has {_format_member(config.name, listed)}, but"
            f" --initial-advertise-peer-urls is {','.join(advertised)}: both must name the same"
        )
    urls = urls_of(config, "initial-cluster")
    if len(set(urls)) < len(urls):
        raise ConfigError(f"initial cluster {cluster} has duplicate url")


def _format_member(name: str, urls: Iterable[str]) -> str:
    return ",".join(f"{name}={url}" for url in urls)
