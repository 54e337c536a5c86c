"""Checks that a seed is reproducible and that a failing run can be minimized."""

import asyncio
import os
import re
import subprocess
import sys
from collections.abc import Sequence

import pytest

from tests.simulated.simulator.__main__ import seed_range
from tests.simulated.simulator.run import SimulationFailed, play
from tests.simulated.simulator.schedule import Action, Schedule, bits
from tests.simulated.simulator.shrink import minimize, shrink
from tests.simulated.verification.mutation.faults.replication import commit_by_counting
from vard_http._replica.requests.waiting import WaitingRequests

ALL_FEATURES = "members:size=3,standby_size=1,backup_minutes=1,budget_percent=10,request_ms=100"
STALE_READS = "members:size=3,fault_ms=500,partition,v3_keys,compactions"
PRINT_TRACE = (
    "from tests.simulated.simulator.run import play;"
    " print(play('{}', 7, {}, full_trace=True).trace)"
)


@pytest.mark.parametrize(("profile", "steps"), [("chaos", 300), (ALL_FEATURES, 400)])
def test_a_seed_gives_the_same_trace_in_every_process(profile: str, steps: int) -> None:
    here = play(profile, 7, steps, full_trace=True).trace
    assert len(here.splitlines()) > 50
    for hash_seed in ("1", "2"):
        command = [sys.executable, "-c", PRINT_TRACE.format(profile, steps)]
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
        there = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
        assert there.stdout == here + "\n"


def first_failure(profile: str, steps: int) -> tuple[int, SimulationFailed]:
    for seed in range(100):
        try:
            play(profile, seed, steps)
        except SimulationFailed as failure:
            return seed, failure
    raise AssertionError("not caught")


def test_a_failing_run_of_cores_is_minimized(monkeypatch: pytest.MonkeyPatch) -> None:
    commit_by_counting(monkeypatch)
    seed, failure = first_failure("crashy", 600)
    assert failure.name == "commits_own_term_only"
    found = shrink("crashy", seed, 600)
    assert found is not None
    actions, shrunk = found
    # Figure 3.7 needs a write and two crashes, or equivalent faults.
    assert 2 <= len(actions) <= 20
    assert shrunk.name == failure.name
    assert "crash" in str(shrunk)
    assert len(str(shrunk).splitlines()) < 120
    again = shrink("crashy", seed, 600)
    assert again is not None
    assert (again[0], str(again[1])) == (actions, str(shrunk))


def test_a_failing_run_of_members_is_minimized(monkeypatch: pytest.MonkeyPatch) -> None:
    def read(requests, done, fail_on_leader_change=False):
        asyncio.get_running_loop().call_soon(done, None)

    monkeypatch.setattr(WaitingRequests, "read", read)
    seed, failure = first_failure(STALE_READS, 200)
    found = shrink(STALE_READS, seed, 200)
    assert found is not None
    actions, shrunk = found
    assert shrunk.name == failure.name
    assert {kind for kind, *_ in actions} >= {"client"}
    assert len(actions) <= 5


def test_a_failure_names_the_error_and_the_command_to_reproduce_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    commit_by_counting(monkeypatch)
    seed, failure = first_failure("crashy", 600)
    *_, found, command = str(failure).splitlines()
    assert found == failure.summary
    assert re.fullmatch(
        r"to reproduce: python -m tests\.simulated\.simulator"
        f" --profile crashy --seeds {seed} --steps 600",
        command,
    )


def test_minimize_keeps_only_the_needed_actions() -> None:
    actions: list[Action] = [("client", number) for number in range(50)]
    needed = {("client", 7), ("client", 8), ("client", 40)}

    def fails(remaining: Sequence[Action]) -> Sequence[Action] | None:
        return remaining if needed <= set(remaining) else None

    assert set(minimize(actions, fails, attempts=200)) == needed


def test_minimize_stops_at_the_attempt_limit() -> None:
    attempts: list[int] = []

    def fails(remaining: Sequence[Action]) -> Sequence[Action] | None:
        attempts.append(len(remaining))
        return None

    actions: list[Action] = [("client", number) for number in range(50)]
    assert minimize(actions, fails, attempts=20) == actions
    assert len(attempts) == 20


def test_leaving_an_action_out_does_not_change_the_others() -> None:
    everything = Schedule()
    most = Schedule(frozenset({("client", 1), ("lost", 1, 2, 3)}))
    assert all(everything.permits(("client", number)) for number in range(3))
    assert [most.permits(("client", number)) for number in range(3)] == [False, True, False]
    assert most.taken == [("client", 1)]
    assert bits(1, 2, 3) == bits(1, 2, 3) != bits(1, 2, 4)


@pytest.mark.parametrize(
    ("text", "seeds"), [("5", range(5, 6)), ("5:8", range(5, 8)), ("0:0", range(0))]
)
def test_seed_range(text: str, seeds: range) -> None:
    assert seed_range(text) == seeds
