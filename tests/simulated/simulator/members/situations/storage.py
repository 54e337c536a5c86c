"""A disk is full for a while, or a member starts from an index that it has stored."""

import asyncio

from tests.simulated.simulator.members.clients.history import check_past
from tests.simulated.simulator.members.clients.v2 import v2_keys
from tests.simulated.simulator.members.clients.v3 import read_everything, v3_keys
from tests.simulated.simulator.members.clients.watchers import watch_everything
from tests.simulated.simulator.members.script import attempt, suite
from tests.simulated.simulator.members.situations.situation import Situation
from vard_http._protobuf import messages as pb
from vard_http._replica.cycle.full_disk import RETRY_SECONDS
from vard_http._replica.maintenance.indexing import CHECK_INTERVAL_SECONDS


async def _fill_and_free(script):
    """A failed write may take effect when there is space again, but only once."""
    for host in {script.leader: None, script.rng.choice(script.hosts): None}:
        await script.until_settled()
        with script.full_disk(host):
            for _ in range(3):
                await _use_all(script)
                await asyncio.sleep(RETRY_SECONDS / 2)
        await script.write(pb.PutRequest(b"w/a", b"there is space"))
        await _use_all(script)
        await script.until_settled()
        await script.restart(host)


async def _use_all(script):
    clients = (v3_keys, v2_keys)
    jobs = [client(script.world, host, script.rng) for host in script.hosts for client in clients]
    await asyncio.wait([script.world.spawn(attempt(*jobs))], timeout=RETRY_SECONDS / 2)


async def _compact_and_restart(script):
    """Compactions delete rows that the index describes, some of them just before a crash."""
    world, rng = script.world, script.rng
    host = rng.choice(script.hosts)
    for _ in range(3):
        requests = script.requests
        makers = rng.choices((requests.put, requests.txn, requests.delete), (6, 2, 1), k=40)
        await attempt(*(script.send(host, make()) for make in makers))
        await asyncio.sleep(1.2 * CHECK_INTERVAL_SECONDS)
        revision = max(1, script.state.latest.number - rng.randrange(15))
        await script.write(pb.CompactionRequest(revision, physical=rng.random() < 0.7))
        if rng.random() < 0.3:
            host.kill()
            await script.until_settled()
        else:
            await script.restart(host)
        await attempt(read_everything(world, host), watch_everything(world, host))
        await attempt(*(check_past(world, host, script.state.latest, rng) for _ in range(5)))


CASES = (
    *suite("stored_indexes", Situation, [_compact_and_restart]),
    *suite("full_disks", Situation, [_fill_and_free]),
)
