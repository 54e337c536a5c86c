"""Tests of for further bugs in the unverified shim (Shim.ml) of Verdi's vard store."""

import asyncio
import shutil
from pathlib import Path

import pytest

from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.in_process.http_api import listening, make_service, running_replica
from tests.harness.in_process.raft import drain_ready, entries, server
from tests.harness.in_process.replicas import (
    SLOW_ELECTIONS,
    Network,
    make_replica,
    new_storage,
    propose,
    start_with_first_as_leader,
)
from tests.harness.waiting import until
from tests.simulated.fuzz.http_connection import drive
from tests.simulated.known_bugs.crashes import values
from tests.simulated.known_bugs.members import GET, send_raw, single_member, write
from vard_http._statemachine.v2 import Event
from vard_http._storage import open_storage
from vard_http.raft import (
    NORMAL,
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    Configuration,
    InstallSnapshot,
    Proposal,
    Propose,
    SnapshotMeta,
)
from vard_http.raft.messages import ReadIndex, RequestVote, RequestVoteReply

pytestmark = pytest.mark.ci


async def test_vard_an_empty_snapshot_stops_the_node(tmp_path: Path) -> None:
    """vard: a crash before the first byte of a snapshot leaves an empty file, which it cannot load.

    Here: the same, whenever a crash meets a snapshot that has just begun.
    """
    data = tmp_path / "data"
    async with single_member(data) as node:
        written = await write(node, 3)
    storage = open_storage(data, None)
    storage.recover()
    storage.begin_snapshot(SnapshotMeta(5, 1, Configuration((1,))))
    crashed = shutil.copytree(data, tmp_path / "crashed")
    storage.close()
    async with single_member(crashed) as again:
        assert values(again.store, b"/1/w") == written


async def test_vard_two_restarts_without_a_snapshot_between_lose_writes(tmp_path: Path) -> None:
    """vard, Shim.ml: the log is truncated on open, before the recovered state is written again.

    Here: acknowledged writes would survive one crash and not the second.
    """
    data = tmp_path / "0"
    written: dict[bytes, bytes] = {}
    for restart in range(4):
        async with single_member(data) as node:
            assert values(node.store, b"/1/w") == written
            written |= await write(node, 3, first=3 * restart)
            data = shutil.copytree(data, tmp_path / f"{restart + 1}")


@pytest.mark.parametrize(
    "message",
    [
        Propose((Proposal(NORMAL, b"x"),)),
        ReadIndex(1),
        RequestVote(1, 0, 0),
        RequestVote(2, 0, 0, pre_vote=True),
        RequestVoteReply(1, False),
        AppendEntriesReply(1, True, 1),
        AppendEntries(0, 0, 0, (), 0),
    ],
    ids=lambda message: type(message).__name__,
)
def test_vard_traffic_to_a_follower_resets_its_election_timer(message: AnyMessage) -> None:
    """vard, Shim.ml: select's timeout restarts with every packet, from any sender.

    Here: a follower whose clients are busy would never notice that its leader has gone.
    """
    raft = server(term=1, log=entries(1, 1))
    deadline = raft.deadline()
    for now in range(100, deadline, 100):
        raft.tick(now)
        raft.step(3, message)
        drain_ready(raft)
        assert raft.deadline() <= deadline
    raft.tick(deadline)
    assert raft.state.role.name == "PRE_CANDIDATE"


async def test_vard_a_silent_client_blocks_the_node() -> None:
    """vard, Shim.ml: a client's request is read to its end before anything else is done.

    Here: a client that sends half a request would block the member.
    """
    async with running_replica() as node, listening(make_service(node)) as port:
        halves = (
            b"",
            b"G",
            request_bytes("PUT", "/v2/keys/a", {"Content-Type": FORM}, b"value")[:-1],
        )
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in halves]
        for (_, writer), data in zip(silent, halves, strict=True):
            writer.write(data)
        for _ in range(5):
            assert (await send_raw(port, GET % b"a?quorum=true")).startswith(b"HTTP/1.1 404 ")
            assert isinstance(await propose(node), Event)
        for _, writer in silent:
            writer.close()


@pytest.mark.parametrize("parameter", ["waitIndex", "prevIndex", "ttl"])
def test_vard_a_huge_request_id_crashes_the_node(parameter: str) -> None:
    """vard, Shim.ml: it calls `int_of_string` on a client's request ID.

    Here: one number would crash the member.
    """
    body = parameter.encode() + b"=" + b"9" * 5000
    request = request_bytes("PUT", "/v2/keys/a", {"Content-Type": FORM}, body)
    result = drive([request, GET % b"a"])
    assert result.responses.startswith(b"HTTP/1.1 400 ")
    assert len(result.seen) == 2


async def test_vard_a_junk_packet_crashes_the_node(tmp_path: Path) -> None:
    """vard, Shim.ml: it calls `Marshal.from_bytes` on any packet that arrives.

    Here: a forwarded proposal enters the log, so junk would crash every member on every start.
    tests/simulated/fuzz/peers.py covers untrusted input on the peer port.
    """
    async with single_member(tmp_path / "data") as node:
        for junk in (b"", b"\xff" * 8, b"\xff" * 8 + b"junk", bytes(100)):
            node.raft_loop.receive(2, Propose((Proposal(NORMAL, junk),)))
        assert isinstance(await propose(node), Event)
        assert not node.finished.done()
    async with single_member(tmp_path / "data") as again:
        assert again.store.peek(b"/1/k") is not None


async def test_vard_a_follower_that_missed_800_writes_never_catches_up(
    tmp_path: Path,
) -> None:
    """vard: the whole suffix goes into one datagram, which is too large from about 800 entries on.

    Here: a member that was away for some minutes would be lost to the cluster for good.
    """
    network = Network()
    nodes = [
        make_replica(new_storage(tmp_path / f"{me}", me, 3), network, settings=SLOW_ELECTIONS)
        for me in (1, 2, 3)
    ]
    await start_with_first_as_leader(nodes)
    away = next(node for node in nodes if not node.is_leader)
    others = [node for node in nodes if node is not away]
    network.cut.add(away.me)
    for _ in range(8):
        await asyncio.gather(*(propose(others[0]) for _ in range(100)))
    missed = others[0].store.index - away.store.index
    network.cut.clear()
    network.sent.clear()
    await until(lambda: len({node.machine.digest() for node in nodes}) == 1)
    assert missed >= 800
    assert not any(isinstance(message, InstallSnapshot) for _, _, message in network.sent)
    for node in nodes:
        await node.stop()
