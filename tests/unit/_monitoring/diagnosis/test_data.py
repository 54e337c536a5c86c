"""The rule that reports differences between the members' v3 data."""

from dataclasses import replace
from typing import Any

import pytest

from tests.harness.samples.cluster_snapshots import healthy_metrics, snapshot
from tests.harness.samples.observations import observed
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.diagnosis.findings import Finding, Level


def findings(**leader_metrics: Any) -> list[Finding]:
    return list(
        rules.check_data(
            replace(
                observed(),
                after=snapshot(
                    healthy_metrics(1, **leader_metrics), healthy_metrics(2), healthy_metrics(3)
                ),
            )
        )
    )


def test_no_finding_before_the_first_comparison() -> None:
    assert findings() == []


def test_equal_members_are_counted() -> None:
    (finding,) = findings(equal_members=2, compared_revision=77)
    assert finding.level == Level.OK
    assert "2 of 3 members equal at revision 77" in finding.text


@pytest.mark.parametrize(
    ("leader_metrics", "member", "advice"),
    [
        ({"corrupt": ("3a",)}, "n3", "`vardctl member add n3 http://n3:2380`"),
        ({"corrupt": ("0",)}, "", "restore the file on all"),
        ({"corrupt": ("9a",)}, "", "alarm disarm"),
        ({"corrupt": ("9a",)}, "", "finish or abort the takeover"),
        ({"different_members": 2}, "", "Start or upgrade"),
    ],
)
def test_difference_fails_with_advice(
    leader_metrics: dict[str, Any], member: str, advice: str
) -> None:
    (finding,) = findings(**leader_metrics)
    assert (finding.level, finding.member) == (Level.FAIL, member)
    assert advice in finding.advice
