"""Replays the v2 exchanges recorded from etcd 3.4.23 against vard_http, and against etcd."""

import asyncio

import pytest

from tests.e2e.conformance.aiohttp_replay import running_member
from tests.e2e.conformance.clock import driven_clock
from tests.e2e.conformance.departures import V2_DEPARTURES
from tests.e2e.conformance.golden import load, replay
from tests.harness.servers.processes import Kind, start_server

pytestmark = pytest.mark.smoke


def test_the_golden_file_is_complete() -> None:
    scenarios = load().values()
    assert len(scenarios) == 45
    assert sum(len(scenario.steps) for scenario in scenarios) == 1318
    for scenario in scenarios:
        numbers = [*(step.step for step in scenario.steps), *V2_DEPARTURES.get(scenario.name, ())]
        assert sorted(numbers) == list(range(len(numbers)))


@pytest.mark.parametrize("name", [name for name, each in load().items() if not each.is_timed])
def test_vard_responds_as_recorded(name: str) -> None:
    _assert_responds_as_recorded("vard", name)


@pytest.mark.parametrize("name", [name for name, each in load().items() if each.is_timed])
async def test_vard_responds_as_recorded_while_time_passes(name: str) -> None:
    scenario = load()[name]
    with driven_clock(scenario) as sleep:
        async with running_member(scenario.flags) as (_, server):
            mismatches = await asyncio.to_thread(replay, scenario, server, sleep=sleep)
    assert not mismatches, "\n".join(str(mismatch) for mismatch in mismatches)


@pytest.mark.etcd
@pytest.mark.parametrize("name", ["keys-basic", "cas", "watch-live"])
def test_etcd_still_responds_as_recorded(name: str) -> None:
    """This checks a sample. `python -m tests.e2e.conformance.golden etcd` replays all scenarios."""
    _assert_responds_as_recorded("etcd", name)


def _assert_responds_as_recorded(kind: Kind, name: str) -> None:
    scenario = load()[name]
    with start_server(kind, scenario.flags) as server:
        mismatches = replay(scenario, server)
    assert not mismatches, "\n".join(str(mismatch) for mismatch in mismatches)
