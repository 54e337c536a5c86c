"""Who is called, who may call, and how a removed server learns of its removal."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from tests.harness.timeouts import PATIENCE
from vard_http.peer import (
    Handshake,
    HandshakeGuard,
    HandshakeRejected,
    PeerListener,
    Transport,
    check,
    codec,
)
from vard_http.raft.messages import (
    NORMAL,
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    Entry,
    TimeoutNow,
)

CLUSTER = 0xC
ANSWER = AppendEntriesReply(1, success=True, index=1)
ENTRIES = AppendEntries(1, 0, 0, (Entry(1, 1, NORMAL, b"secret"),), 0)


class Server:
    """One end: a transport, and a listener that takes messages and knows who was removed."""

    def __init__(self, me: int) -> None:
        self.me = me
        self.transport = Transport(CLUSTER, me)
        self.transport.on_reply = self.hear
        self.received: asyncio.Queue[tuple[int, AnyMessage]] = asyncio.Queue()
        self.removed: frozenset[int] = frozenset()
        self.callers: list[int] = []
        self.url = ""
        self._listener: asyncio.Server | None = None

    async def listen(self) -> None:
        loop = asyncio.get_running_loop()
        refusals = HandshakeGuard()
        self._listener = await loop.create_server(
            lambda: PeerListener(
                self.hear,
                self._welcome,
                asyncio.Protocol,
                refusals,
                lambda source, size: None,
            ),
            "127.0.0.1",
            0,
        )
        host, port = self._listener.sockets[0].getsockname()
        self.url = f"http://{host}:{port}"

    def hear(self, source: int, message: AnyMessage) -> None:
        self.received.put_nowait((source, message))

    async def close(self) -> None:
        await self.transport.close()
        if self._listener is not None:
            self._listener.close()

    async def say(self, to: int) -> None:
        """Send a message, once there is a connection."""
        while self.transport.active_since(to) is None:  # noqa: ASYNC110 - nobody is told
            await asyncio.sleep(0.001)
        self.transport.send([(to, TimeoutNow(1))])

    def _welcome(self, handshake: Handshake, line: asyncio.Transport) -> None:
        check(handshake, cluster_id=CLUSTER, me=self.me, removed=self.removed)
        self.callers.append(handshake.source)
        self.transport.register_inbound(handshake.source, handshake.urls, line)


@pytest.fixture
async def pair() -> AsyncIterator[tuple[Server, Server]]:
    one, two = Server(1), Server(2)
    await one.listen()
    await two.listen()
    yield one, two
    await one.close()
    await two.close()


@pytest.mark.parametrize(
    "known", [{}, {1: ["http://127.0.0.1:9"]}], ids=["it has just joined", "the caller has moved"]
)
async def test_who_calls_from_where_the_log_has_nobody_gets_answers_on_its_own_connection(
    pair: tuple[Server, Server], known: dict[int, list[str]]
) -> None:
    old, new = pair
    new.transport.set_peers(known)
    old.transport.set_peers({1: [old.url], 2: [new.url]})
    await old.say(2)
    assert await new.received.get() == (1, TimeoutNow(1))
    new.transport.send([(1, ANSWER)])
    assert await old.received.get() == (2, ANSWER)


async def test_a_handshake_in_a_members_name_redirects_nothing(pair: tuple[Server, Server]) -> None:
    """Without TLS anybody can send it; the member itself is down."""
    one, stranger = pair
    one.transport.set_peers({1: [one.url], 3: ["http://127.0.0.1:9"]})
    stranger.me = 3
    stranger.transport = Transport(CLUSTER, 3)
    stranger.transport.on_reply = stranger.hear
    stranger.transport.set_peers({1: [one.url], 3: [stranger.url]})
    await stranger.say(1)
    await one.received.get()
    assert one.transport.peers[3].urls == ("http://127.0.0.1:9",)
    one.transport.send([(3, ENTRIES), (3, ANSWER)])
    assert await stranger.received.get() == (1, ANSWER)
    assert not stranger.callers


async def test_a_caller_is_forgotten_when_it_is_removed(pair: tuple[Server, Server]) -> None:
    old, new = pair
    old.transport.set_peers({1: [old.url], 2: [new.url]})
    await old.say(2)
    await new.received.get()
    new.transport.set_peers({}, removed=[1])
    assert new.transport.send([(1, ANSWER)]) == 0


async def test_a_removed_server_is_told_when_it_calls(pair: tuple[Server, Server]) -> None:
    one, two = pair
    told = asyncio.Event()
    one.transport.on_removed = told.set
    two.removed = frozenset({1})
    one.transport.set_peers({2: [two.url]})
    await asyncio.wait_for(told.wait(), PATIENCE)


async def test_a_server_that_is_removed_while_connected_is_told(
    pair: tuple[Server, Server],
) -> None:
    one, two = pair
    told = asyncio.Event()
    one.transport.on_removed = told.set
    one.transport.set_peers({2: [two.url]})
    await one.say(2)
    await two.received.get()
    two.removed = frozenset({1})
    await one.say(2)
    await asyncio.wait_for(told.wait(), PATIENCE)
    assert two.received.empty()


async def test_a_connection_outlives_a_change_of_urls(pair: tuple[Server, Server]) -> None:
    one, two = pair
    one.transport.set_peers({2: [two.url]})
    await one.say(2)
    since = one.transport.active_since(2)
    one.transport.set_peers({2: ["http://127.0.0.1:9"]})
    await one.say(2)
    assert [await two.received.get() for _ in range(2)] == [(1, TimeoutNow(1))] * 2
    assert one.transport.active_since(2) == since


async def test_new_urls_are_used_when_the_old_ones_fail(pair: tuple[Server, Server]) -> None:
    one, two = pair
    one.transport.set_peers({2: ["http://127.0.0.1:9"]})
    await asyncio.sleep(0)
    one.transport.set_peers({2: [two.url]})
    await one.say(2)
    assert await two.received.get() == (1, TimeoutNow(1))


@pytest.mark.parametrize(
    ("handshake", "status"),
    [
        (Handshake(0xD, 2, 1), 412),
        (Handshake(CLUSTER, 2, 3), 412),
        (Handshake(CLUSTER, 9, 1), 410),
        (Handshake(CLUSTER, 1, 1), 412),
        (Handshake(CLUSTER, 0, 1), 412),
    ],
)
def test_who_is_turned_away(handshake: Handshake, status: int) -> None:
    with pytest.raises(HandshakeRejected) as refused:
        check(handshake, cluster_id=CLUSTER, me=1, removed=frozenset({9}))
    assert refused.value.status == status


async def test_small_messages_overtake_large_ones_which_travel_in_frames_of_their_own(
    pair: tuple[Server, Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Together they would be more than the other end takes."""
    monkeypatch.setattr(codec, "MAX_FRAME_BYTES", 3 << 20)
    one, two = pair
    one.transport.set_peers({2: [two.url]})
    await one.say(2)
    await two.received.get()
    large = [AppendEntries(1, n - 1, 1, (Entry(n, 1, 0, bytes(2 << 20)),), 0) for n in range(2, 17)]
    one.transport.send([*((2, message) for message in large), (2, TimeoutNow(2))])
    arrived = [(await asyncio.wait_for(two.received.get(), PATIENCE))[1] for _ in range(16)]
    assert [message for message in arrived if message != TimeoutNow(2)] == large
    assert arrived.index(TimeoutNow(2)) < 15
