"""Connects to a peer, reconnects after failures, and sends it Raft messages.

As in etcd, there are two connections to each peer. The bulk connection carries entries, snapshot
chunks and proposals, in order and with one frame per message. Heartbeats, votes and replies use the
control connection, so that they never wait behind a large message.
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

from vard_http.dial.dialing import create_connection, split_url
from vard_http.peer import handshake as hs
from vard_http.peer.codec import FrameDecoder, FrameError, encode_frame
from vard_http.raft.messages import AnyMessage, AppendEntries, InstallSnapshot, Propose
from vard_http.util.logger import Logger

log = Logger("transport")

MIN_RETRY_SECONDS = 0.1
MAX_RETRY_SECONDS = 1.0
CONNECT_TIMEOUT_SECONDS = 5.0
TCP_CONNECT_TIMEOUT_SECONDS = 2.0
"""While a peer is down, an address that drops packets delays the next attempt by this much."""
TCP_USER_TIMEOUT_MS = 5000
MAX_BUFFER_BYTES = 32 << 20
"""Messages are dropped while this many bytes wait in a connection's write buffer."""

_ROUND_TRIP = struct.Struct("=68xI")
"""Extracts tcpi_rtt, in microseconds, from offset 68 of Linux's struct tcp_info."""
GONE = 410
"""Peers reject the handshake of a removed member with this HTTP status."""


class _Connection(asyncio.Protocol):
    """Sends the handshake, checks the response, and then receives replies."""

    def __init__(self, request: bytes, on_message: Callable[[AnyMessage], None]) -> None:
        loop = asyncio.get_running_loop()
        self._request = request
        self._on_message = on_message
        self._frames = FrameDecoder()
        self._head = bytearray()
        self.accepted: asyncio.Future[None] = loop.create_future()
        self.closed: asyncio.Future[None] = loop.create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        # Without this timeout, TCP could wait two minutes to retransmit after a partition ends.
        connection: socket.socket = transport.get_extra_info("socket")
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, TCP_USER_TIMEOUT_MS)
        self._transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        if self.accepted.done():
            self._feed(data)
            return
        self._head += data
        if hs.HEAD_END in self._head or len(self._head) > hs.MAX_HEAD_BYTES:
            try:
                hs.parse_response(bytes(self._head))
                self.accepted.set_result(None)
                self._feed(bytes(self._head.partition(hs.HEAD_END)[2]))
            except hs.HandshakeRejected as error:
                self.accepted.set_exception(error)

    def _feed(self, data: bytes) -> None:
        try:
            for message in self._frames.feed(data):
                self._on_message(message)
        except FrameError as error:
            log.warning("invalid peer response", error=str(error))
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.accepted.done():
            self.accepted.set_exception(exc or ConnectionError("closed during the handshake"))
        if not self.closed.done():
            self.closed.set_result(None)


def _is_bulk(message: AnyMessage) -> bool:
    """Returns whether `message` must stay in order with entries, snapshot chunks and proposals."""
    if type(message) is AppendEntries:
        # An empty append with a log position must not overtake the entries before it.
        return bool(message.entries or message.prev_log_index)
    return type(message) is InstallSnapshot or type(message) is Propose


def _is_writable(transport: asyncio.Transport) -> bool:
    # uvloop raises on a transport that has closed before connection_lost was called.
    return not transport.is_closing() and transport.get_write_buffer_size() < MAX_BUFFER_BYTES


