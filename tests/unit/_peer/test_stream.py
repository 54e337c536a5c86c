"""Tests that a stream delivers each frame once, however its connections break."""

import asyncio
from math import inf
from random import Random

import pytest

from tests.harness.in_process.peer import Server
from tests.harness.proxy import Proxy
from tests.harness.tiers import first_in_smoke
from tests.harness.waiting import until
from vard_http._peer import outbound
from vard_http._peer.incoming_streams import IncomingStreams
from vard_http._peer.stream import MIN_WINDOW_BYTES, OutgoingStream
from vard_http.raft import NORMAL, Proposal, Propose


@pytest.mark.parametrize("seed", first_in_smoke(range(20)))
def test_the_bytes_arrive_in_order_whatever_is_acknowledged_or_lost(seed):
    rng = Random(seed)
    stream = OutgoingStream("id", 0)
    added, in_transit, arrived = bytearray(), bytearray(), bytearray()
    now = 0.0
    while len(added) < 500_000 or stream.backlog:
        now += rng.choice((0, 0.001, 0.2, 6))
        if len(added) < 500_000:
            frame = rng.randbytes(rng.choice((1, 100, 70_000)))
            added += frame
            stream.add(frame)
        in_transit += b"".join(stream.take(now))
        count = rng.randrange(40_000)
        arrived += in_transit[:count]
        del in_transit[:count]
        stream.acknowledge(rng.choice((len(arrived), len(arrived) - 9, 1 << 60)), now)
        if rng.random() < 0.2:
            in_transit.clear()
            assert not stream.rewind(len(added) + 1, 0)
            assert stream.rewind(len(arrived), 0)
    assert arrived == added


def test_discarding_spares_proposals_and_a_frame_that_has_begun():
    stream = OutgoingStream("id", 0)
    stream.add(bytes(MIN_WINDOW_BYTES) + b"rest ", discardable=True)
    stream.add(b"entries ", discardable=True)
    stream.add(b"proposal")
    stream.take(0)
    stream.discard_unsent()
    stream.acknowledge(MIN_WINDOW_BYTES, 0)
    assert b"".join(stream.take(0)) == b"rest proposal"


def proposal(data):
    return Propose((Proposal(NORMAL, data),))


class Throttle(Proxy):
    """Limits the rate toward the server, and resets a connection after `break_every` bytes."""

    read_bytes = 8192
    bytes_per_second = 2_000_000
    break_every = inf
    breaks = 0
    _passed = 0

    async def forward(self, connection, writer, data):
        if writer is connection.server:
            await asyncio.sleep(len(data) / self.bytes_per_second)
            self._passed += len(data)
        await super().forward(connection, writer, data)
        if self._passed >= self.break_every:
            self._passed = 0
            self.breaks += 1
            connection.reset()


@pytest.fixture
async def link():
    """Yields a sender, a proxy of 2 MB/s, and the receiver behind it."""
    sender, receiver = Server(1), Server(2)
    await receiver.listen()
    with Throttle(int(receiver.url.rpartition(":")[2])) as proxy:
        sender.transport.set_peers({2: [proxy.url]})
        await until(lambda: sender.transport.can_send(2))
        yield sender.transport, proxy, receiver
        await sender.close()
        await receiver.close()


async def test_proposals_arrive_once_although_no_connection_lasts_for_a_whole_one(link):
    transport, proxy, receiver = link
    proxy.break_every = 150_000
    messages = [proposal(bytes(size)) for size in (1, 200_000, 2, 300_000, 3)]
    transport.send([(2, message) for message in messages])
    assert not transport.can_send(2), "further proposals wait where they can time out"
    assert [(await receiver.received.get())[1] for _ in messages] == messages
    assert proxy.breaks >= 3


async def test_a_restarted_receiver_gets_no_proposal_again(link):
    transport, proxy, receiver = link
    transport.send([(2, proposal(b"first")), (2, proposal(bytes(5_000_000)))])
    await receiver.received.get()
    receiver.guard.streams = IncomingStreams()
    proxy.reset_connections()
    await until(lambda: transport.peers[2].disconnects and transport.can_send(2))
    transport.send([(2, proposal(b"next"))])
    assert await receiver.received.get() == (1, proposal(b"next"))


async def test_a_connection_that_a_proxy_has_stopped_forwarding_is_closed(link, monkeypatch):
    transport, proxy, _ = link
    monkeypatch.setattr(outbound, "STALL_SECONDS", 0.01)
    proxy.reset_connections()
    await until(lambda: transport.peers[2].disconnects and transport.can_send(2))
    proxy.bytes_per_second = 1e-3
    transport.send([(2, proposal(b"stuck"))])
    await until(lambda: transport.peers[2].disconnects == 2)
