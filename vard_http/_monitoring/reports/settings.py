"""Exports the settings that must agree between members, so that `vardctl check` can compare them.

With different values, what the cluster does would depend on which member leads or is asked.
"""

import os
from collections.abc import Iterable, Iterator
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from vard_http._api.http.metrics import family
from vard_http._config import Config
from vard_http._config.setting import Nanoseconds
from vard_http._statemachine.key_history import with_default_exclusions
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

_HOUR_NS: Final = 3600 * NANOSECONDS_PER_SECOND

_DIGEST_CHARACTERS: Final = 8
"""This many tell the few values of one cluster apart."""


def settings_metrics(config: Config) -> Iterator[Metric]:
    samples = {(flag, _text(value)): 1 for flag, value in cluster_settings(config).items()}
    yield family("vard_cluster_setting", samples, "flag", "value")
    yield family("vard_force_new_cluster", config.force_new_cluster)


def cluster_settings(config: Config) -> dict[str, object]:
    """Returns the values by flag. A flag that this member need not agree on is left out."""
    settings: dict[str, object] = {
        "auth-token": config.auth_token.partition(",")[0],  # The paths of its keys may differ.
        "auto-compaction-mode": config.auto_compaction_mode or "periodic",
        "auto-compaction-retention": _retention(config),
        "auto-disarm-nospace": config.auto_disarm_nospace,
        "auto-rejoin": config.auto_rejoin,
        "auto-resize": config.auto_resize,
        "backup-continuous": config.backup_continuous,
        "claim-version": config.claim_version,
        "election-timeout": config.election_timeout,
        "experimental-enable-lease-checkpoint": config.enable_lease_checkpoint,
        "experimental-enable-lease-checkpoint-persist": config.enable_lease_checkpoint_persist,
        "heartbeat-interval": config.heartbeat_interval,
        "history-bytes": config.history_bytes,
        "history-deleted-bytes": config.history_deleted_bytes,
        "history-exclude": _digest(_excluded_prefixes(config)),
        "history-retention": _duration(config.history_retention),
        "max-learners": config.max_learners,
        "max-request-bytes": config.max_request_bytes,
        "max-txn-ops": config.max_txn_ops,
        "quota-backend-bytes": config.quota_backend_bytes,
        "quota-mode": config.quota_mode,
        "strict-reconfig-check": config.strict_reconfig_check,
        "unauthenticated-api": config.unauthenticated_api,
        "v2-data": _digest([config.v2_data] if config.v2_data not in ("", "own") else []),
    }
    if config.backup_dir:
        settings["backup-recipient"] = _digest(config.backup_recipient)
    if config.backup_continuous:
        # Machines may mount a shared directory at different paths. The audit finds a wrong one.
        is_bucket = config.backup_dir.startswith("s3://")
        location = _digest([config.backup_dir.rstrip("/")]) if is_bucket else "a directory"
        settings["backup-dir"] = location
        settings["backup-interval"] = _duration(config.backup_interval)
        settings["backup-keep"] = config.backup_keep
    return settings


def _retention(config: Config) -> int | str:
    retention = config.auto_compaction_retention
    if config.auto_compaction_mode == "revision":
        return retention
    # A number without a unit means hours.
    return _duration(retention if isinstance(retention, Nanoseconds) else retention * _HOUR_NS)


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value) or "none"


def _duration(nanoseconds: int) -> str:
    return f"{nanoseconds / NANOSECONDS_PER_SECOND:.15g}s"


def _excluded_prefixes(config: Config) -> list[str]:
    given = [os.fsencode(prefix) for prefix in config.history_exclude]
    return [os.fsdecode(prefix) for prefix in with_default_exclusions(given)]


def _digest(texts: Iterable[str]) -> str:
    """Stands in for a set of texts, because /metrics needs no credentials. It is "" for none."""
    joined = "\n".join(sorted(set(texts))).encode(errors="surrogateescape")
    return f"hash {sha256(joined).hexdigest()[:_DIGEST_CHARACTERS]}" if joined else ""
