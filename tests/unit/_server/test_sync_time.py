"""Checks the time of a sync that a member estimates from its appends, which sizes its capacity."""

import json
from types import SimpleNamespace

import pytest

from vard_http._listener.fairness.scheduler import FairScheduler
from vard_http._replica.metrics import Append
from vard_http._server.fairness import ClusterFairness

MIB = 1 << 20


async def estimate(*appends):
    """Returns what a member reports after these pairs of seconds and bytes, the newest last."""
    metrics = SimpleNamespace(last_appends=[Append(*each, cpu_seconds=0) for each in appends])
    response = await ClusterFairness(SimpleNamespace(metrics=metrics), FairScheduler()).handle(b"")
    return json.loads(response.body)["sync_seconds"]


async def test_large_appends_do_not_hide_a_slow_sync():
    assert await estimate((0.3, 0), (0.5, 8 * MIB), (0.5, 8 * MIB)) == pytest.approx(0.3)


async def test_large_appends_on_a_disk_with_little_bandwidth_do_not_raise_the_estimate():
    appends = [(0.1 * size, size * MIB) for size in (1, 2, 8, 8)]
    assert await estimate(*appends) == pytest.approx(await estimate(appends[0]))


async def test_the_estimate_falls_as_soon_as_the_disk_is_fast_again():
    assert await estimate((0.3, 0), (0.3, 0), (0.001, 0)) == pytest.approx(0.001)
