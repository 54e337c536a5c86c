"""Accepts connections on the peer port, checks handshakes and receives messages."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, cast

from vard_http._peer import handshake as hs
from vard_http._peer import log_phrases
from vard_http._peer.codec import FrameDecoder, FrameError, Query
from vard_http._peer.connection import switch_protocol
from vard_http._peer.incoming_streams import IncomingStream, IncomingStreams
from vard_http._peer.queries import IncomingQueries, ServeQuery
from vard_http._peer.reverse import ReverseConnections
from vard_http._util import clocks
from vard_http._util.logger import Logger
from vard_http.raft.messages import AnyMessage

log = Logger("transport")

HANDSHAKE_TIMEOUT_SECONDS = 5.0
LOG_REPEAT_SECONDS = 600.0
MAX_LOGGED_REJECTIONS = 100

MAX_PENDING_HANDSHAKES: Final = 32
"""At most this many connections may be open without having completed a handshake."""

Receive = Callable[[int, AnyMessage], None]
Accept = Callable[[hs.Handshake, asyncio.Transport], None]
Count = Callable[[int, int], None]

_TIMEOUT_REASON = f"no handshake within {HANDSHAKE_TIMEOUT_SECONDS:g} seconds"
_NOT_HTTP_REASON = "this is not HTTP"


class HandshakeGuard:
    """Tracks inbound connections, and limits handshakes and their logging."""

    def __init__(self) -> None:
        self._logged: dict[tuple[str, str], float] = {}
        self._pending: dict[PeerListener, None] = {}
        """An ordered set of the connections without a handshake, oldest first."""
        self.accepted: set[PeerListener] = set()
        """The open connections that have completed a handshake."""
        self.streams = IncomingStreams()

    def add_pending(self, connection: PeerListener) -> None:
        """Tracks a new connection. If too many are pending, it aborts the oldest one."""
        self._pending[connection] = None
        if len(self._pending) > MAX_PENDING_HANDSHAKES:
            oldest = next(iter(self._pending))
            self.remove_pending(oldest)
            oldest.abort()

    def remove_pending(self, connection: PeerListener) -> None:
        """Stops tracking a connection that has been identified or closed."""
        self._pending.pop(connection, None)

    def close(self) -> None:
        """Aborts all connections, whether or not they have completed a handshake."""
        for connection in (*self._pending, *self.accepted):
            connection.abort()

    def log_rejection(self, host: str, reason: str) -> None:
        """Logs a rejection, at most once per host and reason every LOG_REPEAT_SECONDS."""
        now = clocks.monotonic()
        if now - self._logged.get((host, reason), -LOG_REPEAT_SECONDS) < LOG_REPEAT_SECONDS:
            return
        if len(self._logged) >= MAX_LOGGED_REJECTIONS:
            self._logged.clear()
        self._logged[host, reason] = now
        log.warning("rejected a connection on the peer port", address=host, reason=reason)


@dataclass(eq=False)
class PeerListener(asyncio.Protocol):
    """Handles one inbound connection: first the handshake, then frames.

    `accept` receives the handshake and the connection, and raises HandshakeRejected to reject them.
    `receive` gets the sender's id and each message, and `count` its id and the size of each read.
    Any other HTTP request is passed to a protocol that `fallback` creates. All listeners share
    `guard`. `reverse` is None for a connection that this member has offered itself.
    `serve_query` gets the queries of a control connection.
    """

    receive: Receive
    accept: Accept
    fallback: Callable[[], asyncio.Protocol]
    guard: HandshakeGuard
    count: Count
    reverse: ReverseConnections | None = None
    serve_query: ServeQuery | None = None
    _stream: IncomingStream | None = None
    _queries: IncomingQueries | None = None
    _head: bytearray = field(default_factory=bytearray)
    _frames: FrameDecoder | None = None
    _handshake: hs.Handshake | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(
            HANDSHAKE_TIMEOUT_SECONDS, self._reject, hs.HandshakeRejected(400, _TIMEOUT_REASON)
        )
        self.guard.add_pending(self)

    def abort(self) -> None:
        """Closes the connection immediately."""
        self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._end_handshake()
        self.guard.accepted.discard(self)
        if self._queries is not None:
            self._queries.close()
        if self._stream is not None:
            self.guard.streams.detach(self._stream, self._transport)
        if self._handshake is not None and self.reverse is not None:
            self.reverse.remove_direct(self._handshake.source)
        if self._frames is not None:
            log.info("peer disconnected", peer=self._peer, error=str(exc) if exc else None)

    def data_received(self, data: bytes) -> None:
        if self._handshake is None:
            self._head += data
            self._parse_handshake()
        else:
            self._feed(data)

    def _parse_handshake(self) -> None:
        """Accepts, rejects or passes on the connection as soon as enough bytes have arrived."""
        start = f"GET {hs.PATH} ".encode()
        if not self._head.startswith(start[: len(self._head)]):
            # HTTP methods start with a capital letter.
            if self._head[:1].isupper():
                self._switch_to_http()
            else:
                self._reject(hs.HandshakeRejected(400, _NOT_HTTP_REASON))
            return
        end = self._head.find(hs.HEAD_END)
        if end < 0:
            if len(self._head) > hs.MAX_HEAD_BYTES:
                self._reject(hs.HandshakeRejected(400, "the handshake is too long"))
            return
        end += len(hs.HEAD_END)
        head = bytes(self._head[:end])
        rest = bytes(self._head[end:])
        try:
            handshake = hs.parse_request(head)
            self.accept(handshake, self._transport)
            if handshake.is_offer and not self._accepts_offers:
                raise hs.HandshakeRejected(412, "a reverse connection needs a peer certificate")
        except hs.HandshakeRejected as error:
            self._reject(error)
            return
        self._end_handshake()
        if handshake.is_offer and self.reverse is not None:
            self._transport.write(hs.encode_acceptance(hs.Acceptance(accepts_offers=True)))
            self.reverse.add_offer(handshake.source, self._transport)
            return
        self._start_receiving(handshake)
        if rest:
            self._feed(rest)

    @property
    def _accepts_offers(self) -> bool:
        # Only a verified certificate is reported.
        return self.reverse is not None and bool(self._transport.get_extra_info("peercert"))

    def _start_receiving(self, handshake: hs.Handshake) -> None:
        self.guard.accepted.add(self)
        self._handshake = handshake
        if self.reverse is not None:
            self.reverse.add_direct(handshake.source, self._transport)
        if handshake.stream:
            stream = self._stream = self.guard.streams.attach(handshake.stream, self._transport)
            self._frames = stream.frames
            acceptance = hs.Acceptance(stream.id, stream.offset, self._accepts_offers)
        else:
            if self.serve_query is None:
                self._frames = FrameDecoder()
            else:
                self._queries = IncomingQueries(self._transport, self.serve_query)
                self._frames = FrameDecoder({Query: self._queries.receive})
            acceptance = hs.Acceptance(
                accepts_offers=self._accepts_offers, serves_queries=self._queries is not None
            )
        self._transport.write(hs.encode_acceptance(acceptance))
        log.info("peer connected", peer=self._peer)

    def _feed(self, data: bytes) -> None:
        stream = self._stream
        # TLS can still deliver bytes after the connection was dropped or replaced.
        if self._frames is None or (stream and stream.connection is not self._transport):
            return
        assert self._handshake is not None
        self.count(self._handshake.source, len(data))
        try:
            # The peer may have been removed since its handshake. It gets status 410 when it
            # reconnects.
            self.accept(self._handshake, self._transport)
            for message in self._frames.feed(data):
                self.receive(self._handshake.source, message)
            if stream is not None:
                stream.record_received(len(data))
        except hs.HandshakeRejected as error:
            self._drop("peer is no longer accepted", error)
        except FrameError as error:
            self._drop("invalid frame from peer", error)

    def _drop(self, event: str, error: Exception) -> None:
        log.warning(event, peer=self._peer, error=log_phrases.for_receiver(str(error)))
        self._frames = None
        if self._stream is not None:
            self.guard.streams.forget(self._stream.id)
        self._transport.abort()

    @property
    def _peer(self) -> str:
        return f"{self._handshake.source:x}" if self._handshake is not None else ""

    def _reject(self, error: hs.HandshakeRejected) -> None:
        self._end_handshake()
        transport = self._transport
        address = transport.get_extra_info("peername")
        # A dual-stack socket reports an IPv4 peer as ::ffff:a.b.c.d.
        host = address[0].removeprefix("::ffff:") if isinstance(address, tuple) else "unix"
        self.guard.log_rejection(host, log_phrases.for_receiver(str(error)))
        transport.write(hs.encode_rejection(error))
        transport.close()

    def _switch_to_http(self) -> None:
        """Passes the connection, with the bytes received so far, to the HTTP server."""
        self._end_handshake()
        protocol = self.fallback()
        switch_protocol(self._transport, protocol)
        protocol.data_received(bytes(self._head))

    def _end_handshake(self) -> None:
        self.guard.remove_pending(self)
        self._timer.cancel()
