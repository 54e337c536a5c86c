"""A v3 write whose client has left does not wait for a leader, on any HTTP server.

tests/e2e/conformance/test_given_up.py compares all calls with etcd, in real clusters.
"""

import asyncio
import contextlib
import json
from unittest import mock

import pytest

from tests.harness.clients.v3 import to_base64
from tests.harness.waiting import until
from tests.unit._api.http.departing import (
    TLS,
    as_http1,
    as_http2,
    close,
    count_waiting,
    full_window,
    reset,
    send,
)
from tests.unit._api.http.serving import AIOHTTP, EXTENDED, MOUNTED, serving
from vard_http._api.aiohttp_app.mounted import requests as aiohttp_requests
from vard_http._api.v3.leases.lessor import Lessor
from vard_http._api.v3.rpc.calls import LocalCall
from vard_http._listener.fairness.lanes import WRITE
from vard_http._protobuf import messages as pb
from vard_http._replica.leadership import Leadership

on_every_server = pytest.mark.parametrize(
    ("kind", "settings", "encode"),
    [
        (AIOHTTP, {}, as_http1),
        (AIOHTTP, TLS, as_http1),
        (AIOHTTP, {}, as_http2),
        (EXTENDED, {}, as_http1),
        (MOUNTED, {}, as_http1),
    ],
    ids=["http1", "tls", "http2", "middleware", "mounted"],
)


@contextlib.contextmanager
def election(api):
    """Holds all proposals back, and ends as if the only member had just been elected."""
    replica = api.member.replica
    with mock.patch.object(Leadership, "leader_reachable", False):
        yield
    replica.leadership.has_leader_since = replica.clock.monotonic()
    replica.scheduler.schedule()


def post(path, **message):
    return "POST", f"/v3/{path}", json.dumps(message).encode()


def put(key):
    return post("kv/put", key=to_base64(key))


async def leave_and_wait(writer, leave):
    """Leaves, and lets the server in this event loop notice that."""
    leave(writer)
    for _ in range(20):
        await asyncio.sleep(0.001)


async def settled_keys(api):
    """Returns all keys, after a write that follows whatever the member still holds."""
    for _ in range(3):
        await api.post_v3("kv/deleterange", {"key": to_base64("barrier")})
    everything = {"key": "AA==", "range_end": "AA=="}
    return [each["key"] for each in (await api.post_v3("kv/range", everything)).get("kvs", ())]


@contextlib.asynccontextmanager
async def ready(kind, aiohttp_client, **settings):
    async with serving(kind, aiohttp_client, **settings) as api:
        await until(lambda: api.member.replica.cluster.version)
        context = mock.patch.object(api.session.connector, "_ssl", False)  # It is self-signed.
        with context:
            yield api


@on_every_server
@pytest.mark.parametrize("leave", [close, reset])
async def test_only_the_writes_of_a_client_that_stays_outlast_an_election(
    kind, settings, encode, leave, aiohttp_client
):
    async with ready(kind, aiohttp_client, **settings) as api:
        proposals = api.member.replica.proposals
        with election(api):
            staying = await send(api, encode(api, [put("stays")]))
            await until(lambda: proposals.queued)
            leaving = await send(api, encode(api, [put("first"), put("pipelined")]))
            await until(lambda: len(proposals.queued) > 1)
            await leave_and_wait(leaving, leave)
        assert await settled_keys(api) == [to_base64("stays")]
        staying.close()


@on_every_server
async def test_a_write_that_waits_for_its_turn_during_an_election_is_withdrawn(
    kind, settings, encode, aiohttp_client
):
    async with ready(kind, aiohttp_client, **settings) as api:
        with full_window(api), election(api):
            leaving = await send(api, encode(api, [put("queued")]))
            await until(lambda: count_waiting(api, WRITE))
            await leave_and_wait(leaving, close)
        await until(lambda: not count_waiting(api, WRITE))
        assert await settled_keys(api) == []


