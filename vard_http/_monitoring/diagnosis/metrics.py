"""Parses a member's /metrics and /debug/vars into the values that the rules need.

vard_http and etcd use the same names. A value that a server does not export is None.
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from operator import sub
from typing import Final, Literal, Self

import orjson
from prometheus_client.parser import text_string_to_metric_families

from vard_http._monitoring.diagnosis.quantiles import MIN_FSYNC_SAMPLES, p99
from vard_http._util.formatting import format_size

APIS: Final = ("v2", "v3")

Buckets = Mapping[float, float]
"""Maps the upper bounds of a histogram, including infinity, to its cumulative counts."""


class Exposition:
    """Indexes the samples of a document in Prometheus's text format by metric name."""

    def __init__(self, text: str) -> None:
        """Parses the samples in `text`.

        Raises ValueError if `text` is not in Prometheus's format.
        """
        self._samples: defaultdict[str, list[tuple[Mapping[str, str], float]]] = defaultdict(list)
        # Three quarters of the lines are gRPC metrics, which no rule uses and are slow to parse.
        wanted = (line for line in text.split("\n") if not line.startswith("grpc_server_"))
        for family in text_string_to_metric_families("\n".join(wanted)):
            for sample in family.samples:
                self._samples[sample.name].append((sample.labels, sample.value))

    def value(self, *names: str) -> float | None:
        """Returns the sum over all labels of the first metric in `names` that exists."""
        for name in names:
            if name in self._samples:
                return sum(value for _, value in self._samples[name])
        return None

    def sums_by_label(self, name: str, label: str) -> dict[str, float]:
        """Returns the sum of the metric's samples for each value of `label`."""
        sums: defaultdict[str, float] = defaultdict(float)
        for labels, value in self._samples.get(name, ()):
            sums[labels.get(label, "")] += value
        return dict(sums)

    def samples(self, name: str) -> list[tuple[Mapping[str, str], float]]:
        """Returns the labels and the value of each sample."""
        return self._samples.get(name, [])

    def label(self, name: str, label: str) -> str:
        """Returns the value of `label` in a metric with one sample, or "" if it is missing."""
        return next(iter(self.sums_by_label(name, label)), "")

    def buckets(self, name: str) -> Buckets:
        """Returns the buckets of a histogram, summed over its other labels."""
        counts = self.sums_by_label(f"{name}_bucket", "le")
        return {float(bound): count for bound, count in counts.items()}


def p99_between(before: Buckets, after: Buckets) -> float | None:
    """Returns the 99th percentile of the fsyncs between two readings, or None for too few."""
    bounds = sorted(after)
    totals = [after[bound] - before.get(bound, 0.0) for bound in bounds]
    counts = list(map(sub, totals, [0.0, *totals], strict=False))
    if not all(0 <= count < math.inf for count in counts):
        return None  # the member has restarted, or reports nonsense
    return p99(bounds[:-1], counts, MIN_FSYNC_SAMPLES)


Role = Literal["leader", "follower", "candidate", "learner"]

NO_LEADER = ""
"""Stands for the leader's ID while there is no leader."""

_ROLES: Mapping[str, Role] = {
    "StateLeader": "leader",
    "StateCandidate": "candidate",
    "StatePreCandidate": "candidate",
}


@dataclass(frozen=True)
class RaftStatus:
    """Holds `raft.status` from /debug/vars. IDs are hexadecimal; only the leader has `match`."""

    id: str
    term: int
    commit: int
    applied: int
    leader: str
    role: Role
    match: Mapping[str, int]

    @classmethod
    def parse(cls, text: str | bytes) -> Self | None:
        """Parses /debug/vars. Returns None if the member has no status yet. Raises ValueError."""
        document = orjson.loads(text)
        if not isinstance(document, dict):
            raise ValueError("/debug/vars is not a JSON object")
        status = document.get("raft.status")
        if not (status and isinstance(status, dict)):
            return None
        try:
            progress = status.get("progress") or {}
            return cls(
                id=status["id"],
                term=int(status["term"]),
                commit=int(status["commit"]),
                applied=int(status["applied"]),
                leader=NO_LEADER if status["lead"] == "0" else status["lead"],
                role=_ROLES.get(status["raftState"], "follower"),
                match={id: int(peer["match"]) for id, peer in progress.items()},
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"raft.status without {error}") from error


