"""What a healthy cluster of three looks like to `check`, to be spoilt by tests."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from tests.unit.health.snapshots import CLUSTER, healthy_metrics, snapshot
from vard_http.client import Health
from vard_http.health.metrics import MemberMetrics
from vard_http.health.snapshot import ClockOffset, ClusterSnapshot, MemberList, Observation

ENDPOINTS = ("http://n1:2379", "http://n2:2379", "http://n3:2379")


def observed(*answers: MemberMetrics | str, **changes: Any) -> Observation:
    """Three members that say `answers` at both looks (default: all is well)."""
    answers = answers or (healthy_metrics(1), healthy_metrics(2), healthy_metrics(3))
    seen = observation_from(snapshot(*answers, at=0.0), snapshot(*answers, at=2.0))
    return replace(seen, **changes)


def observation_from(before: ClusterSnapshot, after: ClusterSnapshot) -> Observation:
    """What follows from two looks."""
    there = after.samples()
    return Observation(
        endpoints=ENDPOINTS,
        before=before,
        after=after,
        health=dict.fromkeys(there, Health(True)),
        member_lists=dict.fromkeys(there, MemberList(CLUSTER, after.members)),
        offsets=dict.fromkeys(there, ClockOffset(-0.005, 0.005)),
        urls={
            url: after.results[member.id] for member in after.members for url in member.client_urls
        },
    )