@pytest.mark.parametrize("cancelled", range(16))
async def test_the_other_writes_of_a_batch_keep_their_order_and_responses(
    cancelled, aiohttp_client
):
    async with ready(AIOHTTP, aiohttp_client) as api:
        handle = api.member.v3._methods[b"/etcdserverpb.KV/Put"].handle
        calls = {key: LocalCall({}, "client") for key in "abcd"}
        with election(api):
            for key, call in calls.items():
                handle(call, pb.PutRequest(key.encode(), bytes(10_000)))
            await until(lambda: api.member.replica.proposals.queued)
            for position, key in enumerate("abcd"):
                if cancelled >> position & 1:
                    calls.pop(key).abandon()
        revisions = [(await call.response).header.revision for call in calls.values()]
        assert revisions == [*range(2, 2 + len(calls))]
        assert await settled_keys(api) == [*map(to_base64, calls)]
        await until(lambda: not api.member.memory._usage)


@pytest.mark.parametrize("kind", [AIOHTTP, MOUNTED])
@pytest.mark.parametrize("is_websocket", [False, True])
async def test_a_keepalive_is_not_repeated_for_a_client_that_has_left(
    kind, is_websocket, aiohttp_client
):
    async with ready(kind, aiohttp_client) as api:
        await api.post_v3("lease/grant", {"ID": 1, "TTL": 600})
        unanswered = mock.patch.object(Lessor, "resolve")
        with election(api), unanswered as resolve:
            if is_websocket:
                socket = await api.session.ws_connect(api.url("/v3/lease/keepalive"))
                await socket.send_json({"ID": 1})
                await until(lambda: resolve.called)
                await socket.close()
            else:
                leaving = await send(api, as_http1(api, [post("lease/keepalive", ID=1)]))
                await until(lambda: resolve.called)
                await leave_and_wait(leaving, close)
        _, fail_attempt = resolve.call_args.args
        with mock.patch.object(Lessor, "resolve", autospec=True, side_effect=Lessor.resolve) as spy:
            fail_attempt(None)
            await api.post_v3("lease/timetolive", {"ID": 1})
        assert not [query for call in spy.call_args_list for query in call.args[1] if query.renew]


@pytest.mark.ci
@on_every_server
@pytest.mark.parametrize("path", ["lock/lock", "election/campaign"])
@pytest.mark.parametrize("moment", ["sent", "proposed", "waiting"])
async def test_a_client_that_has_left_leaves_the_queue(
    kind, settings, encode, path, moment, aiohttp_client, monkeypatch
):
    monkeypatch.setattr(aiohttp_requests, "CHECK_INTERVAL_SECONDS", 0.01)
    async with ready(kind, aiohttp_client, **settings) as api:
        replica = api.member.replica
        name = to_base64("name")
        await api.post_v3("lease/grant", {"ID": 1, "TTL": 600})
        holder = await api.post_v3("lock/lock", {"name": name})
        request = encode(api, [post(path, name=name, lease=1)])
        if moment == "proposed":
            with mock.patch.object(Leadership, "leader_reachable", False):
                leaving = await send(api, request)
                await until(lambda: replica.proposals.queued)
                await leave_and_wait(leaving, close)
            replica.scheduler.schedule()
        else:
            leaving = await send(api, request)
            if moment == "waiting":
                await until(lambda: len(replica.v3.hub))
            await leave_and_wait(leaving, close)
        await settled_keys(api)
        await until(lambda: not len(replica.v3.hub))
        assert await settled_keys(api) == [holder["key"]]


@pytest.mark.parametrize("is_held", [False, True])
async def test_a_cancelled_call_does_not_delete_the_key_of_its_repetition(is_held, aiohttp_client):
    async with ready(AIOHTTP, aiohttp_client) as api:
        replica = api.member.replica
        message = {"name": to_base64("name"), "lease": 1}
        await api.post_v3("lease/grant", {"ID": 1, "TTL": 600})
        if is_held:
            holder = await api.post_v3("lock/lock", {"name": message["name"]})
        with mock.patch.object(Leadership, "leader_reachable", False):
            leaving = await send(api, as_http1(api, [post("lock/lock", **message)]))
            await until(lambda: replica.proposals.queued)
            await leave_and_wait(leaving, close)
            repetition = asyncio.create_task(api.post_v3("lock/lock", message))
            await until(lambda: len(replica.proposals.queued) == 2)
        await settled_keys(api)
        if is_held:
            await api.post_v3("lock/unlock", {"key": holder["key"]})
        assert [(await repetition)["key"]] == await settled_keys(api)


