"""v2 locks and elections between real clients, on etcd and on vard_http."""

import asyncio
import signal
import subprocess
import sys
import threading

import pytest

from tests.e2e.client.clients import ClientKind, open_client
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Client, Leader

pytestmark = pytest.mark.ci

HOLDER = """
import sys, time
from vard_http.client import Client
with Client(sys.argv[1]) as client, client.lock("killed", ttl=2) as lock:
    print(lock.fencing_index, flush=True)
    time.sleep(60)
"""


def test_the_lock_is_acquired_after_its_holder_is_killed(server: Server) -> None:
    url = server.endpoint.client_url
    client_kind: ClientKind = "blocking" if server.kind == "vard" else "asynchronous"
    command = [sys.executable, "-c", HOLDER, url]
    with (
        open_client(client_kind, url) as client,
        subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as holder,
    ):
        assert holder.stdout is not None
        holder_index = int(holder.stdout.readline())
        lock = client.lock("killed", ttl=2)
        assert not lock.acquire(timeout=2.5)  # it is being refreshed
        holder.send_signal(signal.SIGKILL)
        assert lock.acquire(timeout=TIMEOUT_SECONDS)
        assert lock.held
        assert lock.fencing_index > holder_index
        lock.release()
        assert not lock.held


def test_a_lock_is_mutually_exclusive(server: Server) -> None:
    """The holders never overlap, and their fencing indexes grow."""
    trace: list[tuple[int, int]] = []

    def work() -> None:
        with Client(server.endpoint.client_url) as client, client.lock("exclusive", ttl=5) as lock:
            client.set("/inside", "x", prev_exist=False)
            trace.append((len(trace), lock.fencing_index))
            client.delete("/inside")

    threads = [threading.Thread(target=work) for _ in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(trace) == 5
    assert trace == sorted(trace, key=lambda entry: entry[1])


def test_a_lock_whose_key_is_deleted_is_lost(server: Server) -> None:
    with Client(server.endpoint.client_url) as client, client.lock("lost", ttl=3) as lock:
        client.delete(lock.key)
        assert lock.lost.wait(TIMEOUT_SECONDS)
        assert not lock.held
        assert "deleted" in lock.reason


async def test_an_asynchronous_lock_whose_key_is_deleted_is_lost(server: Server) -> None:
    async with AsyncClient(server.endpoint.client_url) as client, client.lock("l", ttl=3) as lock:
        await client.delete(lock.key)
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await lock.lost.wait()
        assert not lock.held


def test_an_exception_releases_the_lock(client: Client) -> None:
    lock = client.lock("failing", ttl=5)
    with pytest.raises(ZeroDivisionError), lock:
        raise ZeroDivisionError
    assert client.get("/_locks/failing").node.nodes == ()
    with lock:
        assert lock.held


async def wait_for_queue_length(client: AsyncClient, length: int) -> None:
    """Waits until the queue of the lock "cancelled" has `length` entries."""
    directory = "/_locks/cancelled"
    queue = await client.get(directory)
    async with (
        asyncio.timeout(TIMEOUT_SECONDS),
        client.watch(directory, recursive=True, after_index=queue.etcd_index) as watch,
    ):
        while len(queue.node.nodes) != length:
            await anext(watch)
            queue = await client.get(directory)


async def test_a_cancelled_task_leaves_the_queue(server: Server) -> None:
    async with AsyncClient(server.endpoint.client_url) as client:
        async with client.lock("cancelled", ttl=5):
            waiting = asyncio.create_task(client.lock("cancelled", ttl=5).acquire())
            await wait_for_queue_length(client, 2)
            waiting.cancel()
            await asyncio.wait([waiting])
            await wait_for_queue_length(client, 1)

        async def hold() -> None:
            async with client.lock("cancelled", ttl=5):
                await asyncio.sleep(60)

        holding = asyncio.create_task(hold())
        await wait_for_queue_length(client, 1)
        holding.cancel()
        await asyncio.wait([holding])
        await wait_for_queue_length(client, 0)


def test_an_election_has_one_leader_at_a_time(client: Client) -> None:
    with client.election("e", ttl=5) as one, client.election("e", ttl=5) as two:
        assert one.leader() is None
        assert one.campaign("one")
        assert two.leader() == Leader("one", one.fencing_index)
        assert not two.campaign("two", timeout=0.2)
        with pytest.raises(RuntimeError):
            one.campaign("one")
        one.resign()
        assert two.campaign("two words")
        assert one.leader() == Leader("two words", two.fencing_index)
        assert two.held
        assert not one.held
    assert one.leader() is None


async def test_an_async_observer_sees_each_leader(server: Server) -> None:
    url = server.endpoint.client_url
    async with AsyncClient(url) as client, asyncio.timeout(TIMEOUT_SECONDS):
        leaders = client.election("seen", ttl=5).observe()
        assert await anext(leaders) is None
        for name in ("a", "b"):
            async with client.election("seen", ttl=5) as election:
                await election.campaign(name)
                assert await anext(leaders) == Leader(name, election.fencing_index)
            assert await anext(leaders) is None


def test_a_blocking_observer_sees_the_leader(server: Server) -> None:
    with Client(server.endpoint.client_url) as client, client.election("sync", ttl=5) as election:
        leaders = election.observe()
        assert next(leaders) is None
        election.campaign("me")
        assert next(leaders) == Leader("me", election.fencing_index)


def test_a_watch_is_ended_by_another_thread(server: Server) -> None:
    with Client(server.endpoint.client_url) as client, client.watch("/nothing") as watch:
        threading.Timer(0.1, watch.close).start()
        assert list(watch) == []


def test_locks_and_elections_store_their_keys_below_the_prefix(client: Client) -> None:
    lock = client.lock("job/", ttl=30, prefix="/app/locks")
    assert not lock.busy
    with lock, client.election("job", ttl=30, prefix="/app/votes/") as election:
        assert lock.busy
        assert lock.key.startswith("/app/locks/job/")
        assert not client.lock("job", ttl=30, prefix="app/locks").acquire(timeout=0.05)
        assert client.lock("job", ttl=30).holder() is None
        assert election.campaign("me")
        assert len(client.get("/app/votes/job").node.nodes) == 1
