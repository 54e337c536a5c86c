"""Accepting connections that have to begin with a TLS handshake."""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Coroutine
from typing import Final, cast

import structlog

from vard_http.gocompat.govalues import quote
from vard_http.net.tls.contexts import HandshakeFailed
from vard_http.net.tls.names import certificate_matches_address
from vard_http.net.tls.security import TlsContexts

log = structlog.get_logger("tls")

HANDSHAKE_TIMEOUT_SECONDS: Final = 10.0
ALERT_LINGER_SECONDS: Final = 0.5
ACCEPT_RETRY_SECONDS: Final = 1.0
MAX_HANDSHAKES: Final = 128
"""Under way at a time, in the whole process; each has two file descriptors."""

UNIX_PEER_ADDRESS: Final = ("unix", 0)
"""The address of who calls on a unix socket."""

HANDSHAKE_RECORD: Final = b"\x16"

MakeProtocol = Callable[[], asyncio.Protocol]


_pending_handshakes: Final[dict[asyncio.Task[None], None]] = {}
"""The handshakes that are under way; beyond MAX_HANDSHAKES the oldest ends."""

REJECTION_LOG_PERIOD_SECONDS: Final = 10.0
MAX_REJECTIONS_PER_PERIOD: Final = 50


class TlsServer:
    """Gives each connection on `listening` a protocol once its handshake is done.

    The protocol sees a transport of decrypted bytes. With `plain`, connections that begin with
    anything but a TLS record are served as they are.
    """

    def __init__(
        self,
        listening: socket.socket,
        make_protocol: MakeProtocol,
        security: TlsContexts,
        *,
        plain: bool = False,
    ) -> None:
        self._listening = listening
        self._make_protocol = make_protocol
        self._security = security
        self._plain = plain
        self._rejections = RejectionLog()
        self._tasks: set[asyncio.Task[None]] = set()
        self._start(self._accept())

    def close(self) -> None:
        """Stop listening; connections that are past their handshake stay."""
        for task in self._tasks:
            task.cancel()
        self._listening.close()

    def _start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _accept(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, address = await loop.sock_accept(self._listening)
            except OSError as error:
                log.error("cannot accept connections", error=str(error))
                await asyncio.sleep(ACCEPT_RETRY_SECONDS)
            else:
                task = self._start(
                    self._handle_connection(connection, address[:2] or UNIX_PEER_ADDRESS)
                )
                _pending_handshakes[task] = None
                task.add_done_callback(lambda task: _pending_handshakes.pop(task, None))
                if len(_pending_handshakes) > MAX_HANDSHAKES:
                    oldest = next(iter(_pending_handshakes))
                    # Removed at once: cancelling takes a turn, and it must not be picked twice.
                    del _pending_handshakes[oldest]
                    oldest.cancel()

    async def _handle_connection(self, connection: socket.socket, address: tuple[str, int]) -> None:
        try:
            # The handshake closes its socket when it fails; this one can still say why.
            spare = connection.dup()
        except OSError as error:
            connection.close()
            self._rejections.record(address, str(error))
            return
        transport = None
        with spare:
            try:
                async with asyncio.timeout(HANDSHAKE_TIMEOUT_SECONDS):
                    transport = await self._handshake(connection, spare, address[0])
            except HandshakeFailed as error:
                self._rejections.record(address, str(error))
                await _send_alert(spare, error.alert)
            except TimeoutError:
                self._rejections.record(
                    address, f"no handshake within {HANDSHAKE_TIMEOUT_SECONDS:g} s"
                )
            except OSError:
                self._rejections.record(address, "the connection ended within the handshake")
        if transport is not None and not transport.is_closing():
            protocol = self._make_protocol()
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
            transport.resume_reading()

    async def _handshake(
        self, connection: socket.socket, spare: socket.socket, host: str
    ) -> asyncio.Transport | None:
        """The transport of decrypted bytes; None for a plain one, which has its protocol."""
        loop = asyncio.get_running_loop()
        if self._plain and await _peek_first_byte(spare) != HANDSHAKE_RECORD:
            await loop.connect_accepted_socket(self._make_protocol, connection)
            return None
        transport, _ = await loop.connect_accepted_socket(
            _PausedProtocol, connection, ssl=self._security.server_context()
        )
        certificate = transport.get_extra_info("peercert")
        wanted = certificate and self._security.settings.check_address
        if wanted and not await certificate_matches_address(certificate, host):
            transport.abort()
            raise HandshakeFailed(f"the certificate does not name {host}")
        return transport


class _PausedProtocol(asyncio.Protocol):
    """Lets nothing in until the connection has its real protocol."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).pause_reading()


async def _peek_first_byte(connection: socket.socket) -> bytes:
    """What a connection begins with, left for others to read; empty if it has ended."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(connection, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(connection)
    return connection.recv(1, socket.MSG_PEEK)


async def _send_alert(connection: socket.socket, alert: bytes) -> None:
    """Send the alert, and give the other end the time to read it."""
    if not alert:
        return
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        async with asyncio.timeout(ALERT_LINGER_SECONDS):
            await loop.sock_sendall(connection, alert)
            connection.shutdown(socket.SHUT_WR)
            while await loop.sock_recv(connection, 1 << 16):
                pass


class RejectionLog:
    """Logs the first of each host and reason within a period, and at most MAX_KINDS of them."""

    def __init__(self) -> None:
        self._logged: set[tuple[str, str]] = set()
        self._until = 0.0

    def record(self, address: tuple[str, int], reason: str) -> None:
        """A connection from `address`, host and port, was rejected."""
        now = asyncio.get_running_loop().time()
        if now > self._until:
            self._until = now + REJECTION_LOG_PERIOD_SECONDS
            self._logged.clear()
        host, port = address
        if (host, reason) not in self._logged and len(self._logged) < MAX_REJECTIONS_PER_PERIOD:
            self._logged.add((host, reason))
            shown = f"[{host}]" if ":" in host else host
            log.warning(f'rejected connection from "{shown}:{port}" (error {quote(reason)})')