async def test_a_late_cleanup_does_not_delete_the_key_of_a_holder(aiohttp_client):
    """The client has repeated its request at another member, and has got the lock meanwhile."""
    async with ready(AIOHTTP, aiohttp_client) as api:
        replica = api.member.replica
        message = {"name": to_base64("name"), "lease": 1}
        await api.post_v3("lease/grant", {"ID": 1, "TTL": 600})
        holder = await api.post_v3("lock/lock", {"name": message["name"]})
        with mock.patch.object(Leadership, "leader_reachable", False):
            leaving = await send(api, as_http1(api, [post("lock/lock", **message)]))
            await until(lambda: replica.proposals.queued)
            await leave_and_wait(leaving, close)
            unlock = asyncio.create_task(api.post_v3("lock/unlock", {"key": holder["key"]}))
            await until(lambda: len(replica.proposals.queued) == 2)
        replica.scheduler.schedule()
        await unlock
        assert await settled_keys(api) == [to_base64("name/1")]


@pytest.mark.parametrize("path", ["lock/lock", "election/campaign"])
@pytest.mark.parametrize("loses_leader", [False, True])
@pytest.mark.parametrize("is_released", [False, True])
async def test_a_waiter_keeps_its_key_only_if_the_lock_precedes_a_delayed_cleanup(
    path, loses_leader, is_released, aiohttp_client
):
    """During that delay, the client may have got the lock at another member."""
    async with ready(AIOHTTP, aiohttp_client) as api:
        replica = api.member.replica
        message = {"name": to_base64("name"), "lease": 1}
        await api.post_v3("lease/grant", {"ID": 1, "TTL": 600})
        holder = await api.post_v3("lock/lock", {"name": message["name"]})
        leaving = await send(api, as_http1(api, [post(path, **message)]))
        await until(lambda: len(replica.v3.hub))
        busy = mock.patch.object(Leadership, "leader_reachable", False)
        with election(api) if loses_leader else busy:
            released = holder["key"] if is_released else to_base64("another")
            unlock = asyncio.create_task(api.post_v3("lock/unlock", {"key": released}))
            await until(lambda: replica.proposals.queued)
            await leave_and_wait(leaving, close)
        replica.scheduler.schedule()
        await unlock
        if is_released:
            assert await settled_keys(api) == ([to_base64("name/1")] if loses_leader else [])
        else:
            assert await settled_keys(api) == [holder["key"]]


@on_every_server
@pytest.mark.parametrize("path", ["lock/lock", "election/campaign"])
async def test_a_client_that_gives_up_waiting_and_asks_again_keeps_the_lock(
    kind, settings, encode, path, aiohttp_client
):
    async with ready(kind, aiohttp_client, **settings) as api:
        hub = api.member.replica.v3.hub
        message = {"name": to_base64("name"), "lease": 1}
        await api.post_v3("lease/grant", {"ID": 1, "TTL": 600})
        holder = await api.post_v3("lock/lock", {"name": message["name"]})
        leaving = await send(api, encode(api, [post(path, **message)]))
        await until(lambda: len(hub))
        await leave_and_wait(leaving, close)
        await settled_keys(api)
        earlier = hub.list_watchers()
        repetition = asyncio.create_task(api.post_v3(path, message))
        await until(lambda: {*map(id, hub.list_watchers())} - {*map(id, earlier)})
        await api.post_v3("lock/unlock", {"key": holder["key"]})
        assert "error" not in await repetition
        assert await settled_keys(api) == [to_base64("name/1")]
