"""The consensus rules: health, quorum, leader, term, lag and peer connections."""

from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from tests.harness.samples.cluster_snapshots import (
    HOUR,
    START,
    healthy_metrics,
    member,
    snapshot,
)
from tests.harness.samples.observations import observation_from, observed
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.diagnosis.findings import Finding, Level
from vard_http._monitoring.diagnosis.snapshot import (
    ClusterSnapshot,
    Observation,
    PollFailure,
)
from vard_http.client import Health

OK = Level.OK
WARN = Level.WARN
FAIL = Level.FAIL
CONNECTION_REFUSED = "connection refused"
Rule = Callable[[Observation], Iterator[Finding]]
RULES: tuple[Rule, ...] = (
    rules.check_health,
    rules.check_quorum,
    rules.check_leader,
    rules.check_term,
    rules.check_lag,
    rules.check_peers,
)


def problems(findings: list[Finding]) -> list[tuple[Level, str, str]]:
    """Returns the level, member and text of each finding that is not ok. Each must have advice."""
    reported = [finding for finding in findings if finding.level]
    assert all(finding.advice.endswith(".") for finding in reported)
    return [(finding.level, finding.member, finding.text) for finding in reported]


@pytest.mark.parametrize("rule", RULES)
def test_healthy_cluster_gets_one_ok_finding_per_rule(rule: Rule) -> None:
    findings = list(rule(observed()))
    assert [(finding.level, finding.advice, finding.member) for finding in findings] == [
        (OK, "", "")
    ]


def test_unreachable_member_fails() -> None:
    reported = problems(
        list(
            rules.check_health(observed(healthy_metrics(1), healthy_metrics(2), CONNECTION_REFUSED))
        )
    )
    assert reported == [(FAIL, "n3", "unreachable: connection refused")]


def test_unstarted_member_is_a_warning() -> None:
    polled = snapshot(healthy_metrics(1))
    absent = member(2, name="", client_urls=())
    polled = replace(
        polled,
        members=(*polled.members, absent),
        results={**polled.results, "2a": PollFailure("has not started yet")},
    )
    findings = list(rules.check_health(observation_from(polled, polled)))
    assert problems(findings) == [(WARN, "2a", f"has not started yet at {absent.peer_urls[0]}")]
    assert "--initial-cluster-state existing" in findings[0].advice


def test_unhealthy_member_fails() -> None:
    observation = observed(health={"1a": Health(True), "2a": Health(False, "no leader")})
    assert problems(list(rules.check_health(observation))) == [
        (FAIL, "n2", "unhealthy: no leader"),
        (FAIL, "n3", "unhealthy: no response from /health"),
    ]


def test_unreachable_cluster_fails() -> None:
    empty = ClusterSnapshot(
        0.0, "", (), {}, {"http://n1:2379": CONNECTION_REFUSED, "http://n2:2379": "timed out"}
    )
    reported = problems(list(rules.check_health(observation_from(empty, empty))))
    message = "no member responds at http://n1:2379: connection refused; http://n2:2379: timed out"
    assert reported == [(FAIL, "", message)]
    assert list(rules.check_quorum(observation_from(empty, empty))) == []


@pytest.mark.parametrize(
    ("unreachable", "size", "level"),
    [(0, 1, OK), (0, 2, WARN), (0, 3, OK), (1, 3, WARN), (2, 3, FAIL), (1, 5, OK), (2, 5, WARN)],
)
def test_quorum_level_depends_on_the_margin(unreachable: int, size: int, level: Level) -> None:
    results = [
        healthy_metrics(n) if n <= size - unreachable else CONNECTION_REFUSED
        for n in range(1, size + 1)
    ]
    (finding,) = rules.check_quorum(observed(*results))
    assert finding.level == level


