"""Tests that run short fault campaigns on real members and show that they detect bugs."""

import asyncio
from pathlib import Path

import pytest

from tests.e2e.faults import slow_disks
from tests.e2e.faults.__main__ import describe
from tests.e2e.faults.campaign import Plan, Report, run
from tests.e2e.faults.faults import FAULTS
from tests.e2e.faults.power import cut_power
from tests.e2e.faults.power import describe as describe_cuts
from tests.e2e.faults.power_cluster import cut_cluster_power, lost_reads
from tests.e2e.faults.shim import MISSING, Policy, compiled

CI_SECONDS = {3: 15.0, 5: 8.0}
LONG_FAULTS = ["pause-leader", "hang-leader-disk", "compact-restart"]
CI_FAULTS = sorted(FAULTS.keys() - {"fall-behind", *LONG_FAULTS})
"""The long faults are excluded. tests/e2e/peer/test_large_backlog.py covers fall-behind."""


def run_campaign(plan: Plan, out: Path) -> Report:
    return asyncio.run(run(plan, out))


@pytest.mark.parametrize("nodes", CI_SECONDS)
def test_all_checks_hold_under_mixed_faults(nodes: int, tmp_path: Path) -> None:
    report = run_campaign(Plan(nodes, CI_SECONDS[nodes], nodes, CI_FAULTS, min_faults=3), tmp_path)
    assert not report.violated, describe(report)
    assert sum(report.faults.values()) >= 3, describe(report)
    assert report.operations["registers: done"] > 0


@pytest.mark.parametrize("fault", LONG_FAULTS)
def test_leases_and_hashes_hold_through_one_long_fault(fault: str, tmp_path: Path) -> None:
    if FAULTS[fault].needs_shim and compiled() is None:
        pytest.skip(MISSING)
    seconds = 2 + FAULTS[fault].min_seconds
    report = run_campaign(Plan(3, seconds, 1, [fault], clients=2, min_faults=1), tmp_path)
    assert not report.violated, describe(report)


def test_v3_is_written_and_checked_again_after_a_small_quota(tmp_path: Path) -> None:
    report = run_campaign(Plan(3, 4, 1, ["quota"], clients=2, min_faults=1), tmp_path)
    assert report.holds, describe(report)


def test_reads_without_a_quorum_are_reported_when_the_leader_is_isolated(tmp_path: Path) -> None:
    outcomes = set()
    for seed in range(3):
        plan = Plan(3, 5, seed, ["isolate-leader"], quorum_reads=False)
        report = run_campaign(plan, tmp_path)
        outcomes |= {verdict.name for verdict in report.verdicts if verdict.outcome == "violated"}
        if outcomes:
            break
    assert outcomes == {"registers are linearizable"}


@pytest.fixture
def library() -> Path:
    path = compiled()
    if path is None:
        pytest.skip(MISSING)
    return path


@pytest.mark.ci
def test_acknowledged_writes_survive_power_cuts(library: Path) -> None:
    result = asyncio.run(cut_power(6, 1, library))
    assert not result.violations, describe_cuts(result, 1)
    assert result.acknowledged > 0
    assert result.verified >= 1


def test_a_disk_that_lies_about_syncs_is_reported(library: Path) -> None:
    result = asyncio.run(cut_power(30, 1, library, lies=True))
    assert result.violations, describe_cuts(result, 1)


def test_acknowledged_writes_survive_power_cuts_during_slow_syncs(library: Path) -> None:
    result = asyncio.run(cut_cluster_power(3, 1, library))
    assert not result.violations, describe_cuts(result, 1)
    assert result.acknowledged > 0
    assert result.in_sync > 0
    assert result.verified == 3


def test_the_writes_that_a_cluster_with_lying_disks_loses_are_reported(
    library: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # After torn writes, the members would not start, and their keys would never be compared.
    monkeypatch.setattr(slow_disks, "POLICIES", [Policy.DROP_ALL])
    result = asyncio.run(cut_cluster_power(3, 1, library, lies=True))
    assert any("acknowledged was" in each for each in result.violations), describe_cuts(result, 1)


@pytest.mark.parametrize(
    ("key", "after", "is_lost"),
    [
        ("/power/k", ("read", 5), False),
        ("/power/k", ("newer", 6), False),
        ("/power/k", ("older", 4), True),
        ("/power/k", ("other", 5), True),
        ("/power/k", None, True),
        ("/v3/k", None, False),
    ],
)
def test_a_write_that_was_read_must_survive(
    key: str, after: tuple[str, int] | None, is_lost: bool
) -> None:
    assert any(lost_reads({key: ("read", 5)}, {key: after} if after else {})) == is_lost
