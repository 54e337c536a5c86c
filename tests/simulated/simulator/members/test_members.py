"""Runs fixed seeds of the real member. The mutation tests show that they can fail."""

import asyncio

import pytest

from tests.harness.tiers import first_in_smoke
from tests.simulated.simulator.__main__ import reach
from tests.simulated.simulator.members import rare_states
from tests.simulated.simulator.members.choices import Choices
from tests.simulated.simulator.members.clients.leader_changes import reads_at_elections
from tests.simulated.simulator.members.focus import CYCLE_SEEDS
from tests.simulated.simulator.members.late_messages import transfer_with_late_replies
from tests.simulated.simulator.members.nemesis import FAULTS
from tests.simulated.simulator.members.run import NAME
from tests.simulated.simulator.run import SimulationFailed, play
from vard_http._replica.requests.waiting import WaitingRequests
from vard_http._statemachine.protection import Protection

STEPS = 1000
SHORT_STEPS = 200
ALL_FAULTS = "members:size=3,fault_ms=50," + ",".join(fault.__name__ for fault in FAULTS)
REJOINS = "members:size=3,auto_rejoin=1,action_ms=500,request_ms=100,wipe_disk,v3_keys"
UPGRADES = "members:size=3,mixed_releases=1,action_ms=500,request_ms=100,v3_keys"
V2_AUTH = "members:size=1,request_ms=60,burst=4,v2_accounts,v3_keys,v3_watches"
NARROW_PROFILES = (
    "members:size=3,auto_rejoin=0,action_ms=500,request_ms=200,remove_member",
    rare_states.ALTERED_EVENTS,
    V2_AUTH,
    "members:size=1,backup_minutes=60,continuous=0,drill_ms=700,request_ms=200,v3_keys",
    "members:size=1,old_kinds=1,keys=20,request_ms=100,burst=4,v3_keys",
    "members:size=3,fault_ms=200,request_ms=100,v3_keys,failing_disk",
    "members:size=3,fault_ms=300,request_ms=40,slow_network,reset_connections,vard_requests",
)
"""Each reaches a state that the batch meets only a few times, and so could miss after a change."""


@pytest.mark.parametrize("seed", first_in_smoke(range(3)))
def test_the_properties_hold(seed):
    assert play(
        "members:size=3,budget_percent=10,request_ms=100,burst=4", seed, SHORT_STEPS
    ).committed


def test_a_batch_of_seeds_holds_and_reaches_every_rare_state():
    """Leaves out the seeds with scripted cases, because test_cases.py plays each of those."""
    seeds = [seed for seed in range(rare_states.BATCH_SEEDS) if not Choices(NAME, seed).cases]
    runs = [play(NAME, seed, STEPS) for seed in seeds]
    # Few seeds choose all that puts a change of the members behind a sliced entry.
    # Half of these do, and any change of the server's timing changes which.
    for seed in range(12):
        runs.append(play(rare_states.SLICED_CHANGES, seed, SHORT_STEPS))
        if not rare_states.unreached(runs, {"change behind a sliced entry"}):
            break
    runs += [play(profile, 0, STEPS) for profile in (REJOINS, UPGRADES)]
    runs += [play(profile, seed, STEPS) for profile in NARROW_PROFILES for seed in range(2)]
    runs.append(play(ALL_FAULTS, 0, STEPS))  # Most seeds have few kinds.
    assert sum(run.acknowledged for run in runs) > 4 * len(runs)
    assert rare_states.unreached(runs, rare_states.REQUIRED_WITHOUT_CASES) == []


@pytest.mark.ci
def test_the_batch_has_every_focus():
    assert rare_states.BATCH_SEEDS >= CYCLE_SEEDS


def test_any_forty_seeds_read_at_late_elections_of_three_and_of_five_members():
    for first in range(CYCLE_SEEDS):
        runs = [Choices(NAME, seed) for seed in range(first, first + 40)]
        sizes = {
            run.size
            for run in runs
            if reads_at_elections in run.workloads and transfer_with_late_replies in run.faults
        }
        assert sizes >= {3, 5}, first


def test_a_state_that_a_batch_has_missed_needs_a_profile_that_reaches_it(capsys):
    assert rare_states.PROFILE_BY_STATE.keys() <= rare_states.REQUIRED
    assert reach("altered event noticed", range(2), STEPS)
    assert not reach("altered event noticed", range(2), steps=1)
    assert not reach("lease expired", range(2), STEPS)
    assert capsys.readouterr().out.count("no seed has reached") == 2


def test_leases_hold_through_faults_that_outlast_them():
    profile = "members:size=3,fault_ms=2000,pause_leader,hang_leader_disk,lease_holders"
    runs = [play(profile, seed, STEPS) for seed in range(4)]
    assert any(run.event_counts["lease renewed"] for run in runs)


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_v3_that_ignores_whether_v2_is_protected_fails_the_run(is_closed, monkeypatch):
    monkeypatch.setattr(Protection, "v3_needs_v2_root", lambda _: is_closed)
    with pytest.raises(SimulationFailed, match="v2's root" if is_closed else "permissions_hold"):
        play(V2_AUTH, 0, SHORT_STEPS)


def test_verdi_theorems_hold_at_each_step():
    profile = "members:size=3,fault_ms=500,kill,kill_at_a_commit,split,add_member,v2_keys,burst=1"
    runs = [play(f"{profile},theorems=1", seed, SHORT_STEPS) for seed in range(5)]
    assert sum(run.elections for run in runs) >= len(runs)
    # Checking the theorems does not change the run.
    assert runs[0].steps == play(profile, 0, SHORT_STEPS).steps


def test_a_member_that_spins_fails_the_run(monkeypatch):
    def spin(*arguments, **options):
        asyncio.get_running_loop().call_soon(spin)

    monkeypatch.setattr(WaitingRequests, "read", spin)
    monkeypatch.setattr("tests.simulated.simulator.members.run.EVENTS_PER_STEP", 20)
    with pytest.raises(SimulationFailed, match="bounded_work: over 20000 steps"):
        play("members:size=1,v3_keys", 0, SHORT_STEPS)


def test_a_member_that_never_yields_fails_the_run(monkeypatch):
    def spin(*arguments, **options):
        while True:
            abs(0)

    monkeypatch.setattr(WaitingRequests, "read", spin)
    monkeypatch.setattr("tests.simulated.simulator.system.process.MAX_STEP_SECONDS", 1)
    with pytest.raises(SimulationFailed, match=r"bounded_work: .* does not return"):
        play("members:size=1,v3_keys", 0, SHORT_STEPS)


@pytest.mark.ci
def test_a_misspelt_profile_is_rejected():
    with pytest.raises(ValueError, match="unknown choices: kil, sizes"):
        play("members:sizes=3,kil", 0, STEPS)
