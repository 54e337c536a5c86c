"""The link proxy on the link n1 -> n2, with a fake member behind it."""

import asyncio
import contextlib
import random
import socket

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._dial.http import HttpClient
from vard_http._peer.handshake import Handshake, encode_request
from vard_http._replica.peer_calls import PeerCalls, PeerMethod
from vard_http.embed.links import Cut, LinkProxy, Rule

LINK = [("n1", "n2")]

framed_only = pytest.mark.parametrize("network", [True], indirect=True, ids=["frames"])


class Network:
    """Connects as n1 through the proxy, and records everything that n2 receives."""

    def __init__(self, parse_frames):
        self.proxy = LinkProxy(parse_frames=parse_frames, rng=random.Random(1))
        self.listeners = {name: socket.create_server(("127.0.0.1", 0)) for name in ("n1", "n2")}
        self.received = b""
        self._data_arrived = asyncio.Event()

    async def connect(self, stream=""):
        reader, writer = await asyncio.open_connection(*self.listeners["n2"].getsockname())
        source_url = "http://{}:{}".format(*self.listeners["n1"].getsockname())
        writer.write(encode_request(Handshake(1, 1, 2, (source_url,), stream=stream), "h"))
        return reader, writer

    async def deliver(self, writer, text):
        """Sends one frame and waits until n2 has it."""
        writer.write(frame(text))
        await self.wait_for(frame(text))

    async def serve(self, reader, writer):
        with contextlib.suppress(OSError):
            while data := await reader.read(1000):
                self.received += data
                self._data_arrived.set()
        writer.close()

    async def wait_for(self, data):
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while data not in self.received:
                self._data_arrived.clear()
                await self._data_arrived.wait()


@pytest.fixture(params=[False, True], ids=["bytes", "frames"])
async def network(request):
    network = Network(parse_frames=request.param)
    server = await asyncio.start_server(network.serve, "127.0.0.1", 0)
    for name, listener in network.listeners.items():
        await network.proxy.listen(name, listener, server.sockets[0].getsockname()[1])
    yield network
    await network.proxy.close()
    server.close()


def frame(text):
    return len(text).to_bytes(4, "big") + text.encode()


async def wait_closed(reader):
    async with asyncio.timeout(TIMEOUT_SECONDS):
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read() == b""


async def assert_silent(reader):
    """Checks that the connection stays open and idle for a moment."""
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(reader.read(1), 0.1)


async def test_a_healthy_link_forwards_the_handshake_and_the_data(network):
    _, writer = await network.connect()
    await network.deliver(writer, "one")
    assert network.received.startswith(b"GET /vard/raft")


@framed_only
async def test_frames_are_reassembled_and_counted(network):
    _, writer = await network.connect()
    writer.write(frame("one") + frame("two")[:3])
    writer.write(frame("two")[3:])
    await network.wait_for(frame("one") + frame("two"))
    assert network.proxy.frames == 2


@pytest.mark.parametrize("how", Cut)
async def test_cutting_the_reverse_link_has_no_effect(network, how):
    network.proxy.cut([("n2", "n1")], how)
    _, writer = await network.connect()
    await network.deliver(writer, "one")


async def test_a_cut_also_holds_back_the_calls_of_a_member(network):
    _, writer = await network.connect()
    await network.deliver(writer, "one")
    network.proxy.cut(LINK, Cut.STALL)
    url = "http://{}:{}".format(*network.listeners["n2"].getsockname())
    async with contextlib.aclosing(HttpClient(None)) as http:
        calls = PeerCalls(http, 1, 1, lambda: 0, lambda _: [url])
        calling = asyncio.create_task(calls.call(2, PeerMethod(b"/call", int, int), 0))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(network.wait_for(b"POST /call"), 0.1)
        network.proxy.heal()
        await network.wait_for(b"POST /call")
        calling.cancel()


async def test_drop_discards_data_and_resets_the_connection_on_healing(network):
    reader, writer = await network.connect()
    await network.deliver(writer, "one")
    network.proxy.cut(LINK, Cut.DROP)
    writer.write(frame("two"))
    await assert_silent(reader)
    network.proxy.heal()
    await wait_closed(reader)
    _, writer = await network.connect()
    await network.deliver(writer, "three")
    assert frame("two") not in network.received


async def test_drop_spares_a_connection_that_lost_nothing(network):
    _, writer = await network.connect()
    await network.deliver(writer, "one")
    network.proxy.cut(LINK, Cut.DROP)
    network.proxy.heal()
    writer.write(frame("two"))
    await network.wait_for(frame("one") + frame("two"))


async def test_drop_forwards_no_new_connection(network):
    network.proxy.cut(LINK, Cut.DROP)
    reader, _ = await network.connect()
    await assert_silent(reader)
    assert network.received == b""
    network.proxy.heal()
    await wait_closed(reader)


async def test_reset_closes_existing_and_new_connections(network):
    reader, writer = await network.connect()
    await network.deliver(writer, "one")
    network.proxy.cut(LINK, Cut.RESET)
    await wait_closed(reader)
    reader, _ = await network.connect()
    await wait_closed(reader)
    network.proxy.heal()
    _, writer = await network.connect()
    await network.deliver(writer, "two")


async def test_stall_holds_everything_until_healing(network):
    reader, writer = await network.connect()
    await network.deliver(writer, "one")
    network.proxy.cut(LINK, Cut.STALL)
    writer.write(frame("two"))
    _, new_writer = await network.connect()
    new_writer.write(frame("three"))
    await assert_silent(reader)
    assert network.received.endswith(frame("one"))
    network.proxy.heal()
    await network.wait_for(frame("two"))
    await network.wait_for(frame("three"))


@framed_only
async def test_loss_drops_whole_frames(network):
    network.proxy.set_rule(LINK, Rule(loss=0.5))
    _, writer = await network.connect()
    frames = [frame(f"number {number}.") for number in range(100)]
    # The end marker is repeated, because any copy of it may be lost.
    writer.write(b"".join(frames) + frame("end") * 50)
    await network.wait_for(frame("end"))
    arrived = [sent for sent in frames if sent in network.received]
    assert 20 < len(arrived) < 80
    assert b"".join(arrived) in network.received


@framed_only
async def test_a_bulk_connection_keeps_its_flow_control_and_ends_at_a_loss(network):
    reader, writer = await network.connect(stream="1a")
    writer.write(frame("unfinished")[:-1])
    await network.wait_for(b"unfinishe")
    assert b"X-Vard-Stream: new" in network.received
    network.proxy.set_rule(LINK, Rule(loss=1))
    writer.write(b"d")
    await wait_closed(reader)


@framed_only
async def test_delay_keeps_the_order(network):
    network.proxy.set_rule(LINK, Rule(delay=0.02, jitter=0.02))
    _, writer = await network.connect()
    frames = b"".join(frame(f"number {number}.") for number in range(20))
    started = asyncio.get_running_loop().time()
    writer.write(frames)
    await network.wait_for(frames)
    assert asyncio.get_running_loop().time() - started >= 0.02
