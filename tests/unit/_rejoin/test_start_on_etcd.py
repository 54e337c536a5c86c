"""Tries the decision on etcd's data with generated clusters, whose committed entry is known."""

import itertools
import random

import pytest
from msgspec.structs import replace

from tests.harness.tiers import first_in_smoke
from vard_http._rejoin.etcd_messages import explain
from vard_http._rejoin.report import Comparison, EtcdLog, ListedMember, NoReport, Report
from vard_http._rejoin.start import decide_start
from vard_http._rejoin.start.facts import EtcdData, Flags, NoData
from vard_http._rejoin.start.outcomes import AwaitCopy, Cause, Exit, ImportEtcd, Wait

COMMITTED = (3, 10)
EARLIER = ((1, 3), (2, 20), (3, 9))
AS_LATE = (COMMITTED, (3, 12), (4, 11))


def members(ids, **fields):
    return tuple(ListedMember(id, (id,), **{"has_published": False} | fields) for id in ids)


def log_of(id, ids="abc", **fields):
    usual = {"cluster_id": "1", "last_entry": COMMITTED, "revision": 1, "members": members(ids)}
    usual["comparisons"] = {other: Comparison(True, "equal") for other in "abcdef"}
    return EtcdLog(member_id=id, name=id, fingerprint=id, **usual | fields)


def waiting(log):
    return Report(log.cluster_id, is_pristine=False, etcd_log=log)


def decide(log, reports, **flags):
    local = EtcdData(log=log)
    outcome = decide_start(local, Flags(**flags), reports)
    if isinstance(outcome, Wait | Exit) and outcome.cause is not Cause.UNDECIDED:
        assert explain(outcome, local, reports)
    return outcome


