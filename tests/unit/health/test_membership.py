"""What `check` finds about the list of members."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from tests.unit.health.observations import observed
from tests.unit.health.snapshots import CLUSTER, healthy_metrics, member, sample
from vard_http.health import rules
from vard_http.health.rules import Level
from vard_http.health.snapshot import MemberList, Observation, PollFailure

WELL = observed()
N2 = "http://n2:2379"


def with_urls(**changes: Any) -> Observation:
    """All is well but for what is at these URLs."""
    return replace(WELL, urls={**WELL.urls, **changes})


def test_all_is_well() -> None:
    chosen = (
        rules.check_member_lists,
        rules.check_urls,
        rules.check_learners,
        rules.check_versions,
    )
    findings = [finding for rule in chosen for finding in rule(WELL)]
    assert [(one.level, one.text) for one in findings] == [
        (Level.OK, "all list the same 3"),
        (Level.OK, "those advertised lead to those who answer"),
        (Level.OK, "all run vard_http 0.1.0, cluster version 3.4"),
    ]


def test_a_member_of_another_cluster_fails() -> None:
    strange = {**WELL.member_lists, "3a": MemberList("beef", WELL.after.members)}
    (finding,) = rules.check_member_lists(replace(WELL, member_lists=strange))
    assert (finding.level, finding.member) == (Level.FAIL, "n3")
    assert finding.text == f"it belongs to the cluster beef, others to {CLUSTER}"


def test_a_member_that_lists_others_is_told() -> None:
    strange = {**WELL.member_lists, "3a": MemberList(CLUSTER, WELL.after.members[:2])}
    (finding,) = rules.check_member_lists(replace(WELL, member_lists=strange))
    assert (finding.level, finding.member) == (Level.WARN, "n3")


def test_two_members_of_one_name_are_told() -> None:
    twins = MemberList(CLUSTER, (member(1), member(2, name="n1"), member(3)))
    (finding,) = rules.check_member_lists(
        replace(WELL, member_lists=dict.fromkeys(WELL.member_lists, twins))
    )
    assert (finding.level, finding.text) == (Level.WARN, "2 members have the name n1")


def test_an_url_that_gives_no_answer_is_told_if_its_member_answers_elsewhere() -> None:
    (finding,) = rules.check_urls(with_urls(**{N2: PollFailure("connection refused")}))
    assert (finding.level, finding.member) == (Level.WARN, "n2")
    assert finding.text == f"it advertises {N2}, which gives no answer here: connection refused"


def test_an_url_of_a_member_that_is_down_is_no_news() -> None:
    seen = observed(healthy_metrics(1), "connection refused", healthy_metrics(3))
    assert [one.level for one in rules.check_urls(seen)] == [Level.OK]


def test_an_url_that_leads_to_another_member_fails() -> None:
    (finding,) = rules.check_urls(with_urls(**{N2: sample(healthy_metrics(3))}))
    assert (finding.level, finding.member) == (Level.FAIL, "n2")
    assert finding.text == f"it advertises {N2}, where n3 answers"


def test_an_endpoint_that_is_no_member_is_told() -> None:
    elsewhere = "http://n9:2379"
    seen = replace(with_urls(**{elsewhere: sample(healthy_metrics(9))}), endpoints=(elsewhere,))
    (finding,) = rules.check_urls(seen)
    assert (finding.level, finding.text) == (Level.WARN, f"{elsewhere} answers, but is no member")


def test_learners_are_told() -> None:
    (finding,) = rules.check_learners(
        observed(healthy_metrics(1), healthy_metrics(2), healthy_metrics(3, role="learner"))
    )
    assert (finding.level, finding.member) == (Level.WARN, "n3")


def test_a_mix_of_versions_is_told() -> None:
    (finding,) = rules.check_versions(
        observed(
            healthy_metrics(1), healthy_metrics(2), healthy_metrics(3, version="vard_http 0.2.0")
        )
    )
    assert finding.level == Level.WARN
    assert finding.text == (
        "they differ: n1 vard_http 0.1.0, n2 vard_http 0.1.0, n3 vard_http 0.2.0"
    )
