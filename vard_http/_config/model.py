"""Defines Config, with one field for each setting in settings.toml that has an effect.

The defaults are those of etcd 3.4 (v2 contract 16.2), except where settings.toml says otherwise. In
particular, `enable-v2` is on because v2 is one of this server's purposes, and `pre-vote` is on as
in etcd 3.5.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from vard_http._config.log.rotation import LogRotation
from vard_http._config.table import ETCD_SETTINGS

MAX_REQUEST_BYTES = int(ETCD_SETTINGS["max-request-bytes"].default)
"""etcd's default limit on the size of a v3 write."""

_LOG_STREAMS = ("default", "stderr", "stdout", "systemd/journal")


def _setting(name: str) -> Any:
    """Returns a dataclass field whose default is that of the setting `name`."""
    setting = ETCD_SETTINGS[name]
    return field(
        default_factory=lambda: setting.kind.parse(setting.default), repr=not setting.secret
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """Holds the configuration of one member. `load` builds and validates it.

    Intervals and timeouts of the kind "unsigned" are in the unit that their help names, mostly
    milliseconds. Those of the kind "duration" are in nanoseconds. URL lists are sorted, and each
    URL has the form `scheme://host:port` or `unix://path`. `initial_cluster` maps names to peer
    URLs in the order given, and is empty with discovery.
    """

    name: str = _setting("name")
    data_dir: str = _setting("data-dir")
    wal_dir: str = _setting("wal-dir")
    snapshot_count: int = _setting("snapshot-count")
    quota_backend_bytes: int = _setting("quota-backend-bytes")
    quota_mode: str = _setting("quota-mode")
    memory_limit_bytes: int = _setting("memory-limit-bytes")
    auto_disarm_nospace: bool = _setting("auto-disarm-nospace")
    auto_rejoin: bool = _setting("auto-rejoin")
    auto_resize: bool = _setting("auto-resize")
    initial_restore: str = _setting("initial-restore")
    initial_root_password_file: str = _setting("initial-root-password-file")
    max_request_bytes: int = _setting("max-request-bytes")
    max_connections: int = _setting("max-connections")
    max_concurrent_streams: int = _setting("max-concurrent-streams")
    max_watchers: int = _setting("max-watchers")
    max_watch_bytes: int = _setting("max-watch-bytes")
    max_client_buffer_bytes: int = _setting("max-client-buffer-bytes")
    max_read_memory_bytes: int = _setting("max-read-memory-bytes")
    compacted_read_timeout: int = _setting("compacted-read-timeout")
    download_timeout: int = _setting("download-timeout")
    max_tokens_per_user: int = _setting("max-tokens-per-user")
    heartbeat_interval: int = _setting("heartbeat-interval")
    election_timeout: int = _setting("election-timeout")
    initial_election_tick_advance: bool = _setting("initial-election-tick-advance")
    max_txn_ops: int = _setting("max-txn-ops")
    auth_token: str = _setting("auth-token")
    auth_token_ttl: int = _setting("auth-token-ttl")
    grpc_keepalive_min_time: int = _setting("grpc-keepalive-min-time")
    grpc_keepalive_interval: int = _setting("grpc-keepalive-interval")
    grpc_keepalive_timeout: int = _setting("grpc-keepalive-timeout")
    enable_grpc_gateway: bool = _setting("enable-grpc-gateway")
    watch_progress_notify_interval: int = _setting("watch-progress-notify-interval")
    claim_version: str = _setting("claim-version")
    listen_peer_urls: tuple[str, ...] = _setting("listen-peer-urls")
    listen_client_urls: tuple[str, ...] = _setting("listen-client-urls")
    listen_client_http_urls: tuple[str, ...] = _setting("listen-client-http-urls")
    http_server: str = _setting("http-server")
    listen_grpc_urls: tuple[str, ...] = _setting("listen-grpc-urls")
    listen_vard_urls: tuple[str, ...] = _setting("listen-vard-urls")
    socket_reuse_port: bool = _setting("socket-reuse-port")
    socket_reuse_address: bool = _setting("socket-reuse-address")
    initial_advertise_peer_urls: tuple[str, ...] = _setting("initial-advertise-peer-urls")
    initial_cluster: Mapping[str, tuple[str, ...]] = _setting("initial-cluster")
    initial_cluster_state: str = _setting("initial-cluster-state")
    initial_cluster_token: str = _setting("initial-cluster-token")
    advertise_client_urls: tuple[str, ...] = _setting("advertise-client-urls")
    max_learners: int = _setting("max-learners")
    discovery: str = _setting("discovery")
    discovery_fallback: str = _setting("discovery-fallback")
    discovery_proxy: str = _setting("discovery-proxy")
    discovery_srv: str = _setting("discovery-srv")
    discovery_srv_name: str = _setting("discovery-srv-name")
    strict_reconfig_check: bool = _setting("strict-reconfig-check")
    pre_vote: bool = _setting("pre-vote")
    leader_priority: int = _setting("leader-priority")
    slow_leader_transfer: bool = _setting("slow-leader-transfer")
    enable_v2: bool = _setting("enable-v2")
    v2_data: str = _setting("v2-data")
    auto_compaction_mode: str = _setting("auto-compaction-mode")
    auto_compaction_retention: int = _setting("auto-compaction-retention")
    history_bytes: int = _setting("history-bytes")
    history_deleted_bytes: int = _setting("history-deleted-bytes")
    history_retention: int = _setting("history-retention")
    history_exclude: tuple[str, ...] = _setting("history-exclude")
    enable_fairness: bool = _setting("enable-fairness")
    enable_ui: bool = _setting("enable-ui")
    discovery_token: str = _setting("discovery-token")
    discovery_endpoints: tuple[str, ...] = _setting("discovery-endpoints")
    discovery_dial_timeout: int = _setting("discovery-dial-timeout")
    discovery_request_timeout: int = _setting("discovery-request-timeout")
    discovery_keepalive_time: int = _setting("discovery-keepalive-time")
    discovery_keepalive_timeout: int = _setting("discovery-keepalive-timeout")
    discovery_insecure_transport: bool = _setting("discovery-insecure-transport")
    discovery_insecure_skip_tls_verify: bool = _setting("discovery-insecure-skip-tls-verify")
    discovery_cert: str = _setting("discovery-cert")
    discovery_key: str = _setting("discovery-key")
    discovery_cacert: str = _setting("discovery-cacert")
    discovery_user: str = _setting("discovery-user")
    discovery_password: str = _setting("discovery-password")
    backup_dir: str = _setting("backup-dir")
    backup_interval: int = _setting("backup-interval")
    backup_keep: int = _setting("backup-keep")
    backup_recipient: tuple[str, ...] = _setting("backup-recipient")
    backup_continuous: bool = _setting("backup-continuous")
    cert_file: str = _setting("cert-file")
    key_file: str = _setting("key-file")
    client_cert_file: str = _setting("client-cert-file")
    client_key_file: str = _setting("client-key-file")
    client_cert_auth: bool = _setting("client-cert-auth")
    client_crl_file: str = _setting("client-crl-file")
    client_cert_allowed_cn: tuple[str, ...] = _setting("client-cert-allowed-cn")
    client_cert_allowed_hostname: tuple[str, ...] = _setting("client-cert-allowed-hostname")
    trusted_ca_file: str = _setting("trusted-ca-file")
    auto_tls: bool = _setting("auto-tls")
    peer_cert_file: str = _setting("peer-cert-file")
    peer_key_file: str = _setting("peer-key-file")
    peer_client_cert_file: str = _setting("peer-client-cert-file")
    peer_client_key_file: str = _setting("peer-client-key-file")
    peer_client_cert_auth: bool = _setting("peer-client-cert-auth")
    peer_trusted_ca_file: str = _setting("peer-trusted-ca-file")
    peer_cert_allowed_cn: tuple[str, ...] = _setting("peer-cert-allowed-cn")
    peer_cert_allowed_hostname: tuple[str, ...] = _setting("peer-cert-allowed-hostname")
    peer_auto_tls: bool = _setting("peer-auto-tls")
    peer_crl_file: str = _setting("peer-crl-file")
    peer_skip_client_san_verification: bool = _setting("peer-skip-client-san-verification")
    self_signed_cert_validity: int = _setting("self-signed-cert-validity")
    tls_min_version: str = _setting("tls-min-version")
    tls_max_version: str = _setting("tls-max-version")
    cipher_suites: tuple[str, ...] = _setting("cipher-suites")
    cors: tuple[str, ...] = _setting("cors")
    host_whitelist: tuple[str, ...] = _setting("host-whitelist")
    bcrypt_cost: int = _setting("bcrypt-cost")
    unauthenticated_api: str = _setting("unauthenticated-api")
    listen_metrics_urls: tuple[str, ...] = _setting("listen-metrics-urls")
    metrics: str = _setting("metrics")
    warning_apply_duration: int = _setting("warning-apply-duration")
    warning_unary_request_duration: int = _setting("warning-unary-request-duration")
    logger: str = _setting("logger")
    log_format: str = _setting("log-format")
    log_outputs: tuple[str, ...] = _setting("log-outputs")
    log_level: str = _setting("log-level")
    enable_log_rotation: bool = _setting("enable-log-rotation")
    log_rotation_config_json: LogRotation = _setting("log-rotation-config-json")  # noqa: RUF009
    debug: bool = _setting("debug")
    proxy: str = _setting("proxy")
    proxy_failure_wait: int = _setting("proxy-failure-wait")
    proxy_refresh_interval: int = _setting("proxy-refresh-interval")
    proxy_dial_timeout: int = _setting("proxy-dial-timeout")
    proxy_write_timeout: int = _setting("proxy-write-timeout")
    proxy_read_timeout: int = _setting("proxy-read-timeout")
    enable_lease_checkpoint: bool = _setting("experimental-enable-lease-checkpoint")
    enable_lease_checkpoint_persist: bool = _setting("experimental-enable-lease-checkpoint-persist")
    initial_corrupt_check: bool = _setting("experimental-initial-corrupt-check")
    compact_hash_check_enabled: bool = _setting("experimental-compact-hash-check-enabled")
    compact_hash_check_time: int = _setting("compact-hash-check-time")
    corrupt_check_time: int = _setting("corrupt-check-time")
    force_new_cluster: bool = _setting("force-new-cluster")
    standby_of: tuple[str, ...] = _setting("standby-of")
    standby_cacert: str = _setting("standby-cacert")
    standby_cert: str = _setting("standby-cert")
    standby_key: str = _setting("standby-key")
    standby_user: str = _setting("standby-user")
    standby_password: str = _setting("standby-password")
    standby_source_quota_bytes: int = _setting("standby-source-quota-bytes")
    standby_throttle: bool = _setting("standby-throttle")
    takeover_client_urls: tuple[str, ...] = _setting("takeover-client-urls")

    etcd_default_dir: str = ""
    """If no data directory is set, this is the one that etcd would use."""
    warnings: tuple[str, ...] = ()
    """Holds one-line warnings to show to the operator before the server starts."""

    @property
    def uses_discovery(self) -> bool:
        """Returns whether a discovery service or DNS provides the initial cluster."""
        return bool(self.discovery or self.discovery_srv or self.discovery_endpoints)

    @property
    def log_files(self) -> list[str]:
        """Returns the log outputs that are paths."""
        return [output for output in self.log_outputs if output not in _LOG_STREAMS]


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsSettings:
    """Holds the TLS files and requirements for either clients or peers. An empty string is unset.

    - `client_cert_file`: the certificate for outgoing connections, instead of `cert_file`.
    - `allowed_cns`, `allowed_hostnames`: a caller's certificate must match one, if there are any.
    - `auto`: generate a self-signed certificate if none is given.
    - `unverified`: such a certificate is in use. The other side's will be self-signed too, so it
      cannot be verified.
    - `check_address`: a caller's certificate must name the address that it connects from.
    """

    cert_file: str = ""
    key_file: str = ""
    client_cert_file: str = ""
    client_key_file: str = ""
    trusted_ca_file: str = ""
    client_cert_auth: bool = False
    crl_file: str = ""
    allowed_cns: tuple[str, ...] = ()
    allowed_hostnames: tuple[str, ...] = ()
    check_address: bool = False
    auto: bool = False
    unverified: bool = False
    cipher_suites: tuple[str, ...] = ()
    min_version: str = "TLS1.2"
    max_version: str = ""

    @property
    def requires_client_cert(self) -> bool:
        """Returns whether callers need a certificate. As in etcd, a trusted CA alone implies it."""
        return self.client_cert_auth or bool(self.trusted_ca_file)

    @property
    def verifies_callers(self) -> bool:
        """Returns whether any setting restricts the certificates of callers."""
        restrictions = (self.crl_file, self.allowed_cns, self.allowed_hostnames)
        return self.requires_client_cert or any(restrictions)


def client_tls_settings(config: Config) -> TlsSettings:
    return TlsSettings(
        cert_file=config.cert_file,
        key_file=config.key_file,
        client_cert_file=config.client_cert_file,
        client_key_file=config.client_key_file,
        trusted_ca_file=config.trusted_ca_file,
        client_cert_auth=config.client_cert_auth,
        crl_file=config.client_crl_file,
        allowed_cns=config.client_cert_allowed_cn,
        allowed_hostnames=config.client_cert_allowed_hostname,
        auto=config.auto_tls,
        cipher_suites=config.cipher_suites,
        min_version=config.tls_min_version,
        max_version=config.tls_max_version,
    )


def peer_tls_settings(config: Config) -> TlsSettings:
    """Returns the TLS settings for both ends of peer connections."""
    return TlsSettings(
        cert_file=config.peer_cert_file,
        key_file=config.peer_key_file,
        client_cert_file=config.peer_client_cert_file,
        client_key_file=config.peer_client_key_file,
        trusted_ca_file=config.peer_trusted_ca_file,
        client_cert_auth=config.peer_client_cert_auth,
        crl_file=config.peer_crl_file,
        allowed_cns=config.peer_cert_allowed_cn,
        allowed_hostnames=config.peer_cert_allowed_hostname,
        check_address=not config.peer_skip_client_san_verification,
        auto=config.peer_auto_tls,
        cipher_suites=config.cipher_suites,
        min_version=config.tls_min_version,
        max_version=config.tls_max_version,
    )
