"""The sending end of peer connections, for what we tell each peer.

There are two to each, as in etcd. What may be large, and must keep its order, has one of its own,
a frame for each message: heartbeats, votes and answers overtake it on the other.
"""

import asyncio
import contextlib
import socket
import ssl
import struct
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import cast
from urllib.parse import urlsplit

import structlog

from vard_http.peer import handshake as hs
from vard_http.peer.codec import FrameDecoder, FrameError, encode_frame
from vard_http.raft.messages import AnyMessage, AppendEntries, InstallSnapshot, Propose

log = structlog.get_logger("transport")

MIN_RETRY_SECONDS = 0.1
MAX_RETRY_SECONDS = 1.0
CONNECT_TIMEOUT_SECONDS = 5.0
TCP_USER_TIMEOUT_MS = 5000
MAX_BUFFER_BYTES = 32 << 20

_ROUND_TRIP = struct.Struct("=68xI")
"""tcpi_rtt in Linux's struct tcp_info, in microseconds."""
GONE = 410
"""The status with which a cluster turns away a member that was removed from it."""


class _Connection(asyncio.Protocol):
    """A connection: it waits for the answer to its handshake, then for messages and its end."""

    def __init__(self, hello: bytes, hear: Callable[[AnyMessage], None]) -> None:
        loop = asyncio.get_running_loop()
        self._request = hello
        self._on_message = hear
        self._frames = FrameDecoder()
        self._head = bytearray()
        self.accepted: asyncio.Future[None] = loop.create_future()
        self.closed: asyncio.Future[None] = loop.create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # After a cut, TCP would wait up to two minutes before it tries again.
        self._transport = line = cast(asyncio.Transport, transport)
        connection: socket.socket = line.get_extra_info("socket")
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, TCP_USER_TIMEOUT_MS)
        line.write(self._request)

    def data_received(self, data: bytes) -> None:
        if self.accepted.done():
            self._feed(data)
            return
        self._head += data
        if b"\r\n\r\n" in self._head or len(self._head) > hs.MAX_HEAD_BYTES:
            try:
                hs.parse_response(bytes(self._head))
                self.accepted.set_result(None)
                self._feed(bytes(self._head.partition(b"\r\n\r\n")[2]))
            except hs.HandshakeRejected as error:
                self.accepted.set_exception(error)

    def _feed(self, data: bytes) -> None:
        try:
            for message in self._frames.feed(data):
                self._on_message(message)
        except FrameError as error:
            log.warning("peer answered nonsense", error=str(error))
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.accepted.done():
            self.accepted.set_exception(exc or ConnectionError("closed during the handshake"))
        if not self.closed.done():
            self.closed.set_result(None)


def _is_bulk(m: AnyMessage) -> bool:
    """Whether `m` keeps its place among entries, chunks and proposals."""
    if type(m) is AppendEntries:
        return bool(m.entries or m.prev_log_index)
    return type(m) is InstallSnapshot or type(m) is Propose


def _is_writable(line: asyncio.Transport) -> bool:
    # uvloop raises where a transport has closed and connection_lost was not called yet.
    return not line.is_closing() and line.get_write_buffer_size() < MAX_BUFFER_BYTES


