"""What a healthy cluster of three looks like to `check`, to be spoilt by tests."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from tests.unit.health.snapshots import CLUSTER, snapshot, told
from vard_http.client import Health
from vard_http.health.metrics import Figures
from vard_http.health.snapshot import Listing, Observed, Offset, Snapshot

ENDPOINTS = ("http://n1:2379", "http://n2:2379", "http://n3:2379")


def observed(*answers: Figures | str, **changes: Any) -> Observed:
    """Three members that say `answers` at both looks (default: all is well)."""
    answers = answers or (told(1), told(2), told(3))
    seen = of(snapshot(*answers, at=0.0), snapshot(*answers, at=2.0))
    return replace(seen, **changes)


def of(before: Snapshot, after: Snapshot) -> Observed:
    """What follows from two looks."""
    there = after.samples()
    return Observed(
        endpoints=ENDPOINTS,
        before=before,
        after=after,
        health=dict.fromkeys(there, Health(True)),
        listings=dict.fromkeys(there, Listing(CLUSTER, after.members)),
        offsets=dict.fromkeys(there, Offset(-0.005, 0.005)),
        urls={
            url: after.answers[member.id] for member in after.members for url in member.client_urls
        },
    )
