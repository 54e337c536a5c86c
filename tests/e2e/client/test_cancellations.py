"""Cancels a lock, an election and `keep` at each of their requests, and looks for leftover keys.

A cancelled request has its connection to itself, so the cleanup that follows can reach the server
before it. A proxy makes that happen every time.
"""

import asyncio
import contextlib
import itertools
import threading

import pytest

from tests.harness.proxy import Proxy
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Client, v3
from vard_http.client.recipes import own_key

pytestmark = pytest.mark.ci

CLIENTS = {"v2": (Client, AsyncClient), "v3": (v3.Client, v3.AsyncClient)}


class ReorderingProxy(Proxy):
    """Holds back request `number`, counted from 0, until the server has responded to a later one.

    It calls `on_delay` first. The server gets the request although its client has left by then, and
    `responded` is set when it has responded. Watches are not counted.
    """

    def __init__(self, port, number):
        self.on_delay = None
        self.responded = threading.Event()
        self._requests_to_pass = number
        self._delayed = None
        self._overtaken = asyncio.Event()
        super().__init__(port)

    @property
    def has_delayed(self):
        return self._delayed is not None

    async def forward(self, connection, writer, data):
        is_watch = b"wait=true" in data or data.startswith(b"POST /v3/watch")
        if writer is connection.client:
            if connection is self._delayed:
                self.responded.set()
            elif self.has_delayed:
                self._overtaken.set()
        elif not (is_watch or self.has_delayed):
            self._requests_to_pass -= 1
            if self._requests_to_pass < 0:
                self._delayed = connection
                self.on_delay()
                await self._overtaken.wait()
        await super().forward(connection, writer, data)

    def forward_end(self, connection, writer):
        if connection is not self._delayed or self.responded.is_set():
            super().forward_end(connection, writer)


async def use_lock(client, name):
    async with client.lock(name, ttl=600, prefix="/cancelled"):
        pass


async def use_election(client, name):
    async with client.election(name, ttl=600, prefix="/cancelled") as election:
        await election.campaign("me")


async def use_keep(client, name):
    async with client.keep(f"/cancelled/{name}/key", "1", ttl=600) as kept:
        await kept.set("2")


async def cancel_at_delay(proxy, coroutine):
    loop = asyncio.get_running_loop()
    task = asyncio.create_task(coroutine)
    proxy.on_delay = lambda: loop.call_soon_threadsafe(task.cancel)
    with contextlib.suppress(asyncio.CancelledError):
        await task
    return task


async def return_at_delay(proxy, coroutine):
    """Leaves it to `asyncio.run` to cancel the task."""
    loop = asyncio.get_running_loop()
    is_over = asyncio.Event()
    task = asyncio.create_task(coroutine)
    task.add_done_callback(lambda _: is_over.set())
    proxy.on_delay = lambda: loop.call_soon_threadsafe(is_over.set)
    await is_over.wait()
    return task


@pytest.mark.parametrize("api", CLIENTS)
@pytest.mark.parametrize("use", [use_lock, use_election, use_keep])
@pytest.mark.parametrize("interrupt", [cancel_at_delay, return_at_delay])
def test_no_cancellation_leaves_a_key(server, monkeypatch, api, use, interrupt):
    # On a busy machine, the proxy could otherwise look like a member that hangs.
    monkeypatch.setattr(own_key, "_IN_FLIGHT_SECONDS", TIMEOUT_SECONDS)
    blocking_class, async_class = CLIENTS[api]
    name = f"{use.__name__}-{interrupt.__name__}"

    async def program(url):
        async with async_class(url, timeout=TIMEOUT_SECONDS) as client:
            await use(client, name)

    with blocking_class(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as observer:
        for number in itertools.count():
            with ReorderingProxy(server.port, number) as proxy:
                task = asyncio.run(interrupt(proxy, program(proxy.url)))
                if not proxy.has_delayed:
                    break
                assert task.cancelled(), number
                with Client(proxy.url, timeout=TIMEOUT_SECONDS) as overtaking:
                    overtaking.version()  # After a cancelled read, there is nothing to clean up.
                assert proxy.responded.wait(TIMEOUT_SECONDS), number
            assert observer.lock(name, ttl=600, prefix="/cancelled").holder() is None, number
    task.result()
    assert number >= 4
