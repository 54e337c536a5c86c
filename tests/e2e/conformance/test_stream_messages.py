"""Compares the boundaries and headers of streamed messages with etcd's, under concurrent writes.

The order of such writes differs from run to run. So a message is described by the writes that it
reports, and by the distance of its header's revision from theirs.
"""

import asyncio
import json
import random
from collections import Counter
from contextlib import AsyncExitStack, closing

import aiohttp
import pytest

from tests.harness.clients.v3 import post_v3, put, to_base64
from tests.harness.clients.v3_messages import Client, Stream
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._api.v3.services.catalog import PATHS

pytestmark = pytest.mark.etcd

WRITES = 80
"""With more, etcd could overflow a stream's buffer, and treat its watchers as behind."""

PREFIX = {"key": to_base64("k/"), "range_end": to_base64("k0")}


async def over_grpc(stack, server, path, requests):
    client = stack.enter_context(closing(Client(server)))
    stream = Stream(client.channel, {"method": PATHS[path]})
    stack.callback(stream.cancel)
    for request in requests:
        stream.send(request)
    if path == "election/observe":
        stream.act({"action": "half_close"})
    while True:
        yield await asyncio.to_thread(stream.receive, TIMEOUT_SECONDS)


async def over_http(stack, server, path, requests):
    session = await stack.enter_async_context(aiohttp.ClientSession())
    url = f"{server.endpoint.client_url}/v3/{path}"
    body = "".join(map(json.dumps, requests))
    response = await stack.enter_async_context(session.post(url, data=body))
    async for line in response.content:
        yield json.loads(line)["result"]


async def over_websocket(stack, server, path, requests):
    session = await stack.enter_async_context(aiohttp.ClientSession())
    url = f"{server.endpoint.client_url}/v3/{path}"
    socket = await stack.enter_async_context(session.ws_connect(url))
    for request in requests:
        await socket.send_json(request)
    async for message in socket:
        yield message.json()["result"]


def random_write(rng, server, number):
    """Returns a request that changes one to three keys of its own, and their number."""
    keys = [f"k/{number}/{each}" for each in range(rng.randint(1, 3))]
    kind = rng.choice(("kv/put", "kv/txn", "kv/deleterange", "lease/revoke"))
    lease = post_v3(server, "lease/grant", TTL=600)["ID"]
    for key in keys:
        put(server, key, "old", lease=lease)
    puts = [{"key": to_base64(key), "value": to_base64("new")} for key in keys]
    message = {
        "kv/put": puts[0],
        "kv/txn": {"success": [{"request_put": each} for each in puts]},
        "kv/deleterange": {"key": to_base64(keys[0]), "range_end": to_base64(f"k/{number}0")},
        "lease/revoke": {"ID": lease},
    }[kind]
    return {"method": PATHS[kind], "message": message}, 1 if kind == "kv/put" else len(keys)


def write_at_once(server, requests):
    with closing(Client(server)) as client:
        for call in [client.begin(request) for request in requests]:
            call.result()


def distance(message, kv):
    return int(message["header"]["revision"]) - int(kv["mod_revision"])


async def describe_watch(messages, event_count):
    described = Counter()
    while event_count > 0:
        message = await asyncio.wait_for(anext(messages), TIMEOUT_SECONDS)
        events = message["events"]
        event_count -= len(events)
        reported = [
            (each["kv"]["key"], each.get("type"), "prev_kv" in each, distance(message, each["kv"]))
            for each in events
        ]
        described[message.get("watch_id"), *reported] += 1
    return described


async def watches(server, seed):
    rng = random.Random(seed)
    numbers = range(seed * WRITES, (seed + 1) * WRITES)
    requests, sizes = zip(*(random_write(rng, server, each) for each in numbers), strict=True)
    async with AsyncExitStack() as stack:
        streams = []
        # So many watchers of the same keys exceed what a member sends while it applies an entry.
        for transport in (over_grpc, over_http, over_websocket) * 4:
            options = {"prev_kv": rng.random() < 0.5, "fragment": rng.random() < 0.5}
            messages = transport(stack, server, "watch", [{"create_request": PREFIX | options}])
            assert (await anext(messages))["created"]
            streams.append(messages)
        await asyncio.to_thread(write_at_once, server, requests)
        return [await describe_watch(messages, sum(sizes)) for messages in streams]