@dataclass(frozen=True)
class BackupStatus:
    """Holds the state of a member's scheduled backups.

    `age_seconds` is None if there is no backup. `failure` says why the last attempt failed, if so.
    """

    age_seconds: float | None
    interval_seconds: float
    failure: str = ""
    is_continuous: bool = False
    limited_to: int = 0
    foreign_files: int = 0


@dataclass(frozen=True)
class CertificateStatus:
    file: str
    subject: str
    remaining_seconds: float


@dataclass(frozen=True)
class StandbyStatus:
    state: str
    problem: str
    lag_revisions: int
    lag_seconds: float
    verified_revision: int
    has_old_source: bool = False


@dataclass(frozen=True)
class FillingPrefix:
    """Describes a prefix that is filling the store.

    `level` is the share of `limit` that all live data takes.
    """

    limit: str
    level: float
    prefix: str
    client: str
    seconds_left: float


@dataclass(frozen=True)
class SnapshotTransfer:
    sent_bytes: int
    expected_bytes: int

    def __str__(self) -> str:
        percent = min(99, 100 * self.sent_bytes // max(1, self.expected_bytes))
        return f"receiving a snapshot: {percent}% of {format_size(self.expected_bytes)}"


@dataclass(frozen=True)
class ApiMetrics:
    """Holds the load and size of one API. The rate and the latency cover the last 30 seconds.

    `p99_seconds` is None without requests, and `quota_bytes` without a quota.
    """

    requests_per_second: float
    p99_seconds: float | None
    data_bytes: int
    quota_bytes: int | None
    watchers: int


@dataclass(frozen=True)
class MemberMetrics(RaftStatus):
    """Adds values from /metrics to the Raft status, in bytes, seconds or counts since start-up.

    `fsync_seconds` is the p99 fsync latency of the last 30 seconds. `connected` is keyed by the
    peer's ID.
    """

    leader_changes: float | None
    fsync_seconds: float | None
    started: float | None
    database: float | None
    stored: float | None
    quota: float | None
    quota_used: float | None
    disk_free: float | None
    no_space: bool
    open_files: float | None
    max_files: float | None
    version: str
    cluster_version: str
    """Holds the major and minor version, such as 3.4."""
    connected: Mapping[str, bool]
    corrupt: tuple[str, ...] = ()
    """Lists the IDs of the members with a CORRUPT alarm. "0" means that the member is unknown."""
    rejoining: tuple[str, ...] = ()
    """The new IDs of the members that are repairing themselves."""
    rejoins: int = 0
    equal_members: int = 0
    different_members: int = 0
    compared_revision: int = 0
    """The last three fields give the outcome of a leader's latest comparison of v3 data."""
    backup: BackupStatus | None = None
    """None if the member writes no scheduled backups."""
    apis: Mapping[str, ApiMetrics] = field(default_factory=dict)
    no_space_causes: tuple[str, ...] = ()
    recent_leader_changes: float | None = None
    """etcd reports none of these three fields, nor `fsync_seconds`."""
    elections: float | None = None
    """Counts the leader changes other than transfers. etcd and 0.14 do not report it."""
    fsync_buckets: Buckets = field(default_factory=dict)
    """Only etcd has this, which counts their fsyncs since the start."""
    transfers: Mapping[str, SnapshotTransfer] = field(default_factory=dict)
    """A leader has these, by the ID of the receiving member."""
    one_way_peers: tuple[str, ...] = ()
    """The peers that reach this member, although it cannot connect to them."""
    standby: StandbyStatus | None = None
    certificates: tuple[CertificateStatus, ...] = ()
    peer_certificate_problems: tuple[str, ...] = ()
    reached_shares: tuple[tuple[str, str], ...] = ()
    """Pairs of a budget and the address of a client."""
    recovers_from_quota: bool = False
    filling: tuple[FillingPrefix, ...] = ()
    disk_stalled_seconds: float | None = None
    key_memory: Mapping[str, float] = field(default_factory=dict)
    """The share of the memory for keys in use, by whether its limit is enforced."""
    responding_voters: Mapping[str, bool] = field(default_factory=dict)
    """Has the IDs of all voters. It is empty for etcd."""
    unlisted_peer_urls: str = ""
    """The peer URLs that the member advertises, if the member list has others."""
    has_stale_initial_cluster: bool = False
    server_certificate_problem: str = ""
    settings: Mapping[str, str] = field(default_factory=dict)
    """The flags that must agree between members. etcd reports none."""
    has_force_flag: bool = False


def build_member_metrics(metrics: Exposition, raft: RaftStatus) -> MemberMetrics:
    """Combines a member's Raft status with its metrics."""
    if metrics.value("etcd_server_is_learner"):
        raft = replace(raft, role="learner")
    peers = metrics.sums_by_label("etcd_network_active_peers", "Remote")
    compared = metrics.sums_by_label("vard_hash_check_members", "result")
    recent_fsync = metrics.value("vard_recent_fsync_p99_seconds")
    all_fsyncs = metrics.buckets("etcd_disk_wal_fsync_duration_seconds")
    causes = metrics.sums_by_label("vard_nospace_cause", "cause")
    one_way = metrics.sums_by_label("vard_peer_one_way", "Remote")
    voters = metrics.sums_by_label("vard_voter_responding", "member")
    return MemberMetrics(
        **vars(raft),
        leader_changes=metrics.value("etcd_server_leader_changes_seen_total"),
        fsync_seconds=_finite(recent_fsync),
        started=metrics.value("process_start_time_seconds"),
        database=metrics.value("vard_database_size_bytes", "etcd_mvcc_db_total_size_in_bytes"),
        stored=metrics.value("vard_store_size_bytes", "etcd_mvcc_db_total_size_in_bytes"),
        quota=metrics.value("etcd_server_quota_backend_bytes"),
        quota_used=metrics.value("etcd_mvcc_db_total_size_in_bytes"),
        disk_stalled_seconds=metrics.value("vard_disk_stalled_seconds"),
        disk_free=metrics.value("vard_disk_free_bytes"),
        no_space=bool(metrics.value("vard_nospace_alarm")),
        open_files=metrics.value("process_open_fds"),
        max_files=metrics.value("process_max_fds"),
        version=_server_version(metrics),
        cluster_version=metrics.label("etcd_cluster_version", "cluster_version"),
        connected={id: bool(active) for id, active in peers.items()},
        one_way_peers=tuple(id for id, is_one_way in one_way.items() if is_one_way),
        corrupt=tuple(metrics.sums_by_label("vard_corrupt_alarm", "member")),
        rejoining=tuple(metrics.sums_by_label("vard_member_rejoining", "member")),
        rejoins=_count(metrics.value("vard_member_rejoins_total")),
        equal_members=_count(compared.get("equal")),
        different_members=_count(compared.get("different")),
        compared_revision=_count(metrics.value("vard_hash_check_revision")),
        backup=_backup_status(metrics),
        standby=_standby_status(metrics),
        certificates=tuple(
            CertificateStatus(labels.get("file", ""), labels.get("subject", ""), seconds)
            for labels, seconds in metrics.samples("vard_certificate_expires_in_seconds")
        ),
        peer_certificate_problems=tuple(
            labels.get("reason", "")
            for labels, is_unusable in metrics.samples("vard_peer_certificate_unusable")
            if is_unusable
        ),
        server_certificate_problem=metrics.label("vard_server_certificate_unusable", "reason"),
        responding_voters={id: bool(responds) for id, responds in voters.items()},
        unlisted_peer_urls=_unlisted_peer_urls(metrics),
        has_stale_initial_cluster=bool(metrics.value("vard_initial_cluster_differs")),
        settings={
            labels.get("flag", ""): labels.get("value", "")
            for labels, _ in metrics.samples("vard_cluster_setting")
        },
        has_force_flag=bool(metrics.value("vard_force_new_cluster")),
        reached_shares=tuple(
            (labels.get("budget", ""), labels.get("address", ""))
            for labels, _ in metrics.samples("vard_client_share_reached")
        ),
        recovers_from_quota=bool(metrics.samples("vard_live_data_ratio")),
        filling=_filling_prefixes(metrics),
        key_memory=metrics.sums_by_label("vard_key_memory_ratio", "enforced"),
        transfers=_transfers(metrics),
        apis=_api_metrics(metrics),
        no_space_causes=tuple(cause for cause, is_active in causes.items() if is_active),
        elections=metrics.value("vard_elections_seen_total"),
        recent_leader_changes=metrics.value("vard_recent_leader_changes"),
        fsync_buckets=all_fsyncs if recent_fsync is None else {},
    )


def _unlisted_peer_urls(metrics: Exposition) -> str:
    name = "vard_peer_urls_differ"
    return metrics.label(name, "advertised") if metrics.value(name) else ""


def _filling_prefixes(metrics: Exposition) -> tuple[FillingPrefix, ...]:
    levels = metrics.sums_by_label("vard_live_data_ratio", "limit")
    return tuple(
        FillingPrefix(limit, level, labels.get("prefix", ""), labels.get("client", ""), seconds)
        for limit, level in levels.items()
        for labels, seconds in metrics.samples("vard_live_data_seconds_left")
        if labels.get("limit") == limit
    )


def _transfers(metrics: Exposition) -> dict[str, SnapshotTransfer]:
    sent = metrics.sums_by_label("vard_snapshot_sent_bytes", "To")
    expected = metrics.sums_by_label("vard_snapshot_expected_bytes", "To")
    return {id: SnapshotTransfer(_count(sent[id]), _count(expected.get(id))) for id in sent}


def _api_metrics(metrics: Exposition) -> dict[str, ApiMetrics]:
    def value(name: str, api: str) -> float | None:
        return _finite(metrics.sums_by_label(name, "api").get(api))

    return {
        api: ApiMetrics(
            requests_per_second=rate,
            p99_seconds=value("vard_recent_request_p99_seconds", api),
            data_bytes=_count(value("vard_data_bytes", api)),
            quota_bytes=_count(value("vard_data_quota_bytes", api)) or None,
            watchers=_count(value("vard_watchers", api)),
        )
        for api in APIS
        if (rate := value("vard_recent_requests_per_second", api)) is not None
    }


def _backup_status(metrics: Exposition) -> BackupStatus | None:
    age = metrics.value("vard_backup_age_seconds")
    interval = metrics.value("vard_backup_interval_seconds")
    if age is None or interval is None or not math.isfinite(interval):
        return None
    failure = metrics.label("vard_backup_failing", "reason")
    is_continuous = bool(metrics.value("vard_backup_continuous"))
    return BackupStatus(
        age if math.isfinite(age) else None,
        interval,
        failure,
        is_continuous,
        limited_to=int(metrics.value("vard_backup_limited_to") or 0),
        foreign_files=int(metrics.value("vard_backup_foreign_files") or 0),
    )


def _standby_status(metrics: Exposition) -> StandbyStatus | None:
    if not (state := metrics.label("vard_standby_state", "state")):
        return None
    return StandbyStatus(
        state,
        metrics.label("vard_standby_failing", "reason"),
        _count(metrics.value("vard_standby_lag_revisions")),
        _finite(metrics.value("vard_standby_lag_seconds")) or 0.0,
        _count(metrics.value("vard_standby_verified_revision")),
        bool(metrics.value("vard_standby_old_source_serves")),
    )


def _server_version(metrics: Exposition) -> str:
    # vard_http exports both metrics, so its own is checked first.
    if version := metrics.label("vard_build_info", "version"):
        return f"vard_http {version}"
    if version := metrics.label("etcd_server_version", "server_version"):
        return f"etcd {version}"
    return ""


def _count(value: float | None) -> int:
    return int(_finite(value) or 0)


def _finite(value: float | None) -> float | None:
    return value if value is not None and math.isfinite(value) else None
