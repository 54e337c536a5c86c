"""Asks a standby, and lets the oracle check each status."""

import json

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.ledger import ALL_KEYS, numbers_in
from tests.simulated.simulator.members.oracle.standby import check_status

SHORT_WAIT_SECONDS = 1
"""The standby itself has to end a takeover with this deadline."""


async def ask(world, standby, action, host=None, **options):
    query = {"action": action, "discard_v2": True, "accept_accounts": True, **options}
    asked_at = world.system.scheduler.now
    host = host or standby.any_host()
    status = json.loads(await world.api.request(host, "POST", "/vard/standby", query))
    if world.orders and standby is world.standby:
        check_status(world, status, asked_at)
        world.count("checked operation")
    if action == "abort":
        require(status["state"] not in ("fencing", "drained"), "aborts_take_effect", status)
    return status


async def copied_writes(standby):
    """Returns the numbers of the ledger."""
    return numbers_in(await standby.call("KV/Range", replace(ALL_KEYS, serializable=True)))
