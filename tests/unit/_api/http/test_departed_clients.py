"""A write that has arrived whole is executed even if its client leaves. A read is dropped."""

import asyncio
import socket
from unittest import mock

import pytest

from tests.harness.clients.wire import request_bytes
from tests.harness.in_process.http_api import Client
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
    unverified_context,
)
from tests.unit._api.http.serving import AIOHTTP, EXTENDED, MOUNTED, serving
from vard_http._api.aiohttp_app.mounted import requests as aiohttp_requests
from vard_http._api.http.sites import Reach
from vard_http._api.v3.services.catalog import WAITING_PATHS
from vard_http._config import load
from vard_http._listener import connection, memory
from vard_http._listener.departure import is_write
from vard_http._listener.fairness.lanes import QUORUM_READ, WRITE
from vard_http._server.proxy.forwarding import ProxyHandler, ProxyMetrics
from vard_http._util import system

READ = ("GET", "/v2/keys/?quorum=true", b"")

WRITES = [
    ("PUT", "/v2/keys/k", b"value=" + b"v" * 20_000),
    ("POST", "/v3/kv/put", b'{"key":"YQ=="}'),
    ("POST", "/v3/kv/txn", b'{"success":[{"request_put":{"key":"YQ=="}}]}'),
]
"""These take v2's fast path, v3's shortcut, and a handler with a task."""


def count_writes(api):
    return api.member.replica.store.index + api.member.replica.mvcc.revisions.revision


async def leave_while_waiting(api, pipelines, encode, leave):
    """Sends each list of requests on a connection of its own, and leaves before any is served."""
    with full_window(api):
        writers = [await send(api, encode(api, requests)) for requests in [*pipelines, [READ]]]
        await until(lambda: count_waiting(api, WRITE) == len(pipelines))
        await until(lambda: count_waiting(api, QUORUM_READ) == 1)
        for writer in writers:
            leave(writer)
        # The reader leaves last, so once its read is dropped, the member has seen all of them go.
        await until(lambda: count_waiting(api, QUORUM_READ) == 0)
        assert count_waiting(api, WRITE) == len(pipelines)


@pytest.mark.ci
@pytest.mark.parametrize(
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
async def test_a_waiting_write_is_executed_and_a_waiting_read_is_dropped(
    kind, settings, encode, aiohttp_client, monkeypatch
):
    monkeypatch.setattr(aiohttp_requests, "CHECK_INTERVAL_SECONDS", 0.01)
    async with serving(kind, aiohttp_client, **settings) as api:
        await until(lambda: api.member.replica.cluster.version)
        for leave in (close, reset):
            expected = count_writes(api) + len(WRITES)
            await leave_while_waiting(api, [[each] for each in WRITES], encode, leave)
            await until(lambda: count_writes(api) == expected)  # noqa: B023
        await until(lambda: not api.member.memory._usage)


async def test_pipelined_writes_are_executed_in_order_past_reads_and_up_to_a_partial_one(
    aiohttp_client,
):
    watch = ("GET", "/v2/keys/never?wait=true", b"")
    chain = [
        ("PUT", f"/v2/keys/n?prevValue={number}", b"value=%d" % (number + 1))
        for number in range(100)
    ]
    partial_write = ("PUT", "/v2/keys/n", b"value=partial")
    requests = [("PUT", "/v2/keys/n", b"value=0"), watch, *chain, partial_write]

    def encode(api, each):
        return as_http1(api, each).removesuffix(b"ial")

    async with serving(AIOHTTP, aiohttp_client) as api:
        await until(lambda: api.member.replica.cluster.version)
        expected = count_writes(api) + 1 + len(chain)
        await leave_while_waiting(api, [requests], encode, reset)
        await until(lambda: count_writes(api) == expected)
        await until(lambda: not api.member.memory._usage)
        response = await api.request("GET", "/v2/keys/n?quorum=true")
        assert (await response.json())["node"]["value"] == "100"


@pytest.fixture
def hung_proxy():
    """Returns a client of a proxy whose member never responds, and the list of forwarded paths."""
    forwarded = []

    async def hang(request):
        forwarded.append(request.target)
        try:
            await asyncio.Event().wait()
        finally:
            forwarded.remove(request.target)

    endpoints = mock.Mock(available=lambda: ["http://member"])
    client = mock.Mock(send=hang)
    handler = ProxyHandler(load([], {}), endpoints, client, ProxyMetrics(), Reach.NETWORK)
    return Client(handler), forwarded


async def test_a_proxy_forwards_the_write_of_a_client_that_has_left_until_the_deadline(
    hung_proxy, monkeypatch
):
    client, forwarded = hung_proxy
    monkeypatch.setattr(connection, "DEADLINE_SECONDS", 0)
    monkeypatch.setattr(memory, "CHECK_INTERVAL_SECONDS", 0.01)
    client.send(request_bytes("PUT", "/v2/keys/k?value=v"))
    client.connection.connection_lost(None)
    await asyncio.sleep(0)
    assert forwarded == ["/v2/keys/k?value=v"]
    await until(lambda: not forwarded)
    assert not list(client.limiter)


@pytest.mark.parametrize("prefix", ["/v3/", "/v3beta/", "/ui/v3/"])
def test_nothing_that_may_wait_forever_counts_as_a_write(prefix):
    assert not [path for path in WAITING_PATHS if is_write(b"POST", (prefix + path).encode())]


def test_the_name_of_a_key_does_not_make_a_write_a_read():
    assert is_write(b"POST", b"/v2/keys/v3/watch")


@pytest.mark.ci
async def test_a_tls_client_may_close_without_having_read_anything(aiohttp_client):
    """Any unread byte would make its kernel discard the part of the write that is not yet sent."""

    def put_and_close(api):
        plain = socket.create_connection((api.origin.host, api.origin.port))
        with unverified_context().wrap_socket(plain) as secure:
            secure.sendall(as_http1(api, [("PUT", "/v2/keys/k", b"value=" + b"v" * 300_000)]))

    async with serving(AIOHTTP, aiohttp_client, **TLS) as api:
        await until(lambda: api.member.replica.cluster.version)
        expected = count_writes(api) + 10
        await asyncio.gather(*(asyncio.to_thread(put_and_close, api) for _ in range(10)))
        await until(lambda: count_writes(api) == expected)


async def test_a_tls_handshake_is_acknowledged_without_a_ticket(aiohttp_client):
    """A client without TCP_NODELAY sends its first request only after that ACK."""
    async with serving(AIOHTTP, aiohttp_client, **TLS) as api:
        with mock.patch.object(system, "acknowledge_now", wraps=system.acknowledge_now) as ack:
            writer = await send(api, b"")
            await until(lambda: ack.called)
            writer.transport.abort()


@pytest.mark.parametrize("leave", [close, reset])
async def test_a_write_behind_a_download_is_executed(leave, aiohttp_client):
    download = ("POST", "/v3/kv/range", b'{"key":"YQ==","range_end":"eg=="}')
    async with serving(AIOHTTP, aiohttp_client) as api:
        for key in ("YQ==", "Yg=="):
            await api.post_v3("kv/put", {"key": key, "value": "AAAA" * 300_000})
        await until(lambda: api.member.replica.cluster.version)
        expected = count_writes(api) + 1
        leave(await send(api, as_http1(api, [download, ("PUT", "/v2/keys/k", b"value=v")])))
        await until(lambda: count_writes(api) == expected)
        await until(lambda: not api.member.memory._usage)
