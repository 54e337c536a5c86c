"""The keyword arguments of `Server` and `Cluster` for type checkers.

`make generate` writes it from config/settings.toml.
"""

from collections.abc import Sequence
from datetime import timedelta
from os import PathLike
from typing import TypedDict


class Settings(TypedDict, total=False):
    """Settings has a key for each flag of `vard-http`, with underscores in place of hyphens."""

    name: str
    wal_dir: str | PathLike[str]
    snapshot_count: int
    quota_backend_bytes: int
    quota_mode: str
    memory_limit_bytes: int
    auto_disarm_nospace: bool
    auto_rejoin: bool
    auto_resize: bool
    initial_restore: str
    initial_root_password_file: str | PathLike[str]
    max_request_bytes: int
    max_connections: int
    max_concurrent_streams: int
    max_watchers: int
    max_watch_bytes: int
    max_client_buffer_bytes: int
    max_read_memory_bytes: int
    compacted_read_timeout: str | timedelta
    download_timeout: str | timedelta
    max_tokens_per_user: int
    heartbeat_interval: int
    election_timeout: int
    initial_election_tick_advance: bool
    max_txn_ops: int
    auth_token: str
    auth_token_ttl: str | int
    grpc_keepalive_min_time: str | timedelta
    grpc_keepalive_interval: str | timedelta
    grpc_keepalive_timeout: str | timedelta
    enable_grpc_gateway: bool
    watch_progress_notify_interval: str | timedelta
    claim_version: str
    listen_peer_urls: str | Sequence[str]
    listen_client_urls: str | Sequence[str]
    listen_client_http_urls: str | Sequence[str]
    http_server: str
    listen_grpc_urls: str | Sequence[str]
    listen_vard_urls: str | Sequence[str]
    socket_reuse_port: bool
    socket_reuse_address: bool
    initial_advertise_peer_urls: str | Sequence[str]
    initial_cluster: str
    initial_cluster_state: str
    initial_cluster_token: str
    advertise_client_urls: str | Sequence[str]
    max_learners: int
    discovery: str
    discovery_fallback: str
    discovery_proxy: str
    discovery_srv: str
    discovery_srv_name: str
    strict_reconfig_check: bool
    pre_vote: bool
    leader_priority: int
    slow_leader_transfer: bool
    enable_v2: bool
    v2_data: str
    auto_compaction_mode: str
    auto_compaction_retention: str | int | timedelta
    history_bytes: int
    history_deleted_bytes: int
    history_retention: str | timedelta
    history_exclude: str | Sequence[str]
    enable_fairness: bool
    enable_ui: bool
    discovery_token: str
    discovery_endpoints: str | Sequence[str]
    discovery_dial_timeout: str | timedelta
    discovery_request_timeout: str | timedelta
    discovery_keepalive_time: str | timedelta
    discovery_keepalive_timeout: str | timedelta
    discovery_insecure_transport: bool
    discovery_insecure_skip_tls_verify: bool
    discovery_cert: str
    discovery_key: str
    discovery_cacert: str
    discovery_user: str
    discovery_password: str
    backup_dir: str | PathLike[str]
    backup_interval: str | timedelta
    backup_keep: int
    backup_recipient: str | Sequence[str]
    backup_continuous: bool
    cert_file: str | PathLike[str]
    key_file: str | PathLike[str]
    client_cert_file: str | PathLike[str]
    client_key_file: str | PathLike[str]
    client_cert_auth: bool
    client_crl_file: str | PathLike[str]
    client_cert_allowed_cn: str | Sequence[str]
    client_cert_allowed_hostname: str | Sequence[str]
    trusted_ca_file: str | PathLike[str]
    auto_tls: bool
    peer_cert_file: str | PathLike[str]
    peer_key_file: str | PathLike[str]
    peer_client_cert_file: str | PathLike[str]
    peer_client_key_file: str | PathLike[str]
    peer_client_cert_auth: bool
    peer_trusted_ca_file: str | PathLike[str]
    peer_cert_allowed_cn: str | Sequence[str]
    peer_cert_allowed_hostname: str | Sequence[str]
    peer_auto_tls: bool
    peer_crl_file: str | PathLike[str]
    peer_skip_client_san_verification: bool
    self_signed_cert_validity: int
    tls_min_version: str
    tls_max_version: str
    cipher_suites: str | Sequence[str]
    cors: str | Sequence[str]
    host_whitelist: str | Sequence[str]
    bcrypt_cost: int
    unauthenticated_api: str
    listen_metrics_urls: str | Sequence[str]
    metrics: str
    warning_apply_duration: str | timedelta
    warning_unary_request_duration: str | timedelta
    logger: str
    log_format: str
    log_outputs: str | Sequence[str]
    log_level: str
    enable_log_rotation: bool
    log_rotation_config_json: str
    debug: bool
    proxy: str
    proxy_failure_wait: int
    proxy_refresh_interval: int
    proxy_dial_timeout: int
    proxy_write_timeout: int
    proxy_read_timeout: int
    feature_gates: str
    experimental_enable_lease_checkpoint: bool
    experimental_enable_lease_checkpoint_persist: bool
    experimental_initial_corrupt_check: bool
    experimental_compact_hash_check_enabled: bool
    compact_hash_check_time: str | timedelta
    corrupt_check_time: str | timedelta
    force_new_cluster: bool
    standby_of: str | Sequence[str]
    standby_cacert: str
    standby_cert: str
    standby_key: str
    standby_user: str
    standby_password: str
    standby_source_quota_bytes: int
    standby_throttle: bool
    takeover_client_urls: str | Sequence[str]
