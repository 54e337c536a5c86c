"""The rules between settings that etcd checks before it touches its data (contract 16.2, 16.3)."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from vard_http.config.model import Config, TlsSettings, client_tls_settings, peer_tls_settings
from vard_http.config.setting import ConfigError, RawValue, verification_error
from vard_http.config.table import ETCD_SETTINGS
from vard_http.config.urls import address_of, bind_error, resolve_urls, scheme_of, split_host_port
from vard_http.gocompat.govalues import quote

MAX_ELECTION_TIMEOUT_MS = 50_000
"""Milliseconds; etcd refuses longer election timeouts."""

_LISTENED = ("listen-peer-urls", "listen-client-urls", "listen-metrics-urls", "listen-vard-urls")
_ADVERTISED = ("initial-advertise-peer-urls", "advertise-client-urls")
_TLS_SCHEMES = ("https", "unixs", "tls")

Broken = tuple[str, ...]
"""What is wrong, then the settings that are to blame."""


def validate(config: Config, given: Mapping[str, RawValue]) -> None:
    """Raises ConfigError for the first broken rule, in etcd's order."""
    if broken := next(_broken_rules(config), None):
        reason, *names = broken
        details = "; ".join(_origin(name, given) for name in names)
        raise verification_error(f"{reason} ({details})")


def may_be_proxy(config: Config) -> bool:
    """Whether this process may run as a proxy, which advertises nothing."""
    falls_back = bool(config.discovery) and config.discovery_fallback == "proxy"
    return config.proxy != "off" or falls_back


def collect_warnings(config: Config) -> Iterator[str]:
    """Warnings about settings that are right but hardly meant."""
    yield from _ignored_tls(config)
    if config.listen_vard_urls and config.proxy != "off":
        yield "a proxy does not speak vard's protocol: --listen-vard-urls has no effect on it"
    for listening, name in zip(_LISTENED, _ADVERTISED, strict=False):
        listened, advertised = _urls(config, listening), _urls(config, name)
        everywhere = any(address_of(url).startswith(("0.0.0.0:", "[::]:")) for url in listened)
        if everywhere and all(address_of(url).startswith("localhost:") for url in advertised):
            yield (
                f"listening on all addresses but --{name} is {','.join(advertised)}:"
                " other machines cannot use it"
            )


def _origin(name: str, given: Mapping[str, RawValue]) -> str:
    setting = ETCD_SETTINGS[name]
    if name in given:
        return f"{given[name].source} is {quote(given[name].text)}; {setting.allowed_description}"
    return f"{name} is {quote(setting.default)} by default"


def _broken_rules(config: Config) -> Iterator[Broken]:
    outputs = config.log_outputs
    if config.logger == "zap":
        if len(outputs) > 1 and "default" in outputs:
            yield '"default" stands alone', "log-outputs"
    elif outputs not in (("default",), ("stderr",), ("stdout",)):
        yield "capnslog has one output, and none in files", "log-outputs", "logger"
    yield from _broken_urls(config)
    ways = ("initial-cluster", "discovery", "discovery-srv")
    chosen = [name for name in ways if getattr(config, name.replace("-", "_"))]
    if len(chosen) > 1:
        yield (
            "multiple discovery or bootstrap flags are set."
            ' Choose one of "initial-cluster", "discovery" or "discovery-srv"',
            *chosen,
        )
    heartbeat, election = config.heartbeat_interval, config.election_timeout
    if heartbeat == 0:
        yield "--heartbeat-interval must be >0 (set to 0ms)", "heartbeat-interval"
    if election == 0:
        yield "--election-timeout must be >0 (set to 0ms)", "election-timeout"
    if 5 * heartbeat > election:
        reason = f"should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]"
        yield f"--election-timeout[{election}ms] {reason}", "election-timeout", "heartbeat-interval"
    if election > MAX_ELECTION_TIMEOUT_MS:
        reason = f"is too long, and should be set less than {MAX_ELECTION_TIMEOUT_MS}ms"
        yield f"--election-timeout[{election}ms] {reason}", "election-timeout"
    if not config.advertise_client_urls and not may_be_proxy(config):
        reason = "--advertise-client-urls is required when --listen-client-urls is set explicitly"
        yield reason, "listen-client-urls"
    if config.v2_data.startswith("v3:") and config.listen_vard_urls:
        yield "vard's protocol has no access to keys of v3", "v2-data", "listen-vard-urls"
    yield from _missing_certificates(config)


