"""The settings that act, as the fields of Config; settings.toml says what each is.

The defaults are etcd 3.4's (contract 16.2) except for two: `enable-v2`, because this server
exists for the v2 API, too; and `pre-vote`, as etcd itself has it since 3.5.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from vard_http.config.table import ETCD_SETTINGS

MAX_REQUEST_BYTES = int(ETCD_SETTINGS["max-request-bytes"].default)
"""What etcd allows a write of v3 to be, if it is told nothing else."""


def _default(name: str) -> Any:
    """A field that is the setting `name`."""
    setting = ETCD_SETTINGS[name]
    return field(default_factory=lambda: setting.kind.parse(setting.default))


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The configuration of one member; made by `load`, which checks it.

    Times are whole milliseconds, durations nanoseconds. URL lists are sorted and have the form
    `scheme://host:port`.
    `initial_cluster` maps names to peer URLs in the order given; it is empty with discovery.
    """

    name: str = _default("name")
    data_dir: str = _default("data-dir")
    snapshot_count: int = _default("snapshot-count")
    quota_backend_bytes: int = _default("quota-backend-bytes")
    max_request_bytes: int = _default("max-request-bytes")
    max_connections: int = _default("max-connections")
    max_watchers: int = _default("max-watchers")
    heartbeat_interval: int = _default("heartbeat-interval")
    election_timeout: int = _default("election-timeout")
    initial_election_tick_advance: bool = _default("initial-election-tick-advance")
    max_txn_ops: int = _default("max-txn-ops")
    auth_token: str = _default("auth-token")
    auth_token_ttl: int = _default("auth-token-ttl")
    grpc_keepalive_min_time: int = _default("grpc-keepalive-min-time")
    grpc_keepalive_interval: int = _default("grpc-keepalive-interval")
    grpc_keepalive_timeout: int = _default("grpc-keepalive-timeout")
    enable_grpc_gateway: bool = _default("enable-grpc-gateway")
    claim_version: str = _default("claim-version")
    listen_peer_urls: tuple[str, ...] = _default("listen-peer-urls")
    listen_client_urls: tuple[str, ...] = _default("listen-client-urls")
    listen_vard_urls: tuple[str, ...] = _default("listen-vard-urls")
    initial_advertise_peer_urls: tuple[str, ...] = _default("initial-advertise-peer-urls")
    initial_cluster: Mapping[str, tuple[str, ...]] = _default("initial-cluster")
    initial_cluster_state: str = _default("initial-cluster-state")
    initial_cluster_token: str = _default("initial-cluster-token")
    advertise_client_urls: tuple[str, ...] = _default("advertise-client-urls")
    discovery: str = _default("discovery")
    discovery_fallback: str = _default("discovery-fallback")
    discovery_proxy: str = _default("discovery-proxy")
    discovery_srv: str = _default("discovery-srv")
    discovery_srv_name: str = _default("discovery-srv-name")
    strict_reconfig_check: bool = _default("strict-reconfig-check")
    pre_vote: bool = _default("pre-vote")
    enable_v2: bool = _default("enable-v2")
    v2_data: str = _default("v2-data")
    auto_compaction_mode: str = _default("auto-compaction-mode")
    auto_compaction_retention: int = _default("auto-compaction-retention")
    history_bytes: int = _default("history-bytes")
    history_retention: int = _default("history-retention")
    history_exclude: tuple[str, ...] = _default("history-exclude")
    enable_ui: bool = _default("enable-ui")
    cert_file: str = _default("cert-file")
    key_file: str = _default("key-file")
    client_cert_auth: bool = _default("client-cert-auth")
    client_crl_file: str = _default("client-crl-file")
    client_cert_allowed_hostname: str = _default("client-cert-allowed-hostname")
    trusted_ca_file: str = _default("trusted-ca-file")
    auto_tls: bool = _default("auto-tls")
    peer_cert_file: str = _default("peer-cert-file")
    peer_key_file: str = _default("peer-key-file")
    peer_client_cert_auth: bool = _default("peer-client-cert-auth")
    peer_trusted_ca_file: str = _default("peer-trusted-ca-file")
    peer_cert_allowed_cn: str = _default("peer-cert-allowed-cn")
    peer_cert_allowed_hostname: str = _default("peer-cert-allowed-hostname")
    peer_auto_tls: bool = _default("peer-auto-tls")
    peer_crl_file: str = _default("peer-crl-file")
    experimental_peer_skip_client_san_verification: bool = _default(
        "experimental-peer-skip-client-san-verification"
    )
    cipher_suites: tuple[str, ...] = _default("cipher-suites")
    cors: tuple[str, ...] = _default("cors")
    host_whitelist: tuple[str, ...] = _default("host-whitelist")
    listen_metrics_urls: tuple[str, ...] = _default("listen-metrics-urls")
    logger: str = _default("logger")
    log_outputs: tuple[str, ...] = _default("log-outputs")
    log_level: str = _default("log-level")
    debug: bool = _default("debug")
    proxy: str = _default("proxy")
    proxy_failure_wait: int = _default("proxy-failure-wait")
    proxy_refresh_interval: int = _default("proxy-refresh-interval")
    proxy_dial_timeout: int = _default("proxy-dial-timeout")
    proxy_write_timeout: int = _default("proxy-write-timeout")
    proxy_read_timeout: int = _default("proxy-read-timeout")
    experimental_watch_progress_notify_interval: int = _default(
        "experimental-watch-progress-notify-interval"
    )
    experimental_initial_corrupt_check: bool = _default("experimental-initial-corrupt-check")
    experimental_compact_hash_check_enabled: bool = _default(
        "experimental-compact-hash-check-enabled"
    )
    experimental_corrupt_check_time: int = _default("experimental-corrupt-check-time")
    force_new_cluster: bool = _default("force-new-cluster")

    warnings: tuple[str, ...] = ()
    """What the operator should read before the server starts; one line each."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsSettings:
    """Paths and demands; empty means none.

    `auto`: a certificate of our own making is to be used if none is given. `unverified`: it is, and
    so will the others' be, which nobody can verify. `check_address`: a caller's certificate has to
    name the address he calls from.
    """

    cert_file: str = ""
    key_file: str = ""
    trusted_ca_file: str = ""
    client_cert_auth: bool = False
    crl_file: str = ""
    allowed_cn: str = ""
    allowed_hostname: str = ""
    check_address: bool = False
    auto: bool = False
    unverified: bool = False
    cipher_suites: tuple[str, ...] = ()

    @property
    def requires_client_cert(self) -> bool:
        """Whether callers need a certificate; a CA alone is enough to ask for one, as in etcd."""
        return self.client_cert_auth or bool(self.trusted_ca_file)


def client_tls_settings(config: Config) -> TlsSettings:
    """For the listeners that clients use."""
    return TlsSettings(
        cert_file=config.cert_file,
        key_file=config.key_file,
        trusted_ca_file=config.trusted_ca_file,
        client_cert_auth=config.client_cert_auth,
        crl_file=config.client_crl_file,
        allowed_hostname=config.client_cert_allowed_hostname,
        auto=config.auto_tls,
        cipher_suites=config.cipher_suites,
    )


def peer_tls_settings(config: Config) -> TlsSettings:
    """For both ends of the connections between peers."""
    return TlsSettings(
        cert_file=config.peer_cert_file,
        key_file=config.peer_key_file,
        trusted_ca_file=config.peer_trusted_ca_file,
        client_cert_auth=config.peer_client_cert_auth,
        crl_file=config.peer_crl_file,
        allowed_cn=config.peer_cert_allowed_cn,
        allowed_hostname=config.peer_cert_allowed_hostname,
        check_address=not config.experimental_peer_skip_client_san_verification,
        auto=config.peer_auto_tls,
        cipher_suites=config.cipher_suites,
    )