@dataclass(eq=False)
class Peer:
    """One other server. Messages while it is not reachable are lost, as Raft allows.

    `introduce` gives the handshake for a server; `on_removed` is called when it refuses us as a
    removed member, `hear` with what it sends back. New `urls` count from the next attempt on.
    """

    member_id: int
    urls: Sequence[str]
    make_handshake: Callable[[int], hs.Handshake]
    on_removed: Callable[[], None]
    on_message: Callable[[AnyMessage], None]
    make_context: Callable[[], ssl.SSLContext]

    def __post_init__(self) -> None:
        self.active_since: float | None = None
        self.sent_bytes = 0
        self.lost_messages = 0
        self.disconnects = 0
        self._transports: tuple[asyncio.Transport, asyncio.Transport] | None = None
        """For what is small, and for what may be large; both are open, or neither."""
        self._last_error = ""
        self._task = asyncio.get_running_loop().create_task(self._stay_connected())

    def send(self, messages: Sequence[AnyMessage]) -> int:
        """Send now or never; returns the bytes that were sent."""
        if self._transports is None:
            self.lost_messages += len(messages)
            return 0
        quick, bulk = self._transports
        sent, small = 0, []
        for message in messages:
            if _is_bulk(message):
                sent += self._write(bulk, (message,))
            else:
                small.append(message)
        return sent + self._write(quick, small) if small else sent

    def _write(self, line: asyncio.Transport, messages: Sequence[AnyMessage]) -> int:
        """Send `messages` as one frame."""
        if not _is_writable(line):
            self.lost_messages += len(messages)
            return 0
        frame = encode_frame(messages)
        line.write(frame)
        self.sent_bytes += len(frame)
        return len(frame)

    @property
    def can_send(self) -> bool:
        """Whether large messages that are sent now are not lost at once."""
        return self._transports is not None and _is_writable(self._transports[1])

    @property
    def round_trip(self) -> float | None:
        """Seconds there and back, as the kernel has them from its TCP; None if not connected."""
        if self._transports is None or self._transports[0].is_closing():
            return None
        connection: socket.socket = self._transports[0].get_extra_info("socket")
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ROUND_TRIP.size)
        microseconds: int = _ROUND_TRIP.unpack(info)[0]
        return microseconds / 1e6

    async def close(self) -> None:
        """Close the connections, and open no more."""
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task

    async def _stay_connected(self) -> None:
        wait, attempt = MIN_RETRY_SECONDS, 0
        while True:
            url = self.urls[attempt % len(self.urls)]
            attempt += 1
            try:
                await self._run_connections(url)
                wait = MIN_RETRY_SECONDS
            except (OSError, TimeoutError, hs.HandshakeRejected) as error:
                self._log_unreachable(f"{type(error).__name__}: {error}", url)
                if isinstance(error, hs.HandshakeRejected) and error.status == GONE:
                    self.on_removed()
                wait = min(2 * wait, MAX_RETRY_SECONDS)
            await asyncio.sleep(wait)

    async def _run_connections(self, url: str) -> None:
        """Connect, and return when an accepted connection has ended."""
        async with contextlib.AsyncExitStack() as opened:
            async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS):
                quick, quick_closed = await self._connect(url, opened)
                bulk, bulk_closed = await self._connect(url, opened)
            self._transports = quick, bulk
            self.active_since, self._last_error = time.monotonic(), ""
            log.info("peer reached", peer=f"{self.member_id:x}", url=url)
            try:
                await asyncio.wait((quick_closed, bulk_closed), return_when="FIRST_COMPLETED")
            finally:
                self._transports, self.active_since = None, None
                self.disconnects += 1
        self._log_unreachable("connection lost", url)

    async def _connect(
        self, url: str, opened: contextlib.AsyncExitStack
    ) -> tuple[asyncio.Transport, asyncio.Future[None]]:
        """One connection, hung up with `opened`, and its end."""
        parts = urlsplit(url)
        hello = hs.encode_request(self.make_handshake(self.member_id), parts.netloc)
        transport, line = await asyncio.get_running_loop().create_connection(
            lambda: _Connection(hello, self.on_message),
            parts.hostname or "",
            parts.port or 0,
            ssl=self.make_context() if parts.scheme == "https" else None,
        )
        opened.callback(transport.abort)
        await line.accepted
        return transport, line.closed

    def _log_unreachable(self, trouble: str, url: str) -> None:
        """One line for each new kind of trouble, not one for each attempt."""
        if trouble != self._last_error:
            self._last_error = trouble
            log.warning("peer not reachable", peer=f"{self.member_id:x}", url=url, error=trouble)
