"""A minimal peer, with real sockets on localhost, for transport tests."""

import asyncio

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._peer import Handshake, HandshakeGuard, PeerListener, Transport, check
from vard_http.raft.messages import AnyMessage, TimeoutNow

CLUSTER = 0xC


class Server:
    """A Server has a transport and a peer listener, and queues every message that it receives."""

    def __init__(self, me: int, *, serves_queries: bool = False) -> None:
        self.me = me
        self.queries: asyncio.Queue[tuple[bytes, asyncio.Future[bytes]]] = asyncio.Queue()
        """Has the body of each query, and the future for the body of its reply."""
        self._serves_queries = serves_queries
        self.received: asyncio.Queue[tuple[int, AnyMessage]] = asyncio.Queue()
        self.removed: frozenset[int] = frozenset()
        """The listener rejects handshakes from these ids."""
        self.was_removed = asyncio.Event()
        """Set when a peer reports that this server was removed."""
        self.accepted: list[int] = []
        """The listener has accepted connections from these ids."""
        self.url = ""
        self.transport = Transport(CLUSTER, me)
        self.transport.register_callbacks(on_reply=self._receive, on_removed=self.was_removed.set)
        self.guard = HandshakeGuard()
        self._listener: asyncio.Server | None = None

    async def listen(self) -> None:
        """Starts the listener on a free port, and sets `url`."""

        def make_listener() -> PeerListener:
            return PeerListener(
                self._receive,
                self._accept,
                asyncio.Protocol,
                self.guard,
                lambda source, size: None,
                serve_query=self._serve_query if self._serves_queries else None,
            )

        loop = asyncio.get_running_loop()
        self._listener = await loop.create_server(make_listener, "127.0.0.1", 0)
        host, port = self._listener.sockets[0].getsockname()
        self.url = f"http://{host}:{port}"

    async def close(self) -> None:
        await self.transport.close()
        if self._listener is not None:
            self._listener.close()

    async def send_probe(self, to: int) -> None:
        """Waits until the peer `to` is connected, then sends it TimeoutNow(1)."""
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while self.transport.active_since(to) is None:  # noqa: ASYNC110 - there is no event
                await asyncio.sleep(0.001)
        self.transport.send([(to, TimeoutNow(1))])

    async def _serve_query(self, path: bytes, body: bytes) -> tuple[int, bytes]:
        reply = asyncio.get_running_loop().create_future()
        self.queries.put_nowait((body, reply))
        return 200, await reply

    def _receive(self, source: int, message: AnyMessage) -> None:
        self.received.put_nowait((source, message))

    def _accept(self, handshake: Handshake, connection: asyncio.Transport) -> None:
        check(handshake, cluster_id=CLUSTER, me=self.me, removed=self.removed)
        self.accepted.append(handshake.source)
        self.transport.register_inbound(handshake.source, handshake.urls, connection)
