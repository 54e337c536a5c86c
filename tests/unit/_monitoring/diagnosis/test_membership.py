"""The rules for member lists, advertised URLs, learners and versions."""

from dataclasses import replace
from typing import Any

from tests.harness.samples.cluster_snapshots import (
    CLUSTER,
    healthy_metrics,
    member,
    sample,
)
from tests.harness.samples.observations import observed
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.diagnosis.findings import Level
from vard_http._monitoring.diagnosis.snapshot import MemberList, Observation, PollFailure

HEALTHY = observed()
N2 = "http://n2:2379"


def with_urls(**changes: Any) -> Observation:
    """Returns a healthy observation with other results at these URLs."""
    return replace(HEALTHY, urls={**HEALTHY.urls, **changes})


def test_healthy_cluster_passes() -> None:
    chosen = (
        rules.check_member_lists,
        rules.check_urls,
        rules.check_learners,
        rules.check_versions,
    )
    findings = [finding for rule in chosen for finding in rule(HEALTHY)]
    assert [(finding.level, finding.text) for finding in findings] == [
        (Level.OK, "all list the same 3 members"),
        (Level.OK, "each advertised URL reaches the right member"),
        (Level.OK, "all run vard_http 0.1.0, cluster version 3.4"),
    ]


def test_member_of_another_cluster_fails() -> None:
    member_lists = {**HEALTHY.member_lists, "3a": MemberList("beef", HEALTHY.after.members)}
    (finding,) = rules.check_member_lists(replace(HEALTHY, member_lists=member_lists))
    assert (finding.level, finding.member) == (Level.FAIL, "n3")
    assert finding.text == f"belongs to cluster beef, the others to {CLUSTER}"


def test_differing_member_list_is_a_warning() -> None:
    member_lists = {**HEALTHY.member_lists, "3a": MemberList(CLUSTER, HEALTHY.after.members[:2])}
    (finding,) = rules.check_member_lists(replace(HEALTHY, member_lists=member_lists))
    assert (finding.level, finding.member) == (Level.WARN, "n3")


def test_duplicate_name_is_a_warning() -> None:
    twins = MemberList(CLUSTER, (member(1), member(2, name="n1"), member(3)))
    (finding,) = rules.check_member_lists(
        replace(HEALTHY, member_lists=dict.fromkeys(HEALTHY.member_lists, twins))
    )
    assert (finding.level, finding.text) == (Level.WARN, "2 members have the name n1")


def test_unreachable_url_of_a_live_member_is_a_warning() -> None:
    (finding,) = rules.check_urls(with_urls(**{N2: PollFailure("connection refused")}))
    assert (finding.level, finding.member) == (Level.WARN, "n2")
    assert finding.text == f"advertises {N2}, which is unreachable from here: connection refused"


def test_url_of_a_dead_member_is_not_reported() -> None:
    observation = observed(healthy_metrics(1), "connection refused", healthy_metrics(3))
    assert [finding.level for finding in rules.check_urls(observation)] == [Level.OK]


def test_url_that_reaches_another_member_fails() -> None:
    (finding,) = rules.check_urls(with_urls(**{N2: sample(healthy_metrics(3))}))
    assert (finding.level, finding.member) == (Level.FAIL, "n2")
    assert finding.text == f"advertises {N2}, where n3 responds"


def test_endpoint_that_is_not_a_member_is_a_warning() -> None:
    elsewhere = "http://n9:2379"
    observation = replace(
        with_urls(**{elsewhere: sample(healthy_metrics(9))}), endpoints=(elsewhere,)
    )
    (finding,) = rules.check_urls(observation)
    assert (finding.level, finding.text) == (
        Level.WARN,
        f"{elsewhere} responds, but is not a member",
    )


def test_learner_is_a_warning() -> None:
    (finding,) = rules.check_learners(
        observed(healthy_metrics(1), healthy_metrics(2), healthy_metrics(3, role="learner"))
    )
    assert (finding.level, finding.member) == (Level.WARN, "n3")


def test_mixed_versions_are_a_warning() -> None:
    (finding,) = rules.check_versions(
        observed(
            healthy_metrics(1), healthy_metrics(2), healthy_metrics(3, version="vard_http 0.2.0")
        )
    )
    assert finding.level == Level.WARN
    assert finding.text == (
        "members run different versions: n1 vard_http 0.1.0, n2 vard_http 0.1.0, n3 vard_http 0.2.0"
    )
