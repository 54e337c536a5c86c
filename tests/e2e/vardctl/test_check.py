"""How `vardctl check` formats its findings and chooses its exit status."""

import pytest

from tests.harness.samples.cluster_snapshots import healthy_metrics
from tests.harness.samples.observations import observed
from vard_http._monitoring.diagnosis.findings import (
    Finding,
    Level,
    findings_to_json,
    worst_level,
)
from vard_http._monitoring.diagnosis.rules import run_checks
from vard_http._vardctl.commands.monitoring.check import format_findings

pytestmark = pytest.mark.ci

OK = Finding(Level.OK, "health", "all 3 members are healthy")
WARNING = Finding(Level.WARN, "quorum", "the next failure stops all writes", "Add members.")
FAILURE = Finding(Level.FAIL, "health", "no response", "Start it.", "n3")


def test_each_finding_is_followed_by_its_advice() -> None:
    assert [line.plain for line in format_findings([OK, WARNING, FAILURE])] == [
        "ok    health  all 3 members are healthy",
        "WARN  quorum  the next failure stops all writes",
        "              Add members.",
        "              See docs/guides/troubleshooting.md#no-leader-or-no-quorum",
        "FAIL  health  n3: no response",
        "              Start it.",
        "              See docs/guides/troubleshooting.md#a-member-is-down",
        "`vardctl docs PAGE#SECTION` prints a section of the manual.",
        "1 failed, 1 warned, 1 ok",
    ]


def test_json_has_the_fields_of_each_finding() -> None:
    document = findings_to_json([OK, FAILURE])
    assert document["level"] == "fail"
    assert document["findings"][1] == {
        "level": "fail",
        "check": "health",
        "member": "n3",
        "finding": "no response",
        "advice": "Start it.",
        "runbook": "docs/guides/troubleshooting.md#a-member-is-down",
    }


@pytest.mark.parametrize(
    ("findings", "status"), [([], 0), ([OK], 0), ([OK, WARNING], 1), ([FAILURE, WARNING], 2)]
)
def test_exit_status_is_the_worst_level(findings: list[Finding], status: int) -> None:
    assert worst_level(findings) == status


def test_healthy_cluster_passes_every_rule() -> None:
    findings = run_checks(observed())
    assert {finding.level for finding in findings} == {Level.OK}
    assert len({finding.check for finding in findings}) == 13


def test_lost_member_is_reported_by_the_health_and_quorum_rules() -> None:
    findings = [
        finding
        for finding in run_checks(
            observed(healthy_metrics(1), healthy_metrics(2), "connection refused")
        )
        if finding.level
    ]
    assert [(finding.level, finding.check) for finding in findings] == [
        (Level.FAIL, "health"),
        (Level.WARN, "quorum"),
    ]
