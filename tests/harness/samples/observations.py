"""Builds Observations of a healthy cluster, which tests then modify."""

from dataclasses import replace
from typing import Any

from tests.harness.samples.cluster_snapshots import CLUSTER, healthy_metrics, snapshot
from vard_http._monitoring.diagnosis.clock import ClockOffset
from vard_http._monitoring.diagnosis.metrics import MemberMetrics
from vard_http._monitoring.diagnosis.snapshot import (
    ClusterSnapshot,
    MemberList,
    Observation,
)
from vard_http.client import Health

ENDPOINTS = ("http://n1:2379", "http://n2:2379", "http://n3:2379")


def observed(*results: MemberMetrics | str, **changes: Any) -> Observation:
    """Returns an observation with the same results in both polls. By default, three are healthy."""
    results = results or (healthy_metrics(1), healthy_metrics(2), healthy_metrics(3))
    observation = observation_from(snapshot(*results, at=0.0), snapshot(*results, at=2.0))
    return replace(observation, **changes)


def observation_from(before: ClusterSnapshot, after: ClusterSnapshot) -> Observation:
    """Returns an observation of two polls, in which everything else is healthy."""
    samples = after.samples()
    return Observation(
        endpoints=ENDPOINTS,
        before=before,
        after=after,
        health=dict.fromkeys(samples, Health(True)),
        member_lists=dict.fromkeys(samples, MemberList(CLUSTER, after.members)),
        offsets=dict.fromkeys(samples, ClockOffset(-0.005, 0.005)),
        urls={
            url: after.results[member.id] for member in after.members for url in member.client_urls
        },
    )