async def observers(server, seed):
    name = {"name": to_base64(f"election-{seed}")}
    leader = post_v3(server, "election/campaign", **name)["leader"]
    proclaim = PATHS["election/proclaim"]
    requests = [
        {"method": proclaim, "message": {"leader": leader, "value": to_base64(str(number))}}
        for number in range(WRITES // 2)  # In etcd, both observers share the buffer of one stream.
    ]
    async with AsyncExitStack() as stack:
        streams = [
            transport(stack, server, "election/observe", [name])
            for transport in (over_grpc, over_http)
        ]
        for messages in streams:
            await anext(messages)
        # etcd starts to watch only after its first message, and is behind until it sends another.
        await asyncio.to_thread(write_at_once, server, requests[:1])
        for messages in streams:
            await anext(messages)
        await asyncio.to_thread(write_at_once, server, requests)
        received = [[await anext(messages) for _ in requests] for messages in streams]
    return [
        Counter((message["kv"]["value"], distance(message, message["kv"])) for message in each)
        for each in received
    ]


async def keepalives(server, seed):
    """Describes each response by its lease and TTL, and by whether its revision is in order."""
    leases = [{"ID": str(seed * 100 + number)} for number in range(1, 21)]
    for lease in leases:
        first = int(post_v3(server, "lease/grant", TTL=600, **lease)["header"]["revision"])
    requests = [{"method": PATHS["kv/put"], "message": {"key": to_base64("other")}}] * WRITES
    writing = asyncio.create_task(asyncio.to_thread(write_at_once, server, requests))
    described = []
    async with AsyncExitStack() as stack:
        for transport in (over_grpc, over_websocket):
            messages = transport(stack, server, "lease/keepalive", leases)
            previous = first
            for _ in leases:
                message = await anext(messages)
                revision = int(message["header"]["revision"])
                described.append((message["ID"], message["TTL"], revision >= previous))
                previous = revision
    await writing
    return described


@pytest.fixture(scope="module")
def servers():
    with closing(start_server("etcd")) as etcd, closing(start_server("vard")) as vard:
        yield etcd, vard


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), 1, 2, 3])
@pytest.mark.parametrize("describe", [watches, observers, keepalives])
async def test_streams_are_divided_as_in_etcd(servers, describe, seed):
    async with asyncio.timeout(TIMEOUT_SECONDS):
        etcd, vard = [await describe(server, seed) for server in servers]
    assert vard == etcd


async def watches_on_one_stream(server, seed, transport, count):
    """Describes the messages of each watch. The client reads none until all writes are done."""
    rng = random.Random(seed)
    numbers = range(seed * WRITES, (seed + 1) * WRITES)
    requests, sizes = zip(*(random_write(rng, server, each) for each in numbers), strict=True)
    create = {"create_request": PREFIX | {"prev_kv": seed % 2 == 1}}
    async with AsyncExitStack() as stack:
        messages = transport(stack, server, "watch", [create] * count)
        ids = [(await anext(messages)).get("watch_id") for _ in range(count)]
        await asyncio.to_thread(write_at_once, server, requests)
        described = {each: Counter() for each in ids}
        for (watch_id, *events), times in (
            await describe_watch(messages, count * sum(sizes))
        ).items():
            described[watch_id][*events,] = times
    return list(described.values())


@pytest.mark.parametrize(
    ("seed", "transport"),
    [
        pytest.param(4, over_grpc, marks=pytest.mark.ci),
        (5, over_grpc),
        (6, over_http),
        (7, over_websocket),
    ],
)
async def test_each_of_many_watches_on_a_stream_gets_the_messages_of_a_lone_one_in_etcd(
    servers, seed, transport
):
    """So many would overflow the stream's buffer in etcd, which then merges their revisions."""
    etcd, vard = servers
    count = 200  # IDs from 128 on take one more byte.
    expected = await watches_on_one_stream(etcd, seed, transport, 1)
    assert await watches_on_one_stream(vard, seed, transport, count) == expected * count
