"""Replays the v3 exchanges recorded from etcd 3.4.23 against vard_http, and against etcd."""

import pytest

from tests.e2e.conformance.departures import SKIPPED_SCENARIOS, V3_DEPARTURES
from tests.harness.clients.v3_golden import load, replay

pytestmark = pytest.mark.smoke


@pytest.mark.parametrize("name", [name for name in load() if name not in SKIPPED_SCENARIOS])
def test_vard_responds_as_recorded(name: str) -> None:
    assert replay("vard", name, V3_DEPARTURES.get(name, {}).keys()) == []


@pytest.mark.etcd
@pytest.mark.parametrize("name", ["kv-basic", "watch-basic", "lease-keepalive"])
def test_etcd_still_responds_as_recorded(name: str) -> None:
    assert replay("etcd", name) == []
