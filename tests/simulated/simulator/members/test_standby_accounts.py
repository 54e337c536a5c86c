import asyncio

import pytest

from tests.simulated.simulator.members.run import simulated_world
from tests.simulated.simulator.schedule import Schedule
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._standby.reconciler import Reconciler

pytestmark = pytest.mark.ci

PROFILE = "members:size=1,standby_size=1,budget_percent=0,skew_percent=0,kill"


async def add_role_right_after_a_check(world):
    for site in world.sites:
        site.start()
    await asyncio.sleep(3)
    has_checked = asyncio.Event()
    has_same_accounts = Reconciler.has_same_accounts

    async def check_slowly(reconciler):
        is_same = await has_same_accounts(reconciler)
        has_checked.set()
        await asyncio.sleep(0.05)
        return is_same

    world.patch.setattr(Reconciler, "has_same_accounts", check_slowly)
    await world.site.call("Lease/LeaseGrant", pb.LeaseGrantRequest(1000))  # It causes a check.
    await has_checked.wait()
    await world.site.call("Auth/RoleAdd", admin.AuthRoleAddRequest("late"))
    await asyncio.sleep(3)
    assert "late" in world.standby.any_host().replica.mvcc.auth.roles


def test_a_change_right_after_a_check_is_not_taken_for_the_entry_of_that_check():
    with simulated_world(PROFILE, 0, Schedule()) as (world, run):
        world.end_monitoring()
        run(add_role_right_after_a_check(world))
