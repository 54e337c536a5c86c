"""The rule that reports on scheduled backups."""

import pytest

from tests.harness.samples.cluster_snapshots import HOUR, healthy_metrics
from tests.harness.samples.observations import observed
from vard_http._monitoring.diagnosis.findings import Level
from vard_http._monitoring.diagnosis.metrics import BackupStatus
from vard_http._monitoring.diagnosis.rules import check_backups


def test_a_member_without_scheduled_backups_has_no_finding():
    assert not list(check_backups(observed()))


@pytest.mark.parametrize(
    ("age", "failure", "level", "text"),
    [
        (90, "", Level.OK, "is 1.5m old"),
        (1.5 * HOUR, "disk full", Level.WARN, "is 1.5h old, and the last attempt failed: disk"),
        (3 * HOUR, "disk full", Level.FAIL, "failed: disk full"),
        (48 * HOUR, "", Level.FAIL, "is 2d old, more than twice"),
        (None, "", Level.WARN, "first backup"),
        (None, "disk full", Level.FAIL, "has no backup"),
    ],
)
def test_the_level_follows_from_the_age_and_the_last_attempt(age, failure, level, text):
    metrics = healthy_metrics(1, backup=BackupStatus(age, HOUR, failure))
    (finding,) = check_backups(observed(metrics))
    assert (finding.level, finding.member) == (level, "n1")
    assert text in finding.text
