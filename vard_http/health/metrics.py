"""The figures of one member at one moment, out of its /metrics and /debug/vars.

vard_http and etcd tell them under the same names; what one does not tell is None.
"""

import json
import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final, Literal, Self

from prometheus_client.parser import text_string_to_metric_families

MIN_HISTOGRAM_SAMPLES: Final = 20
"""With fewer observations the 99th percentile means nothing."""


class Exposition:
    """The lines of `text`, each its labels and its value, by the name they begin with."""

    def __init__(self, text: str) -> None:
        """Raises ValueError if `text` is not in Prometheus's format."""
        self._lines: defaultdict[str, list[tuple[Mapping[str, str], float]]] = defaultdict(list)
        # Three lines in four count calls of gRPC, which no check reads.
        wanted = (line for line in text.split("\n") if not line.startswith("grpc_server_"))
        for family in text_string_to_metric_families("\n".join(wanted)):
            for sample in family.samples:
                self._lines[sample.name].append((sample.labels, sample.value))

    def value(self, *names: str) -> float | None:
        """The sum of the lines of the first of `names` that is there."""
        for name in names:
            if name in self._lines:
                return sum(value for _, value in self._lines[name])
        return None

    def sums_by_label(self, name: str, label: str) -> dict[str, float]:
        """The sums of the lines by what `label` says in them."""
        sums: defaultdict[str, float] = defaultdict(float)
        for labels, value in self._lines.get(name, ()):
            sums[labels.get(label, "")] += value
        return dict(sums)

    def label(self, name: str, label: str) -> str:
        """What `label` says in the one line of `name`; empty without that."""
        return next(iter(self.sums_by_label(name, label)), "")

    def p99(self, name: str) -> float | None:
        """The 99th percentile of the histogram `name`, by Prometheus's rule; see FSYNCS."""
        counts = self.sums_by_label(f"{name}_bucket", "le")
        buckets = sorted((float(bound), count) for bound, count in counts.items())
        if not buckets or buckets[-1][1] < MIN_HISTOGRAM_SAMPLES:
            return None
        rank = 0.99 * buckets[-1][1]
        place = next(place for place, (_, count) in enumerate(buckets) if count >= rank)
        (low, before), (high, count) = buckets[place - 1] if place else (0.0, 0.0), buckets[place]
        return low if math.isinf(high) else low + (high - low) * (rank - before) / (count - before)


Role = Literal["leader", "follower", "candidate", "learner"]

NO_LEADER = ""
"""The leader's id while there is none."""

_ROLES: Mapping[str, Role] = {
    "StateLeader": "leader",
    "StateCandidate": "candidate",
    "StatePreCandidate": "candidate",
}


@dataclass(frozen=True)
class RaftStatus:
    """`raft.status` of /debug/vars; ids are hexadecimal, `match` is known to the leader only."""

    id: str
    term: int
    commit: int
    applied: int
    leader: str
    role: Role
    match: Mapping[str, int]

    @classmethod
    def parse(cls, text: str | bytes) -> Self | None:
        """None if a member has no status yet. Raises ValueError for anything but /debug/vars."""
        document = json.loads(text)
        if not isinstance(document, dict):
            raise ValueError("/debug/vars is no JSON object")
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
                match={id: int(one["match"]) for id, one in progress.items()},
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"raft.status without {error}") from error


@dataclass(frozen=True)
class MemberMetrics(RaftStatus):
    """With those of /metrics: bytes, seconds, and counts since the process started.

    `fsync_seconds` is what 99 % of them take at most; `connected` is by the id of the other member.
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
    """Without the patch, such as 3.4."""
    connected: Mapping[str, bool]
    corrupt: tuple[str, ...] = ()
    """The ids of the members that have a CORRUPT alarm; "0" if it is not known which is wrong."""
    equal_members: int = 0
    different_members: int = 0
    compared_revision: int = 0
    """These three are the outcome of a leader's last comparison of the members' v3 data."""


def build_member_metrics(metrics: Exposition, raft: RaftStatus) -> MemberMetrics:
    """Raft's status together with the metrics."""
    if metrics.value("etcd_server_is_learner"):
        raft = replace(raft, role="learner")
    peers = metrics.sums_by_label("etcd_network_active_peers", "Remote")
    own = metrics.label("vard_build_info", "version")
    etcd = metrics.label("etcd_server_version", "server_version")
    compared = metrics.sums_by_label("vard_hash_check_members", "result")
    return MemberMetrics(
        **vars(raft),
        leader_changes=metrics.value("etcd_server_leader_changes_seen_total"),
        fsync_seconds=metrics.p99("etcd_disk_wal_fsync_duration_seconds"),
        started=metrics.value("process_start_time_seconds"),
        database=metrics.value("vard_database_size_bytes", "etcd_mvcc_db_total_size_in_bytes"),
        stored=metrics.value("vard_store_size_bytes", "etcd_mvcc_db_total_size_in_bytes"),
        quota=metrics.value("etcd_server_quota_backend_bytes"),
        quota_used=metrics.value("vard_quota_used_bytes", "etcd_mvcc_db_total_size_in_bytes"),
        disk_free=metrics.value("vard_disk_free_bytes"),
        no_space=bool(metrics.value("vard_nospace_alarm")),
        open_files=metrics.value("process_open_fds"),
        max_files=metrics.value("process_max_fds"),
        version=f"vard_http {own}" if own else f"etcd {etcd}" if etcd else "",
        cluster_version=metrics.label("etcd_cluster_version", "cluster_version"),
        connected={id: bool(active) for id, active in peers.items()},
        corrupt=tuple(metrics.sums_by_label("vard_corrupt_alarm", "member")),
        equal_members=_count(compared.get("equal")),
        different_members=_count(compared.get("different")),
        compared_revision=_count(metrics.value("vard_hash_check_revision")),
    )


def _count(value: float | None) -> int:
    return int(value) if value is not None and math.isfinite(value) else 0


UNKNOWN: Final = "-"

_SIZES: Final = "BKMGTP"


def format_seconds(value: float) -> str:
    """`0.21ms`, `3.4ms`, `120ms`, `1.5s`."""
    return f"{_three(value * 1000)}ms" if value < 0.9995 else f"{_three(value)}s"


def format_size(value: float | None) -> str:
    """Bytes in binary units: `512B`, `1.5K`, `24M`."""
    if value is None:
        return UNKNOWN
    for unit in _SIZES[:-1]:
        if value < 1000:
            return f"{value:.0f}{unit}" if unit == "B" else f"{_three(value)}{unit}"
        value /= 1024
    return f"{_three(value)}{_SIZES[-1]}"


def _three(value: float) -> str:
    """At most three figures, without zeros at the end of a fraction."""
    return f"{value:.0f}" if value >= 99.95 else f"{value:.3g}"
