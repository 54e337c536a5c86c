"""The findings use the singular for a count of one."""

from tests.harness.samples.cluster_snapshots import healthy_metrics
from tests.harness.samples.observations import observed
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.diagnosis.metrics import ApiMetrics
from vard_http._monitoring.diagnosis.snapshot import Observation


def texts(observation: Observation) -> set[str]:
    return {finding.text for rule in rules.RULES for finding in rule(observation)}


def test_a_single_member_is_counted_in_the_singular() -> None:
    assert texts(observed(healthy_metrics(1))) >= {
        "the only member is healthy",
        "1 of 1 voter is active, 1 is needed: 0 more can fail",
        "the cluster has 1 member",
    }


def test_several_members_are_counted_in_the_plural() -> None:
    assert texts(observed()) >= {"all 3 members are healthy", "at most 0 entries behind the leader"}


def test_each_verb_follows_its_own_count() -> None:
    found = texts(observed(healthy_metrics(1, role="candidate", leader=""), "refused", "refused"))
    assert "1 of 3 voters is active, 2 are needed: nothing can be written" in found


def test_a_rate_of_one_is_not_followed_by_a_plural() -> None:
    load = ApiMetrics(1, p99_seconds=0.01, data_bytes=0, quota_bytes=None, watchers=0)
    found = texts(observed(healthy_metrics(1, apis={"v3": load})))
    assert "v3: the request rate is 1 per second, with a p99 latency of 10ms" in found
