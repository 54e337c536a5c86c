"""Builds members, metrics and ClusterSnapshots for tests that start no server."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from vard_http._monitoring.diagnosis.metrics import MemberMetrics
from vard_http._monitoring.diagnosis.snapshot import (
    ClusterSnapshot,
    PollFailure,
    PollResult,
    Sample,
)
from vard_http.client import Member

CLUSTER = "7e27652122e8b2ae"
START = 1_700_000_000.0
HOUR = 3600.0


def member(number: int, **changes: Any) -> Member:
    """Returns the member n1 with the ID 1a, n2 with 2a, and so on."""
    name = f"n{number}"
    default = Member(f"{number}a", name, (f"http://{name}:2380",), (f"http://{name}:2379",))
    return replace(default, **changes)


def healthy_metrics(number: int, **changes: Any) -> MemberMetrics:
    """Returns the metrics of a healthy member. Member 1 is the leader."""
    default = MemberMetrics(
        id=f"{number}a",
        role="leader" if number == 1 else "follower",
        term=5,
        commit=100,
        applied=100,
        leader="1a",
        match={"1a": 100, "2a": 100, "3a": 100} if number == 1 else {},
        leader_changes=1,
        fsync_seconds=0.001,
        started=START,
        database=1024**2,
        stored=1024.0,
        quota_used=1024.0,
        quota=0,
        disk_free=float(1 << 40),
        no_space=False,
        open_files=10,
        max_files=1024,
        version="vard_http 0.1.0",
        cluster_version="3.4",
        connected={f"{other}a": True for other in (1, 2, 3) if other != number},
    )
    return replace(default, **changes)


def sample(metrics: MemberMetrics, *, at: float = 0.0) -> Sample:
    """Returns a sample taken at the member's advertised URL."""
    return Sample(START + HOUR + at, f"http://n{metrics.id[0]}:2379", metrics)


def snapshot(*results: MemberMetrics | str, at: float = 0.0) -> ClusterSnapshot:
    """Returns a snapshot of n1, n2, ... A string stands for a failed poll with that reason."""
    members = tuple(member(number) for number in range(1, len(results) + 1))
    by_id: Mapping[str, PollResult] = {
        entry.id: PollFailure(result) if isinstance(result, str) else sample(result, at=at)
        for entry, result in zip(members, results, strict=True)
    }
    return ClusterSnapshot(at, CLUSTER, members, by_id)
