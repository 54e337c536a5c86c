"""Tests of where the transport connects, which peers it accepts, and member removal."""

import asyncio
import math
import socket

import pytest

from tests.harness.in_process.peer import CLUSTER, Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from vard_http._peer import Handshake, HandshakeRejected, check, codec, outbound
from vard_http._peer.outbound import Peer
from vard_http.raft.messages import NORMAL, AppendEntries, AppendEntriesReply, Entry, TimeoutNow

PROBE = TimeoutNow(1)
REPLY = AppendEntriesReply(1, success=True, index=1)
ENTRIES = AppendEntries(1, 0, 0, (Entry(1, 1, NORMAL, b"secret"),), 0)


@pytest.fixture
async def pair():
    """Yields two listening servers with the ids 1 and 2."""
    servers = (Server(1), Server(2))
    for server in servers:
        await server.listen()
    yield servers
    for server in servers:
        await server.close()


@pytest.fixture
def dead_url():
    """Yields the URL of a port that is bound but does not listen, so connections are refused."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{reserved.getsockname()[1]}"


@pytest.mark.parametrize("moved", [False, True], ids=["receiver just joined", "sender has moved"])
async def test_a_peer_at_an_unknown_url_gets_replies_on_its_own_connection(pair, dead_url, moved):
    sender, receiver = pair
    receiver.transport.set_peers({1: [dead_url]} if moved else {})
    sender.transport.set_peers({1: [sender.url], 2: [receiver.url]})
    await sender.send_probe(2)
    assert await receiver.received.get() == (1, PROBE)
    receiver.transport.send([(1, REPLY)])
    assert await sender.received.get() == (2, REPLY)


async def test_a_message_from_a_restarted_peer_ends_the_backoff(pair, dead_url, monkeypatch):
    waiting, restarted = pair
    backing_off = asyncio.Event()
    back_off = Peer._back_off

    async def back_off_forever(peer, _seconds):
        backing_off.set()
        await back_off(peer, 10 * TIMEOUT_SECONDS)

    monkeypatch.setattr(Peer, "_back_off", back_off_forever)
    waiting.transport.set_peers({2: [dead_url]})
    await backing_off.wait()
    for server in pair:
        server.transport.set_peers({1: [waiting.url], 2: [restarted.url]})
    await waiting.send_probe(2)
    assert await restarted.received.get() == (1, PROBE)


async def test_a_handshake_with_a_members_id_does_not_redirect_its_entries(pair, dead_url):
    """Without TLS any client can send such a handshake. The real member 3 is down."""
    member, _ = pair
    member.transport.set_peers({1: [member.url], 3: [dead_url]})
    impostor = Server(3)
    await impostor.listen()
    try:
        impostor.transport.set_peers({1: [member.url], 3: [impostor.url]})
        await impostor.send_probe(1)
        await member.received.get()
        assert member.transport.peers[3].urls == (dead_url,)
        member.transport.send([(3, ENTRIES), (3, REPLY)])
        assert await impostor.received.get() == (1, REPLY)
        assert not impostor.accepted
    finally:
        await impostor.close()


async def test_an_inbound_connection_gets_no_replies_after_its_member_is_removed(pair):
    sender, receiver = pair
    sender.transport.set_peers({1: [sender.url], 2: [receiver.url]})
    await sender.send_probe(2)
    await receiver.received.get()
    receiver.transport.set_peers({}, removed=[1])
    assert receiver.transport.send([(1, REPLY)]) == 0


async def test_a_removed_member_is_notified_when_it_connects(pair):
    sender, receiver = pair
    receiver.removed = frozenset({1})
    sender.transport.set_peers({2: [receiver.url]})
    await asyncio.wait_for(sender.was_removed.wait(), TIMEOUT_SECONDS)


async def test_a_member_that_is_removed_while_connected_is_notified(pair):
    sender, receiver = pair
    sender.transport.set_peers({2: [receiver.url]})
    await sender.send_probe(2)
    await receiver.received.get()
    receiver.removed = frozenset({1})
    await sender.send_probe(2)
    await asyncio.wait_for(sender.was_removed.wait(), TIMEOUT_SECONDS)
    assert receiver.received.empty()


async def test_a_connection_survives_a_change_of_urls(pair, dead_url):
    sender, receiver = pair
    sender.transport.set_peers({2: [receiver.url]})
    await sender.send_probe(2)
    since = sender.transport.active_since(2)
    sender.transport.set_peers({2: [dead_url]})
    await sender.send_probe(2)
    assert [await receiver.received.get() for _ in range(2)] == [(1, PROBE)] * 2
    assert sender.transport.active_since(2) == since


async def test_new_urls_are_used_when_the_old_ones_fail(pair, dead_url):
    sender, receiver = pair
    sender.transport.set_peers({2: [dead_url]})
    await asyncio.sleep(0)  # This lets the first connection attempt start.
    sender.transport.set_peers({2: [receiver.url]})
    await sender.send_probe(2)
    assert await receiver.received.get() == (1, PROBE)


@pytest.mark.parametrize(
    ("handshake", "status"),
    [
        pytest.param(Handshake(0xD, 2, 1), 412, id="other cluster"),
        pytest.param(Handshake(CLUSTER, 2, 3), 412, id="other target"),
        pytest.param(Handshake(CLUSTER, 9, 1), 410, id="removed source"),
        pytest.param(Handshake(CLUSTER, 1, 1), 412, id="source is the target"),
        pytest.param(Handshake(CLUSTER, 0, 1), 412, id="source is zero"),
    ],
)
def test_a_handshake_with_wrong_ids_is_rejected(handshake, status):
    with pytest.raises(HandshakeRejected) as rejected:
        check(handshake, cluster_id=CLUSTER, me=1, removed=frozenset({9}))
    assert rejected.value.status == status


async def test_large_messages_get_a_frame_each_and_small_ones_overtake_them(pair, monkeypatch):
    """In one frame, the large messages would exceed the receiver's limit."""
    monkeypatch.setattr(codec, "MAX_FRAME_BYTES", 3 << 20)
    sender, receiver = pair
    sender.transport.set_peers({2: [receiver.url]})
    await sender.send_probe(2)
    await receiver.received.get()
    large = [AppendEntries(1, n - 1, 1, (Entry(n, 1, 0, bytes(2 << 20)),), 0) for n in range(2, 17)]
    small = TimeoutNow(2)
    sender.transport.send([(2, message) for message in (*large, small)])
    arrived = [
        (await asyncio.wait_for(receiver.received.get(), TIMEOUT_SECONDS))[1] for _ in range(16)
    ]
    assert [message for message in arrived if message != small] == large
    assert arrived.index(small) < 15


async def test_a_heartbeat_skips_the_stream_only_after_all_entries_have_arrived(pair, monkeypatch):
    sender, receiver = pair
    heartbeat = AppendEntries(1, 1, 1, (), 0)
    monkeypatch.setattr(outbound, "IDLE_STREAM_SECONDS", math.inf)
    sender.transport.set_peers({2: [receiver.url]})
    await sender.send_probe(2)
    stream = sender.transport.peers[2].stream

    async def uses_stream(*earlier):
        await until(lambda: not stream.backlog)
        sender.transport.send([(2, message) for message in earlier])
        backlog = stream.backlog
        sender.transport.send([(2, heartbeat)])
        return stream.backlog > backlog

    assert await uses_stream(ENTRIES)
    assert not await uses_stream()
    assert await uses_stream(ENTRIES)
    # An idle stream still gets one now and then, or its stall would go unnoticed.
    monkeypatch.setattr(outbound, "IDLE_STREAM_SECONDS", 0)
    assert await uses_stream()