@dataclass(eq=False)
class Peer:
    """Sends messages to one other member. While disconnected it drops them, as Raft allows.

    `make_handshake` returns the handshake for a member id. `on_removed` is called if the peer
    reports that this member was removed, and `on_message` with each message that the peer sends
    back. A change of `urls` takes effect at the next connection attempt.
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
        """The control and the bulk connection. Either both are open, or neither."""
        self._last_error = ""
        self._seen_alive = asyncio.Event()
        self._task = asyncio.get_running_loop().create_task(self._stay_connected())

    def send(self, messages: Sequence[AnyMessage]) -> int:
        """Sends `messages` now or drops them, and returns the number of bytes sent."""
        if self._transports is None:
            self.lost_messages += len(messages)
            return 0
        control, bulk = self._transports
        sent = 0
        small = []
        for message in messages:
            if _is_bulk(message):
                sent += self._write(bulk, (message,))
            else:
                small.append(message)
        if small:
            sent += self._write(control, small)
        return sent

    def _write(self, transport: asyncio.Transport, messages: Sequence[AnyMessage]) -> int:
        """Sends `messages` as one frame, and returns its size, or 0 if it was dropped."""
        if not _is_writable(transport):
            self.lost_messages += len(messages)
            return 0
        frame = encode_frame(messages)
        transport.write(frame)
        self.sent_bytes += len(frame)
        return len(frame)

    @property
    def can_send(self) -> bool:
        """Returns whether the bulk connection would accept a message now."""
        return self._transports is not None and _is_writable(self._transports[1])

    @property
    def round_trip(self) -> float | None:
        """Returns the kernel's estimate of the round-trip time in seconds, or None if closed."""
        if self._transports is None or self._transports[0].is_closing():
            return None
        connection: socket.socket = self._transports[0].get_extra_info("socket")
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ROUND_TRIP.size)
        microseconds: int = _ROUND_TRIP.unpack(info)[0]
        return microseconds / 1e6

    def end_backoff(self) -> None:
        """Shortens the wait before the next connection attempt, as the peer is known to run."""
        self._seen_alive.set()

    async def close(self) -> None:
        """Closes the connections and stops reconnecting."""
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task

    async def _stay_connected(self) -> None:
        """Reconnects forever, with exponential backoff, trying the URLs in rotation."""
        delay = MIN_RETRY_SECONDS
        attempt = 0
        while True:
            url = self.urls[attempt % len(self.urls)]
            attempt += 1
            self._seen_alive.clear()
            try:
                await self._run_connections(url)
                delay = MIN_RETRY_SECONDS
            except (OSError, TimeoutError, hs.HandshakeRejected) as error:
                self._log_unreachable(f"{type(error).__name__}: {str(error) or 'timed out'}", url)
                if isinstance(error, hs.HandshakeRejected) and error.status == GONE:
                    self.on_removed()
                delay = min(2 * delay, MAX_RETRY_SECONDS)
            await self._back_off(delay)

    async def _back_off(self, seconds: float) -> None:
        """Waits for `seconds`, or until `end_backoff`, but at least for MIN_RETRY_SECONDS."""
        await asyncio.sleep(MIN_RETRY_SECONDS)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds - MIN_RETRY_SECONDS):
                await self._seen_alive.wait()

    async def _run_connections(self, url: str) -> None:
        """Opens both connections, and returns when one of them has closed."""
        async with contextlib.AsyncExitStack() as opened:
            async with asyncio.timeout(CONNECT_TIMEOUT_SECONDS):
                control, control_closed = await self._connect(url, opened)
                bulk, bulk_closed = await self._connect(url, opened)
            self._transports = control, bulk
            self.active_since = time.monotonic()
            self._last_error = ""
            # Bitnami's start script waits for this text of etcd's.
            log.info(
                "established TCP streaming connection with remote peer",
                peer=f"{self.member_id:x}",
                url=url,
            )
            try:
                await asyncio.wait((control_closed, bulk_closed), return_when="FIRST_COMPLETED")
            finally:
                self._transports = None
                self.active_since = None
                self.disconnects += 1
        self._log_unreachable("connection lost", url)

    async def _connect(
        self, url: str, opened: contextlib.AsyncExitStack
    ) -> tuple[asyncio.Transport, asyncio.Future[None]]:
        """Opens a connection that `opened` will abort. Returns it with a future for its closing."""
        parts = split_url(url)
        request = hs.encode_request(self.make_handshake(self.member_id), parts.netloc)
        transport, protocol = await create_connection(
            lambda: _Connection(request, self.on_message),
            parts.hostname or "",
            parts.port or 0,
            self.make_context() if parts.scheme == "https" else None,
            TCP_CONNECT_TIMEOUT_SECONDS,
        )
        opened.callback(transport.abort)
        await protocol.accepted
        return transport, protocol.closed

    def _log_unreachable(self, error: str, url: str) -> None:
        """Logs `error` unless it repeats the previous one."""
        if error != self._last_error:
            self._last_error = error
            fields = {"error": error}
            if hs.CLUSTER_MISMATCH in error:  # Bitnami's start script waits for exactly this field.
                detail = error.replace(f"{hs.CLUSTER_MISMATCH} ", "")
                fields = {"error": hs.CLUSTER_MISMATCH, "detail": detail}
            log.warning("peer not reachable", peer=f"{self.member_id:x}", url=url, **fields)
