"""Faults that seeds have found, each in a scenario that does not depend on its seed."""

import asyncio

from tests.simulation.members.run import simulated_world
from tests.simulation.schedule import Schedule
from tests.simulation.system.process import System
from vard_http.rejoin import repair


def test_reports_of_different_moments_do_not_advise_forcing(monkeypatch):
    survey = repair.survey
    mixed = []

    async def survey_with_one_late_report(*arguments):
        reports = await survey(*arguments)
        first, *others, last = world.hosts
        if System.running.machine is last and not mixed:
            await asyncio.sleep(0.5)
            reports = await survey(*arguments)
            await world.site.until_serving([first, *others])
            reports[first.peer_url] = (await survey(*arguments))[first.peer_url]
            mixed.append(reports)
        return reports

    monkeypatch.setattr(repair, "survey", survey_with_one_late_report)
    profile = "members:size=5,auto_rejoin=1,budget_percent=0,kill"
    with simulated_world(profile, 0, Schedule()) as (world, run):
        world.site.start()
        run(world.site.until_serving())
    assert mixed
    assert not [line for line in world.system.lines if "--force-new-cluster" in line]
