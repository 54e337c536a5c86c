"""Writes and watches through the v2 proxy while the members that it uses are killed."""

import asyncio
import json
import random
from contextlib import suppress

from tests.harness.clients.v2 import get
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.v2_proxy import PROXY_CONFIG_PATH, Proxy
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, ClientError

KILLS = 4

SIZES = (0, 300, 400, 5000, 200_000)
"""The proxy frames a response differently from 512 bytes on, and reads a large one in parts."""


async def write_randomly(client, rng, acknowledged):
    while True:
        key = f"/d/{rng.getrandbits(64)}"
        value = key + "x" * rng.choice(SIZES)
        with suppress(ClientError):
            acknowledged[(await client.set(key, value)).node.modified_index] = key, value
        await asyncio.sleep(0.05)


async def watch(client, seen):
    async with client.watch("/d", recursive=True, after_index=0, on_gap="raise") as events:
        async for event in events:
            seen[event.node.modified_index] = event.node.key, event.node.value


async def wait_for(condition, tasks):
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not condition():
            for task in (await asyncio.wait(tasks, timeout=0.05))[0]:
                task.result()


async def run_through_kills(cluster, proxy, client):
    """Returns the acknowledged writes and the events, both by index."""
    rng = random.Random(1)
    acknowledged, seen = {}, {}
    tasks = [
        asyncio.create_task(write_randomly(client, rng, acknowledged)),
        asyncio.create_task(watch(client, seen)),
    ]

    async def wait_for_writes():
        enough = len(acknowledged) + 10
        await wait_for(lambda: len(acknowledged) > enough, tasks)

    for _ in range(KILLS):
        await wait_for_writes()
        in_use = json.loads(get(proxy, PROXY_CONFIG_PATH).body)["endpoints"][:1]
        members = [each for each in cluster.servers if each.endpoint.client_url in in_use]
        member = rng.choice(members or cluster.servers)
        member.kill()
        await wait_for_writes()
        member.start()
    tasks.pop(0).cancel()
    await wait_for(lambda: max(seen, default=0) >= max(acknowledged), tasks)
    tasks.pop().cancel()
    return acknowledged, seen


async def test_no_acknowledged_write_or_event_is_lost():
    cluster = Cluster("vard", 3)
    peer_urls = [server.endpoint.peer_url for server in cluster.servers]
    try:
        cluster.start()
        with Proxy("vard", peer_urls, "--proxy=on", "--proxy-failure-wait=500") as proxy:
            proxy.serve(endpoints=3)
            async with AsyncClient(proxy.endpoint.client_url) as client:
                acknowledged, seen = await run_through_kills(cluster, proxy, client)
        async with AsyncClient(cluster.leader().endpoint.client_url) as client:
            stored = await client.get("/d", recursive=True, quorum=True)
    finally:
        cluster.close()
    assert [index for index, write in acknowledged.items() if seen.get(index) != write] == []
    found = {(node.key, node.value) for node in stored.node.leaves()}
    assert [key for key, value in acknowledged.values() if (key, value) not in found] == []