def _urls(config: Config, name: str) -> Sequence[str]:
    """All that a setting lists."""
    value = getattr(config, name.replace("-", "_"))
    return sum(value.values(), ()) if isinstance(value, Mapping) else tuple(value)


def _broken_urls(config: Config) -> Iterator[Broken]:
    for name in _LISTENED:
        for url in _urls(config, name):
            if reason := bind_error(url):
                yield reason, name
    for name in _ADVERTISED:
        for url in (urls := _urls(config, name)):
            if not split_host_port(address_of(url))[0]:
                reason = f'must be "host:port" (unexpected empty host ({url}))'
                yield f"--{name} {quote(','.join(urls))} {reason}", name
    for name in ("listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster"):
        if any(scheme_of(url) in ("unix", "unixs") for url in _urls(config, name)):
            yield "unix sockets are for clients, members reach each other by TCP", name


def _missing_certificates(config: Config) -> Iterator[Broken]:
    for _, prefix, tls, listed in _sides(config):
        for flag in listed:
            url = next((url for url in _urls(config, flag) if scheme_of(url) in _TLS_SCHEMES), None)
            if url is None:
                continue
            if bool(tls.cert_file) != bool(tls.key_file):
                given = "cert-file" if tls.cert_file else "key-file"
                yield "a certificate and its key must both be given", prefix + given
            if not (tls.cert_file or tls.auto):
                yield f"{url} needs --{prefix}cert-file and --{prefix}key-file", flag


def _ignored_tls(config: Config) -> Iterator[str]:
    """What is ignored because a listener is plain, or verifies nobody."""
    for name, prefix, tls, listed in _sides(config):
        if tls.auto and (tls.cert_file or tls.key_file):
            yield f"ignoring {name} auto TLS since certs given"
        elif tls.auto and (
            tls.requires_client_cert or tls.crl_file or tls.allowed_cn or tls.allowed_hostname
        ):
            yield (
                f"--{prefix}auto-tls verifies nobody: the settings of the {name} side"
                " that ask for certificates are ignored"
            )
        for url in _urls(config, listed[0]):
            if scheme_of(url) not in _TLS_SCHEMES:
                if tls.cert_file or tls.key_file:
                    yield f"{url} is plain: --{prefix}cert-file has no effect on it"
                if tls.client_cert_auth:
                    yield f"{url} is plain: --{prefix}client-cert-auth has no effect on it"


def _sides(config: Config) -> Iterator[tuple[str, str, TlsSettings, Sequence[str]]]:
    """Peers and clients: name, prefix of the flags, TLS, and the flags that list their URLs."""
    yield "peer", "peer-", peer_tls_settings(config), _LISTENED[:1]
    yield "client", "", client_tls_settings(config), _LISTENED[1:]


def check_bootstrap(config: Config, resolve: Callable[[str], str] = str) -> None:
    """Raises ConfigError (status 1) if no member may be started from these `initial-*` settings.

    To be called before anything is written, and only for an empty data directory: a member that
    exists ignores all `initial-*` settings. `resolve` turns `host:port` into `IP:port`, so that
    URLs that name one host in two ways are equal; by default they are compared as they are.
    """
    if config.discovery or config.discovery_srv:
        if config.discovery and config.initial_cluster_state == "existing":
            raise ConfigError(
                "discovery URL should not be set when joining existing initial cluster"
                f" (--discovery is {quote(config.discovery)})"
            )
        return
    cluster = ",".join(_pairs(name, urls) for name, urls in sorted(config.initial_cluster.items()))
    if config.name not in config.initial_cluster:
        raise ConfigError(
            f"couldn't find local name {quote(config.name)} in the initial cluster configuration"
            f" (--initial-cluster is {quote(cluster)})"
        )
    listed, advertised = config.initial_cluster[config.name], config.initial_advertise_peer_urls
    if (
        config.initial_cluster_state == "new"
        and listed != advertised
        and resolve_urls(listed, resolve) != resolve_urls(advertised, resolve)
    ):
        raise ConfigError(
            f"--initial-cluster has {_pairs(config.name, listed)}, but"
            f" --initial-advertise-peer-urls is {','.join(advertised)}: both must name the same"
        )
    urls = _urls(config, "initial-cluster")
    if len(set(urls)) < len(urls):
        raise ConfigError(f"initial cluster {cluster} has duplicate url")


def _pairs(name: str, urls: Iterable[str]) -> str:
    return ",".join(f"{name}={url}" for url in urls)
