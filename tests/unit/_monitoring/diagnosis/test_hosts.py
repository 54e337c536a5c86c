"""The rules for clocks, fsync latency, disk space and open files."""

from typing import Any

import pytest

from tests.harness.samples.cluster_snapshots import healthy_metrics
from tests.harness.samples.observations import observed
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.diagnosis.clock import ClockOffset
from vard_http._monitoring.diagnosis.findings import Level, worst_level

OK = Level.OK
WARN = Level.WARN
FAIL = Level.FAIL
GIB = 1 << 30


def test_healthy_cluster_passes() -> None:
    chosen = (rules.check_clocks, rules.check_disk, rules.check_space, rules.check_open_files)
    findings = [finding for rule in chosen for finding in rule(observed())]
    assert [(finding.level, finding.check, finding.text) for finding in findings] == [
        (OK, "clock", "n1 and n2 differ by 0ms (+/- 10ms)"),
        (OK, "disk", "recent p99 fsync latency is 1ms on the slowest member, n3"),
        (OK, "space", "no alarm; 1K stored, with space for more"),
        (OK, "files", "at most 1% of the open file limit is used"),
    ]
    assert worst_level(findings) == OK


@pytest.mark.parametrize(
    ("ahead", "level"), [(0.4, OK), (0.505, OK), (0.52, WARN), (4.9, WARN), (5.1, FAIL), (-6, FAIL)]
)
def test_only_certain_skew_counts(ahead: float, level: Level) -> None:
    offsets = {"1a": ClockOffset(-0.005, 0.005), "2a": ClockOffset(ahead - 0.005, ahead + 0.005)}
    (finding,) = rules.check_clocks(observed(offsets=offsets))
    assert finding.level == level
    assert bool(finding.advice) == bool(level)


@pytest.mark.parametrize(
    ("seconds", "level"), [(0.009, OK), (0.011, WARN), (0.11, FAIL), (None, OK)]
)
def test_slow_fsyncs_are_reported(seconds: float | None, level: Level) -> None:
    findings = list(rules.check_disk(observed(healthy_metrics(1, fsync_seconds=seconds))))
    assert worst_level(findings) == level


@pytest.mark.parametrize(
    ("changes", "level"),
    [
        ({"quota": 0, "quota_used": GIB}, OK),
        ({"quota": GIB, "quota_used": 0.79 * GIB}, OK),
        ({"quota": GIB, "quota_used": 0.81 * GIB}, WARN),
        ({"quota": GIB, "quota_used": 0.96 * GIB}, FAIL),
        ({"no_space": True}, FAIL),
        ({"no_space": None, "quota": None, "stored": None, "disk_free": None}, OK),
        ({"stored": 0, "disk_free": 100 << 20}, WARN),
        ({"stored": 0, "disk_free": 31 << 20}, FAIL),
        ({"stored": GIB, "disk_free": 3 * GIB}, WARN),
    ],
)
def test_low_space_is_reported(changes: dict[str, Any], level: Level) -> None:
    findings = list(rules.check_space(observed(healthy_metrics(1), healthy_metrics(2, **changes))))
    assert worst_level(findings) == level
    assert [finding.member for finding in findings] == (["n2"] if level else [""])


@pytest.mark.parametrize(
    ("changes", "level"),
    [
        ({"open_files": 800}, OK),
        ({"open_files": 900}, WARN),
        ({"open_files": 1000}, FAIL),
        ({"open_files": None}, OK),
        ({"max_files": None}, OK),
    ],
)
def test_many_open_files_are_reported(changes: dict[str, Any], level: Level) -> None:
    findings = list(
        rules.check_open_files(observed(healthy_metrics(1), healthy_metrics(2, **changes)))
    )
    assert worst_level(findings) == level
