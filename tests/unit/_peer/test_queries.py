"""Checks that a reply reaches only its own query, and that only willing peers get queries."""

import asyncio

import pytest

from tests.harness.in_process.peer import Server
from tests.harness.waiting import until
from vard_http._peer.codec import FrameDecoder, FrameError, Query, Reply, encode_frame
from vard_http._peer.queries import MAX_QUERY_BYTES


@pytest.fixture
async def link(request):
    """Yields a connected `Peer`, and the server that it leads to."""
    sender = Server(1)
    receiver = Server(2, serves_queries=getattr(request, "param", True))
    await receiver.listen()
    sender.transport.set_peers({2: [receiver.url]})
    await sender.send_probe(2)
    yield sender.transport.peers[2], receiver
    await sender.close()
    await receiver.close()


async def test_replies_may_come_in_any_order_and_after_their_caller_has_left(link):
    peer, receiver = link
    bodies = (b"first", b"abandoned", b"last")
    first, abandoned, last = [asyncio.create_task(peer.queries.ask(b"/", body)) for body in bodies]
    received = [await receiver.queries.get() for _ in bodies]
    abandoned.cancel()
    for body, reply in reversed(received):
        reply.set_result(body.upper())
    assert ((await first).body, (await last).body) == (b"FIRST", b"LAST")
    assert peer.disconnects == 0


async def test_a_query_ends_with_its_connection_at_both_ends_and_is_not_repeated(link):
    peer, receiver = link
    lost = asyncio.create_task(peer.queries.ask(b"/", b"lost"))
    _, reply_to_lost = await receiver.queries.get()
    receiver.guard.close()
    with pytest.raises(ConnectionError):
        await lost
    await until(lambda: peer.queries is not None)
    later = asyncio.create_task(peer.queries.ask(b"/", b"later"))
    body, reply_to_later = await receiver.queries.get()
    reply_to_later.set_result(b"fresh")
    assert reply_to_lost.cancelled()
    assert (body, (await later).body) == (b"later", b"fresh")


@pytest.mark.parametrize("link", [False], indirect=True)
async def test_a_peer_that_does_not_announce_queries_gets_none(link):
    peer, _ = link
    assert peer.queries is None


async def test_a_query_that_would_delay_heartbeats_is_not_accepted(link):
    peer, _ = link
    assert peer.queries.accepts(bytes(MAX_QUERY_BYTES))
    assert not peer.queries.accepts(bytes(MAX_QUERY_BYTES + 1))


async def test_no_query_is_accepted_behind_one_that_has_no_reply(link):
    peer, receiver = link
    unanswered = asyncio.create_task(peer.queries.ask(b"/", b"first"))
    _, reply = await receiver.queries.get()
    assert not peer.queries.accepts(b"retry")
    reply.set_result(b"late")
    await unanswered
    assert peer.queries.accepts(b"next")


@pytest.mark.parametrize("content", [Query(1, b"/", b""), Reply(1, 200, b"")])
def test_a_frame_is_invalid_on_a_connection_that_does_not_carry_it(content):
    with pytest.raises(FrameError):
        list(FrameDecoder({int: print}).feed(encode_frame(content)))