def random_logs(rng):
    """A quorum has stored the committed entry. A log in doubt may have lost it since."""
    ids = "abcde"[: rng.randint(1, 5)]
    quorum = rng.sample(ids, len(ids) // 2 + 1)
    for id in ids:
        doubt = rng.choice(("", "", "torn"))
        last = rng.choice(AS_LATE if id in quorum and not doubt else EARLIER + AS_LATE)
        yield log_of(id, ids, last_entry=last, doubt=doubt)


@pytest.mark.parametrize("seed", first_in_smoke(range(5)))
def test_at_most_one_member_imports_and_it_has_the_committed_entry(seed):
    rng = random.Random(seed)
    for _ in range(500):
        logs = list(random_logs(rng))
        reports = {log.member_id: waiting(log) for log in logs}
        absent = rng.choice([None, None, rng.choice(logs).member_id])
        if absent:
            other = waiting(log_of(absent, cluster_id="2"))
            copy = waiting(log_of("f"))
            reports[absent] = rng.choice((NoReport("refused"), Report("1", True), other, copy))
        importers = [
            log
            for log in logs
            if log.member_id != absent
            and isinstance(
                decide(log, {id: each for id, each in reports.items() if id != log.member_id}),
                ImportEtcd,
            )
        ]
        assert all(log.last_entry >= COMMITTED and not log.doubt for log in importers)
        is_possible = not absent and 2 * sum(not log.doubt for log in logs) >= len(logs)
        assert len(importers) == is_possible


def outcomes_of(logs):
    reports = {log.member_id: waiting(log) for log in logs}
    return {
        log.member_id: decide(
            log, {id: each for id, each in reports.items() if id != log.member_id}
        )
        for log in logs
    }


def importers_of(logs):
    return {id for id, outcome in outcomes_of(logs).items() if isinstance(outcome, ImportEtcd)}


@pytest.mark.parametrize("size", range(2, 6))
def test_only_keys_that_most_members_have_are_imported(size):
    ids = "abcde"[:size]
    for versions in itertools.product(("x", "y", "z"), repeat=size):
        logs = [
            log_of(id, ids, comparisons=dict.fromkeys(ids, Comparison(True, keys)))
            for id, keys in zip(ids, versions, strict=True)
        ]
        majority = {
            id for id, keys in zip(ids, versions, strict=True) if 2 * versions.count(keys) > size
        }
        importers = importers_of(logs)
        assert importers <= majority
        assert len(importers) == bool(majority)


def test_a_member_that_lags_confirms_neither_of_two_that_differ():
    logs = [log_of(id) for id in "abc"]
    logs[2].comparisons["b"] = Comparison(True, "damaged")
    assert set(outcomes_of(logs).values()) == {Wait(Cause.ETCD_DISPUTE)}


def test_nobody_imports_before_all_have_compared():
    logs = [log_of("a", comparisons={}), log_of("b"), log_of("c")]
    assert outcomes_of(logs)["c"] == Wait(Cause.ETCD_COMPARING, ("a",))


@pytest.mark.parametrize(("lacking", "importers"), [("a", {"c"}), ("ab", set())])
def test_most_voters_must_have_the_entries_that_the_latest_has_committed(lacking, importers):
    logs = [log_of(id) for id in "abc"]
    for log in logs[: len(lacking)]:
        log.comparisons["c"] = Comparison(False, "")
        logs[2].comparisons[log.member_id] = Comparison(True, "")
    assert importers_of(logs) == importers


@pytest.mark.parametrize(("doubt", "importers"), [("", {"c"}), ("torn", set())])
def test_a_log_that_ends_before_the_latest_begins_confirms_nothing(doubt, importers):
    logs = [log_of("a", last_entry=(1, 3)), log_of("b", doubt=doubt), log_of("c")]
    logs[0].comparisons["c"] = Comparison(False, "")
    logs[2].comparisons["a"] = Comparison(None, "")
    assert importers_of(logs) == importers


def test_a_member_that_etcd_has_marked_as_corrupt_needs_a_confirmation():
    marked = log_of("c", is_marked_corrupt=True)
    assert decide(marked, {}, force_new_cluster=True) == Exit(Cause.ETCD_LOGS_IN_DOUBT)
    assert importers_of([log_of("a"), log_of("b"), marked]) == {"c"}


def test_the_membership_of_the_latest_log_counts():
    lagging = log_of("a", "abc", last_entry=(3, 5))
    reports = {"b": waiting(log_of("b", "abd")), "c": NoReport("refused")}
    assert decide(lagging, reports) == Wait(Cause.UNDECIDED)
    reports["d"] = waiting(log_of("d", "abd", last_entry=(3, 9)))
    assert decide(lagging, reports) == Wait(Cause.ETCD_NOT_IMPORTED_YET)


def test_a_removed_member_exits():
    reports = {"b": waiting(log_of("b", "b", removed=frozenset("a")))}
    assert decide(log_of("a", "ab", last_entry=(3, 5)), reports) == Exit(Cause.REMOVED_FROM_ETCD)


def test_of_restored_directories_the_one_with_the_latest_snapshot_is_imported():
    outcome = decide(log_of("a", "ab", revision=9), {"b": waiting(log_of("b", "ab"))})
    assert outcome == ImportEtcd({"a": "a", "b": "b"})


def test_a_forced_member_waits_for_nobody():
    assert decide(log_of("a"), {}, force_new_cluster=True) == ImportEtcd({"a": "a"})


def test_a_forgotten_flag_does_not_force_a_log_that_lags():
    lagging = log_of("a", last_entry=(3, 5))
    outcome = decide(lagging, {"b": waiting(log_of("b"))}, force_new_cluster=True)
    assert outcome == Exit(Cause.OTHERS_AHEAD)


def test_a_member_joins_once_and_only_with_the_files_that_were_compared():
    origin = {id: id for id in "abc"}
    source = Report("1", False, members("abc"), member_id="b", origin=origin)
    assert decide(log_of("a"), {"b": source}) == AwaitCopy(origin)
    late = replace(source, members=members("abc", is_voter=False), origin={"b": "b"})
    assert decide(log_of("a"), {"b": late}) == AwaitCopy({"a": "a", "b": "b"})
    for other in (
        replace(source, origin={}),
        replace(source, origin={"b": "b"}),
        replace(source, origin=origin | {"a": "changed"}),
        replace(source, members=members("abc", has_published=True)),
        replace(source, members=members("bc")),
    ):
        reports = {"b": source, "c": other}
        assert decide(log_of("a"), reports) == Wait(Cause.ETCD_SUPERSEDED, ("c",))


@pytest.mark.parametrize("auto_rejoin", [False, True])
def test_empty_members_found_no_cluster_beside_etcds_data(auto_rejoin):
    reports = {"b": Report("1", is_pristine=True), "c": waiting(log_of("c"))}
    outcome = decide_start(
        NoData(new_cluster_id="1", own_urls=()), Flags(auto_rejoin=auto_rejoin), reports
    )
    assert outcome == Wait(Cause.PEERS_HAVE_ETCD_DATA, ("c",))