@pytest.mark.parametrize("size", range(2, 8))
def test_more_members_are_advised_only_while_none_is_down(size: int) -> None:
    for running in range(size // 2 + 1, size + 1):
        results = [
            healthy_metrics(n) if n <= running else CONNECTION_REFUSED for n in range(1, size + 1)
        ]
        (finding,) = rules.check_quorum(observed(*results))
        assert ("member add" in finding.advice) == (size == 2)
        if finding.level and running < size:
            assert "remove it before you add" in finding.advice


def test_learners_do_not_count_towards_the_quorum() -> None:
    (finding,) = rules.check_quorum(
        observed(
            healthy_metrics(1),
            healthy_metrics(2),
            healthy_metrics(3),
            healthy_metrics(4, role="learner"),
        )
    )
    assert finding.text == "3 of 3 voters are active, 2 are needed: 1 more can fail"


def test_partitioned_member_does_not_count_towards_the_quorum() -> None:
    alone = healthy_metrics(3, leader="", role="candidate")
    (finding,) = rules.check_quorum(observed(healthy_metrics(1), healthy_metrics(2), alone))
    assert (finding.level, finding.text[:11]) == (WARN, "2 of 3 vote")


def test_missing_leader_fails() -> None:
    orphans = [healthy_metrics(number, role="follower", leader="") for number in (1, 2, 3)]
    assert problems(list(rules.check_leader(observed(*orphans)))) == [
        (FAIL, "", "there is no leader")
    ]


def test_member_with_another_leader_fails() -> None:
    observation = observed(
        healthy_metrics(1), healthy_metrics(2), healthy_metrics(3, leader="2a", term=4)
    )
    assert problems(list(rules.check_leader(observation))) == [
        (FAIL, "n3", "follows n2 instead of n1")
    ]


def test_member_without_a_leader_fails() -> None:
    observation = observed(
        healthy_metrics(1), healthy_metrics(2), healthy_metrics(3, leader="", role="candidate")
    )
    assert problems(list(rules.check_leader(observation))) == [
        (FAIL, "n3", "follows no leader instead of n1")
    ]


def test_unreachable_leader_is_a_warning() -> None:
    assert problems(
        list(
            rules.check_leader(observed(CONNECTION_REFUSED, healthy_metrics(2), healthy_metrics(3)))
        )
    ) == [(WARN, "", "all responding members follow n1, which does not respond")]


def test_changing_term_is_a_warning() -> None:
    before = snapshot(*(healthy_metrics(number, term=5) for number in (1, 2, 3)))
    after = snapshot(*(healthy_metrics(number, term=8) for number in (1, 2, 3)), at=2.0)
    assert problems(list(rules.check_term(observation_from(before, after)))) == [
        (WARN, "", "changed from 5 to 8 within 2 s: elections are taking place")
    ]


def test_differing_terms_are_a_warning() -> None:
    reported = problems(
        list(
            rules.check_term(
                observed(healthy_metrics(1), healthy_metrics(2), healthy_metrics(3, term=4))
            )
        )
    )
    assert reported == [(WARN, "", "members disagree: n1 5, n2 5, n3 4")]


@pytest.mark.parametrize(
    ("changes", "hours", "warned"), [(3, 0.1, False), (4, 1, True), (4, 2, False), (100, 20, True)]
)
def test_frequent_elections_are_a_warning(changes: int, hours: float, warned: bool) -> None:
    leader = healthy_metrics(1, leader_changes=changes, started=START + HOUR - hours * HOUR)
    reported = problems(
        list(rules.check_term(observed(leader, healthy_metrics(2), healthy_metrics(3))))
    )
    assert [name for _, name, _ in reported] == (["n1"] if warned else [])


@pytest.mark.parametrize(("changes", "warned"), [(3, False), (4, True)])
def test_more_than_three_recent_elections_are_a_warning(changes: int, warned: bool) -> None:
    findings = list(rules.check_term(observed(healthy_metrics(1, recent_leader_changes=changes))))
    assert [level for level, _, _ in problems(findings)] == ([Level.WARN] if warned else [])


@pytest.mark.parametrize(("missing", "level"), [(1000, OK), (1001, WARN), (5001, FAIL)])
def test_lagging_member_is_reported(missing: int, level: Level) -> None:
    leader = healthy_metrics(1, commit=9000, applied=9000, match={"2a": 9000, "3a": 9000 - missing})
    behind = healthy_metrics(3, commit=9000 - missing, applied=9000 - missing)
    findings = list(rules.check_lag(observed(leader, healthy_metrics(2), behind)))
    assert [(finding.level, finding.member) for finding in findings] == [
        (level, "n3" if level else "")
    ]


def test_a_member_that_a_new_leader_has_not_reached_lacks_only_the_new_entries() -> None:
    leader = healthy_metrics(1, commit=9000, applied=9000, match={"2a": 9000, "3a": 0})
    cut_off = healthy_metrics(3, commit=8968, applied=8968)
    assert snapshot(leader, healthy_metrics(2), cut_off).lag(cut_off) == 32


@pytest.mark.parametrize(("elections", "warned"), [(1, False), (2, True)])
def test_a_new_term_is_no_warning_after_a_transfer(elections: int, warned: bool) -> None:
    before = snapshot(*(healthy_metrics(number, term=5, elections=1) for number in (1, 2, 3)))
    later = (healthy_metrics(number, term=6, elections=elections) for number in (1, 2, 3))
    findings = rules.check_term(observation_from(before, snapshot(*later, at=2.0)))
    assert bool(problems(list(findings))) == warned


def test_unapplied_entries_are_reported() -> None:
    reported = problems(
        list(
            rules.check_lag(
                observed(
                    healthy_metrics(1, commit=5000, applied=100, match={}),
                    healthy_metrics(2, commit=5000, applied=5000),
                )
            )
        )
    )
    assert reported == [(WARN, "n1", "has 4900 committed entries to apply")]


def test_disconnected_peers_are_reported() -> None:
    cut = healthy_metrics(2, connected={"1a": True, "3a": False})
    assert problems(
        list(rules.check_peers(observed(healthy_metrics(1), cut, healthy_metrics(3))))
    ) == [(FAIL, "n2", "not connected to n3")]


def test_missing_connection_to_an_unreachable_member_is_not_reported() -> None:
    cut = healthy_metrics(2, connected={"1a": True, "3a": False})
    assert (
        problems(list(rules.check_peers(observed(healthy_metrics(1), cut, CONNECTION_REFUSED))))
        == []
    )


def test_metrics_that_etcd_lacks_are_skipped() -> None:
    bare = healthy_metrics(1, match={}, connected={}, leader_changes=None, started=None)
    observation: Observation = observed(bare)
    for rule in RULES:
        assert problems(list(rule(observation))) == []
