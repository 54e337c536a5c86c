"""What the manual promises under faults, on three real members of vard_http and of etcd.

tests/simulated/simulator/client generates such faults. These cases need threads, or show that etcd
and TLS behave as the simulation does.
"""

import asyncio
import contextlib
import shutil
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from tests.e2e.client.clusters import KINDS, Balancer, client_cluster, paused
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import ClusterUnavailable, CompareFailed, watching
from vard_http.client.key_api import Lease
from vard_http.client.model import read_result
from vard_http.client.requests import Call
from vard_http.client.runtime.sync import wait_for
from vard_http.client.transport.exchange import Failure
from vard_http.client.v3 import Conflict, keys

each_api = pytest.mark.parametrize("api", [2, 3], ids=["v2", "v3"])

SHORT_SECONDS = 1
"""A client that must leave a paused member has this timeout. On a busy machine it also ends some
requests to healthy members, so these tests repeat a call until it succeeds."""


@pytest.fixture(scope="module", params=KINDS)
def members(request, tmp_path_factory):
    with client_cluster(*request.param, tmp_path_factory.mktemp("tls")) as members:
        yield members


@pytest.fixture
def key(request):
    """Returns a key that no other test uses."""
    return "/" + "".join(filter(str.isalnum, request.node.name))


def write(client, key, value):
    return client.put(key, value) if hasattr(client, "put") else client.set(key, value)


def read(client, key):
    return (
        client.get(key).text if hasattr(client, "put") else client.get(key, quorum=True).node.value
    )


def value_of(event):
    return event.kv.text if hasattr(event, "kv") else event.node.value


async def poll(make_call, seconds):
    """Repeats a call that is cancelled after `seconds`, as an impatient program does."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            with contextlib.suppress(TimeoutError):
                return await asyncio.wait_for(make_call(), seconds)


def test_threads_that_draw_numbers_get_different_ones(members, key):
    def draw(txn):
        last = txn.get(key)
        number = int(last.value) + 1 if last else 1
        txn.put(key, str(number))
        return number

    with members.open(3) as client, ThreadPoolExecutor(4) as threads:
        numbers = list(threads.map(lambda _: client.transact(draw), range(40)))
    assert sorted(numbers) == list(range(1, 41))


@each_api
def test_a_delayed_value_of_a_kept_key_does_not_replace_a_later_one(members, api, key):
    """The follower gets the write after its client has given up on it, as after a pause."""
    servers = members.follower_first()
    with (
        members.open(api) as observer,
        members.open(api, members.urls(servers[:1])) as late,
        members.open(api, members.urls(servers)) as client,
        client.keep(key, "starting", ttl=600) as keep,
    ):
        delayed = delay_next_write(client)
        keep.set("draining")
        keep.set("up")
        late.call(Call(replace(delayed[0], token=None), lambda response: response))
        assert read(observer, key) == "up"


def test_a_delayed_refresh_in_v2_changes_nothing(members, key):
    """Its member has fixed the time of expiry earlier, so it would shorten a lock's life."""
    lease = Lease(600)
    with members.open(2, members.urls(members.follower_first())) as client:
        key_api = client._key_api
        wait_for(client._execute(key_api.write(key, "", lease)))
        lease.key_index = 1  # as after a lost response
        wait_for(client._execute(key_api.refresh([(key, lease)])))
        delayed = delay_next_write(client)
        wait_for(client._execute(key_api.refresh([(key, lease)])))
        with pytest.raises(CompareFailed):
            client.call(Call(delayed[0], read_result))


def delay_next_write(client):
    """Makes the client's next write time out unsent. Returns a list that gets its request."""
    connections = client._connections
    send = connections.send
    delayed = []

    async def send_or_delay(attempt):
        request = attempt.request
        if not delayed and (request.method == "PUT" or request.target == "/v3/kv/txn"):
            delayed.append(request)
            return Failure("timed out", sent=True)
        return await send(attempt)

    connections.send = send_or_delay
    return delayed


def test_another_thread_sees_a_large_deletion_as_one_change(members, key):
    count = 20_000
    switch_interval = sys.getswitchinterval()
    with members.open(3) as client, ThreadPoolExecutor(4) as threads:
        puts = [keys.put_operation(f"{key}/{number}", "", 0) for number in range(count)]
        commits = (keys.commit([], puts[at : at + 125]) for at in range(0, count, 125))
        list(threads.map(client.call, commits))
        with client.mirror(key) as mirror:
            sizes = {len(mirror)}
            sys.setswitchinterval(1e-5)
            try:
                deleting = threads.submit(client.delete, f"{key}/", prefix=True)
                while 0 not in sizes:
                    sizes |= {len(mirror), len(mirror.items())}
                    threading.Event().wait(0.001)
            finally:
                sys.setswitchinterval(switch_interval)
            assert (sizes, deleting.result()) == ({count, 0}, count)


@each_api
def test_reading_a_mirror_sends_no_request(members, api, key):
    follower = members.follower_first()[0]
    with members.open(api, members.urls([follower])) as client:
        write(client, f"{key}/colour", "blue")
        with client.mirror(key) as mirror, paused(follower):
            assert dict(mirror) == {"colour": "blue"}


