"""The outcome of vard requests across leader changes, auth and quota."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from tests.harness.in_process.http_api import running_replica
from tests.harness.in_process.replicas import (
    Network,
    make_replica,
    new_storage,
    propose,
    put,
    wait_until_ready,
)
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from vard_http._api.vard.codec import Request
from vard_http._api.vard.requests import RequestProposer
from vard_http._replica import ServerReplica
from vard_http._statemachine.v2 import Set
from vard_http._storage import open_storage
from vard_http.raft import InstallSnapshot, Settings

ALICE = b"a" * 16

RELAXED_TIMEOUTS = Settings(heartbeat_interval=25, election_timeout=250)
"""These timeouts are long enough that a busy machine causes no unwanted election."""


def submit(requests: RequestProposer, request: Request) -> asyncio.Future[bytes | None]:
    """Returns a future of the response text: b"" for no response, None for a closed connection."""
    future: asyncio.Future[bytes | None] = asyncio.get_running_loop().create_future()
    requests.submit(
        ALICE, request, lambda frame: future.set_result(None if frame is None else frame[4:])
    )
    return future


class Trio:
    """An in-process cluster of three members, each with its RequestProposer."""

    def __init__(self, directory: Path, *, timeout: float = TIMEOUT_SECONDS) -> None:
        self.network = Network()
        self.nodes = [
            make_replica(
                new_storage(directory / f"{me}", me, 3),
                self.network,
                settings=RELAXED_TIMEOUTS,
                timeout=timeout,
                snapshot_count=50,
                catch_up_entries=5,
            )
            for me in (1, 2, 3)
        ]
        self.requests = {node.me: RequestProposer(node) for node in self.nodes}

    @property
    def leader(self) -> ServerReplica:
        return max((node for node in self.nodes if node.is_leader), key=lambda node: node.term)

    def others(self, node: ServerReplica) -> list[ServerReplica]:
        return [other for other in self.nodes if other is not node]

    async def submit_to_leader(self, request: Request) -> bytes | None:
        """Submits a request to the current leader, retrying until one responds."""
        while True:
            await until(lambda: any(node.is_leader for node in self.nodes))
            response = await submit(self.requests[self.leader.me], request)
            if response is not None and not response.startswith(b"NotLeader"):
                return response

    async def another_leader(self, before: ServerReplica) -> ServerReplica:
        """Partitions the leader and waits until another one is elected."""
        self.network.cut.add(before.me)
        await until(lambda: any(node.is_leader for node in self.others(before)))
        return next(node for node in self.others(before) if node.is_leader)


@pytest_asyncio.fixture
async def trio(tmp_path: Path) -> AsyncIterator[Trio]:
    trio = Trio(tmp_path)
    for node in trio.nodes:
        node.start()
    await wait_until_ready(*trio.nodes)
    yield trio
    trio.network.cut.clear()
    for node in trio.nodes:
        await node.stop()


async def test_only_the_leader_serves_requests(trio: Trio) -> None:
    leader = trio.leader
    responses = [
        await submit(trio.requests[node.me], Request(3, "get", b"a")) for node in trio.nodes
    ]
    assert responses == [
        b"Response 3 a - -" if node is leader else b"NotLeader 3" for node in trio.nodes
    ]


async def test_a_leader_rejects_requests_during_a_leadership_transfer(trio: Trio) -> None:
    old = trio.leader
    old.raft.transfer_leadership()
    assert await submit(trio.requests[old.me], Request(1, "put", b"a", b"x")) == b"NotLeader 1"
    await until(lambda: not old.is_leader)
    assert await trio.submit_to_leader(Request(1, "get", b"a")) == b"Response 1 a - -"


async def test_a_request_lost_in_a_leader_change_is_not_applied(trio: Trio) -> None:
    old = trio.leader
    trio.network.cut.add(old.me)
    pending = submit(trio.requests[old.me], Request(1, "put", b"a", b"x"))
    new = await trio.another_leader(old)
    await propose(new)
    assert not pending.done()
    trio.network.cut.clear()
    assert await pending == b"NotLeader 1"
    assert await trio.submit_to_leader(Request(1, "put", b"a", b"x")) == b"Response 1 a x -"


async def test_a_request_that_survives_a_leader_change_is_applied_once(trio: Trio) -> None:
    old = trio.leader
    pending = submit(trio.requests[old.me], Request(1, "cas", b"a", b"x"))
    await asyncio.sleep(0)  # lets the Ready cycle append and send the entry
    new = await trio.another_leader(old)
    assert await trio.submit_to_leader(Request(1, "cas", b"a", b"x")) == b"Response 1 a x -"
    await propose(new, put(b"y", b"/1/a"))
    trio.network.cut.clear()
    assert await pending == b"Response 1 a x -"
    assert await trio.submit_to_leader(Request(1, "cas", b"a", b"x")) == b"Response 1 a x -"
    assert await trio.submit_to_leader(Request(2, "get", b"a")) == b"Response 2 a y y"


@pytest.mark.parametrize("retried", [False, True])
async def test_an_installed_snapshot_resolves_a_pending_request(trio: Trio, retried: bool) -> None:
    old = trio.leader
    trio.network.cut.add(old.me)
    pending = submit(trio.requests[old.me], Request(1, "put", b"a", b"x"))
    new = await trio.another_leader(old)
    if retried:
        await trio.submit_to_leader(Request(1, "put", b"a", b"x"))
    for _ in range(6):
        await asyncio.gather(*(propose(new) for _ in range(20)))
    await until(lambda: new.raft.state.snapshot.index > old.raft.state.log.last_index + 5)
    trio.network.cut.clear()
    assert await pending == (b"Response 1 a x -" if retried else b"NotLeader 1")
    assert any(isinstance(message, InstallSnapshot) for _, _, message in trio.network.sent)
    assert old.machine.clients.entries() == new.machine.clients.entries()


async def test_without_a_quorum_the_request_times_out(tmp_path: Path) -> None:
    trio = Trio(tmp_path, timeout=1)
    for node in trio.nodes:
        node.start()
    await wait_until_ready(*trio.nodes)
    leader = trio.leader
    trio.network.cut.update(node.me for node in trio.nodes)
    assert await submit(trio.requests[leader.me], Request(1, "get", b"a")) is None
    trio.network.cut.clear()
    for node in trio.nodes:
        await node.stop()


async def test_cached_outputs_survive_a_restart(tmp_path: Path) -> None:
    for start in range(3):
        storage = (
            new_storage(tmp_path / "data") if start == 0 else open_storage(tmp_path / "data", None)
        )
        node = make_replica(storage, snapshot_count=10)
        node.start()
        await wait_until_ready(node)
        assert (
            await submit(RequestProposer(node), Request(7, "cas", b"a", b"x"))
            == b"Response 7 a x -"
        )
        if start == 1:
            await asyncio.gather(*(propose(node) for _ in range(20)))
            await until(lambda node=node: node.raft.state.snapshot.index > 10)  # type: ignore[misc]  # mypy cannot type the default
        await node.stop()


async def test_requests_need_the_permissions_of_the_guest_role(tmp_path: Path) -> None:
    async with running_replica() as node:
        role = {"role": "guest", "permissions": {"kv": {"read": ["/*"], "write": ["/open/*"]}}}
        for path, value in (
            (b"/2/roles/guest", json.dumps(role).encode()),
            (b"/2/enabled", b"true"),
        ):
            await propose(node, Set(0, path, value))
        requests = RequestProposer(node)
        responses = [
            await submit(requests, Request(1, "get", b"a")),
            await submit(requests, Request(2, "put", b"a", b"x")),
            await submit(requests, Request(3, "put", b"//open/a", b"x")),
        ]
        await propose(node, Set(0, b"/2/roles/guest", b'{"role":"guest"}'))
        responses.append(await submit(requests, Request(4, "get", b"a")))
    rejection = b"it requires user authentication"
    assert responses == [
        b"Response 1 a - -",
        b"Error 2 a: " + rejection,
        b"Response 3 //open/a x -",
        b"Error 4 a: " + rejection,
    ]


async def test_writes_over_the_quota_are_rejected() -> None:
    async with running_replica() as node:
        requests = RequestProposer(node)
        await submit(requests, Request(1, "put", b"a", b"x"))
        node.quota.limit = node.store.size
        node.quota.refresh()
        responses = [
            await submit(requests, Request(2, "put", b"b", b"y")),
            await submit(requests, Request(3, "cas", b"a", b"y", b"x")),
            await submit(requests, Request(4, "get", b"a")),
            await submit(requests, Request(5, "del", b"a")),
        ]
    assert responses == [
        b"Error 2 b: there is no space left",
        b"Error 3 a: there is no space left",
        b"Response 4 a x x",
        b"Response 5 a - x",
    ]


@pytest.mark.parametrize("full", ["quota", "memory"])
async def test_a_full_member_rejects_new_keys_but_confirms_a_retried_write(full):
    async with running_replica() as node:
        requests = RequestProposer(node)
        first = await submit(requests, Request(1, "put", b"a", b"x"))
        if full == "quota":
            node.quota.limit = node.store.size
            node.quota.refresh()
        else:
            node.key_memory.is_enforced = True
            node.key_memory.limit.limit_bytes = 1
        assert await submit(requests, Request(1, "put", b"a", b"x")) == first
        assert (await submit(requests, Request(2, "put", b"b", b"y"))).startswith(b"Error 2 b")
        assert await submit(requests, Request(3, "del", b"a")) == b"Response 3 a - x"
