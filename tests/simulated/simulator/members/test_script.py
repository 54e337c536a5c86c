"""The runner of scripted cases plays a case alone, and reports how it fails."""

import pytest

from tests.simulated.simulator.failure import SimulationFailed
from tests.simulated.simulator.members.run import play_case
from tests.simulated.simulator.members.script import Case, Script, until

pytestmark = pytest.mark.ci

PROFILE = "members:size=3,budget_percent=0,kill"


class Started(Script):
    async def set_up(self):
        self.site.start()
        await self.until_settled()


async def lose_leader(script):
    old = script.leader

    def is_successor(host):
        return host is not old and host.replica.is_ready_leader

    with script.cut_off(old):
        await until(lambda: any(is_successor(each) for each in script.site.leaders))


async def wait_in_vain(script):
    await until(lambda: False, "the_wait_ends", seconds=1, describe=lambda: "nothing happens")


def test_a_case_runs_after_the_set_up_of_its_script():
    result = play_case(Case("lose_leader", lose_leader, PROFILE, Started), seed=0)
    assert result.elections >= 2
    assert result.event_counts["scripted case"] == 1


def test_a_wait_that_does_not_end_fails_with_the_trace():
    with pytest.raises(SimulationFailed, match="not within 1 s: nothing happens") as raised:
        play_case(Case("wait_in_vain", wait_in_vain, PROFILE), seed=0)
    assert raised.value.name == "the_wait_ends"
    assert "all  case wait_in_vain" in str(raised.value)


def test_a_case_fails_if_it_takes_too_many_events():
    with pytest.raises(SimulationFailed, match="bounded_work: over 100 steps"):
        play_case(Case("lose_leader", lose_leader, PROFILE, Started), seed=0, max_events=100)