def test_a_transaction_that_reads_the_leaders_key_writes_nothing_after_its_loss(members, key):
    def lead():
        with client.txn() as txn:
            client.revoke(txn.get(election.key).lease)
            txn.put(f"{key}done", "1")

    with members.open(3) as client, client.election(key, ttl=600) as election:
        election.campaign("me")
        with pytest.raises(Conflict):
            lead()
        assert client.get(f"{key}done") is None


@each_api
def test_a_holder_learns_at_once_that_its_key_is_deleted(members, api, key):
    """The first refresh is due long after the test's timeout."""
    with members.open(api) as client, client.lock(key, ttl=3600) as lock:
        client.delete(lock.key)
        assert lock.lost.wait(TIMEOUT_SECONDS)
        assert (lock.held, lock.reason) == (False, "its key was deleted, or has expired")


@each_api
@pytest.mark.parametrize("is_deleted", [False, True])
def test_after_a_release_lost_says_whether_the_lock_was_held_to_the_end(
    members, api, key, is_deleted
):
    with members.open(api) as client, client.lock(key, ttl=3600) as lock:
        if is_deleted:
            client.delete(lock.key)
    assert lock.lost.is_set() is is_deleted


@each_api
async def test_calls_and_watches_with_short_timeouts_leave_a_paused_member(
    members, api, key, monkeypatch
):
    monkeypatch.setattr(watching, "LEADER_CHECK_INTERVAL_SECONDS", 0.3)
    servers = members.follower_first()
    with members.open(api) as writer:
        write(writer, key, "before")
        async with (
            members.open_async(api, members.urls(servers)) as patient,
            members.open_async(api, members.urls(servers), timeout=SHORT_SECONDS) as client,
            await poll(lambda: started(client.watch(key)), TIMEOUT_SECONDS) as events,
        ):
            await patient.get(key)
            with paused(servers[0]):
                write(writer, key, "after")
                assert await poll(lambda: patient.get(key), SHORT_SECONDS) is not None
                assert value_of(await poll(lambda: anext(events), 0.1)) == "after"


async def started(watch):
    while True:
        with contextlib.suppress(ClusterUnavailable):
            return await watch.__aenter__()


async def test_a_quiet_watch_outlasts_timeouts_and_compactions(members, key):
    async with (
        members.open_async(3, members.urls([members.cluster.leader()])) as client,
        client.watch(key) as events,
    ):
        await client.put(key, "first")
        assert value_of(await anext(events)) == "first"
        for _ in range(3):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(events), 0.05)
            await client.put(f"{key}other", "")
            await client.compact(await client.put(f"{key}other", ""), physical=True)
        await client.put(key, "second")
        assert value_of(await anext(events)) == "second"


@each_api
def test_a_watch_behind_a_balancer_leaves_a_paused_member(members, api, key, monkeypatch):
    """Its checks reach healthy members all the time, as the balancer has dropped that one."""
    monkeypatch.setattr(watching, "LEADER_CHECK_INTERVAL_SECONDS", 3)
    servers = members.follower_first()
    with (
        Balancer([members.port(servers[0])]) as balancer,
        members.open(api) as writer,
        members.open(api, [members.url(balancer.port)]) as client,
        ThreadPoolExecutor(1) as thread,
        client.watch(key) as events,
    ):
        # The watch takes the only connection, so the next one is opened for its check.
        balancer.use([members.port(server) for server in servers[1:]])
        event = thread.submit(next, events)
        assert balancer.has_connected.wait(TIMEOUT_SECONDS)
        with paused(servers[0]):
            write(writer, key, "after")
            assert value_of(event.result(TIMEOUT_SECONDS)) == "after"


@each_api
def test_a_first_write_succeeds_although_the_first_endpoint_is_paused(members, api, key):
    servers = members.follower_first()
    with paused(servers[0]), members.open(api, members.urls(servers), timeout=5) as client:
        write(client, key, "written")
        assert read(client, key) == "written"


@each_api
def test_reads_fail_over_from_a_member_that_stops(members, api, key):
    servers = members.follower_first()
    with members.open(api, members.urls(servers)) as client, ThreadPoolExecutor(8) as threads:
        write(client, key, "there")
        has_stopped = threading.Event()

        def read_until_stopped():
            while not has_stopped.is_set():
                assert read(client, key) == "there"

        readers = [threads.submit(read_until_stopped) for _ in range(8)]
        try:
            servers[0].terminate()
        finally:
            has_stopped.set()
            servers[0].start()
        for reader in readers:
            reader.result()


@each_api
def test_a_mirror_reloads_from_a_cluster_that_has_replaced_its_own(members, api, key):
    """The new one has the same ID, and has passed the mirror's revision when the client sees it."""
    cluster = members.cluster
    found_again(members)
    with (
        Balancer([members.port(cluster.leader())]) as balancer,
        members.open(api, [members.url(balancer.port)]) as client,
    ):
        write(client, f"{key}/old", "")
        with client.mirror(key) as mirror:
            balancer.use([0])  # Nothing can listen at this port.
            found_again(members)
            with members.open(api) as writer:
                for name in ("first", *["filler"] * 30):
                    write(writer, f"{key}/{name}", "")
            balancer.use([members.port(cluster.leader())])
            while "filler" not in mirror:
                mirror.wait()
            assert set(mirror) == {"first", "filler"}


def found_again(members):
    """Founds the cluster again, with the same flags."""
    for server in members.cluster.servers:
        server.kill()
        shutil.rmtree(server.directory / "data")
    members.cluster.start()
    members.enable_auth()
