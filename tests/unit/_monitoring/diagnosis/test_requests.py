"""The rule for the latency of requests."""

import pytest

from tests.harness.samples.cluster_snapshots import healthy_metrics
from tests.harness.samples.observations import observed
from vard_http._monitoring.diagnosis.findings import Level, worst_level
from vard_http._monitoring.diagnosis.metrics import ApiMetrics
from vard_http._monitoring.diagnosis.rules import check_requests


@pytest.mark.parametrize(
    ("rate", "p99_seconds", "level"),
    [(1, 1.0, Level.OK), (1, 1.1, Level.WARN), (1, 60, Level.WARN), (0.9, 60, Level.OK)],
)
def test_a_p99_above_a_second_is_a_warning_unless_requests_are_rare(rate, p99_seconds, level):
    load = ApiMetrics(rate, p99_seconds=p99_seconds, data_bytes=0, quota_bytes=None, watchers=0)
    findings = list(check_requests(observed(healthy_metrics(1, apis={"v3": load}))))
    assert worst_level(findings) == level
