"""Accepts TLS connections, runs their handshakes, and ends those whose certificate is revoked."""

import asyncio
import contextlib
import resource
import socket
from collections.abc import Callable
from typing import Any, Final, cast
from weakref import WeakKeyDictionary

from vard_http._dial.hostnames import describe_certificate
from vard_http._gocompat.govalues import quote
from vard_http._gocompat.host_port import join_host_port
from vard_http._listener.acceptor import Acceptor, PlainConnections
from vard_http._listener.addresses import ip_and_port
from vard_http._listener.tls.contexts import HandshakeFailed
from vard_http._listener.tls.names import certificate_matches_address
from vard_http._listener.tls.security import (
    REVOCATION_CHECK_SECONDS,
    TlsContexts,
    presented_serials,
)
from vard_http._util import system
from vard_http._util.logger import Logger

log = Logger("tls")

HANDSHAKE_TIMEOUT_SECONDS: Final = 10.0
ALERT_LINGER_SECONDS: Final = 0.5
MIN_HANDSHAKES: Final = 128
FILES_PER_HANDSHAKE: Final = 16
"""A handshake uses two file descriptors, so all of them together get an eighth of the limit."""
MAX_HANDSHAKES: Final = 4096
HANDSHAKES_PER_SLICE: Final = 32
"""Each takes milliseconds in later iterations of the event loop, which a slice's time omits."""

UNIX_PEER_ADDRESS: Final = ("unix", 0)
"""Replaces the address in log lines for a client on a Unix socket."""

HANDSHAKE_RECORD: Final = b"\x16"
"""Every TLS connection starts with this byte, the content type of a handshake record."""

MakeProtocol = Callable[[], asyncio.Protocol]


_Handshakes = dict[asyncio.Task[None], None]

_handshakes_by_loop: Final = WeakKeyDictionary[asyncio.AbstractEventLoop, _Handshakes]()
"""Holds the running handshakes, oldest first. Beyond `max_handshakes` the oldest is cancelled."""

REJECTION_LOG_PERIOD_SECONDS: Final = 10.0
MAX_REJECTIONS_PER_PERIOD: Final = 50


def max_handshakes() -> int:
    """Returns how many handshakes an event loop runs at once, as when all clients reconnect."""
    files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(MAX_HANDSHAKES, max(MIN_HANDSHAKES, files // FILES_PER_HANDSHAKE))


class TlsServer:
    """Accepts connections on `listening`, and gives each a protocol after its handshake.

    The protocol's transport carries decrypted bytes. With `plain`, a connection that does not start
    with a TLS record is served unencrypted. With `one_at_a_time`, it accepts one connection in each
    iteration of the event loop.
    """

    def __init__(
        self,
        listening: socket.socket,
        make_protocol: MakeProtocol,
        security: TlsContexts,
        *,
        plain: bool = False,
        one_at_a_time: bool = False,
    ) -> None:
        self._one_at_a_time = one_at_a_time
        self._make_protocol = make_protocol
        self._security = security
        self._plain = PlainConnections(make_protocol) if plain else None
        self._rejections = RejectionLog()
        self._tasks: set[asyncio.Task[None]] = set()
        self._handshakes = _handshakes_by_loop.setdefault(asyncio.get_running_loop(), {})
        self._acceptor = Acceptor(listening, self._on_accept, self._max_new_handshakes)
        self._serials = WeakKeyDictionary[socket.socket, list[int]]()
        """Has the serial numbers that each connection presented, if there is a revocation list."""
        if security.settings.crl_file:
            self._tasks.add(asyncio.create_task(self._end_revoked_connections()))

    def close(self) -> None:
        """Stops listening. Connections that have completed their handshake stay open."""
        for task in self._tasks:
            task.cancel()
        self._acceptor.close()
        if self._plain is not None:
            self._plain.close()

    async def _end_revoked_connections(self) -> None:
        while True:
            await asyncio.sleep(REVOCATION_CHECK_SECONDS)
            revoked = self._security.revoked_for_open_connections()
            for connection in [
                each for each, serials in self._serials.items() if not revoked.isdisjoint(serials)
            ]:
                del self._serials[connection]
                with contextlib.suppress(OSError):  # It has ended already.
                    address = ip_and_port(connection.getpeername()) or UNIX_PEER_ADDRESS
                    # The transport owns the socket, and closes it as if the client had left.
                    connection.shutdown(socket.SHUT_RDWR)
                    path = self._security.settings.crl_file
                    self._rejections.record(address, f"certificate revoked by {path}")

    def _max_new_handshakes(self) -> int:
        if self._one_at_a_time:
            return 1
        # Well before the limit, further clients wait in the kernel instead of displacing others.
        return min(HANDSHAKES_PER_SLICE, max_handshakes() // 2 - len(self._handshakes))

    def _on_accept(self, connection: socket.socket, address: Any) -> None:
        task = asyncio.get_running_loop().create_task(
            self._handle_connection(connection, ip_and_port(address) or UNIX_PEER_ADDRESS)
        )
        self._tasks.add(task)
        self._handshakes[task] = None
        task.add_done_callback(self._on_handshake_ended)
        if len(self._handshakes) > max_handshakes():
            oldest = next(iter(self._handshakes))
            # Remove it now: cancellation is asynchronous, and it must not be picked twice.
            del self._handshakes[oldest]
            oldest.cancel()

    def _on_handshake_ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self._handshakes.pop(task, None)

    async def _handle_connection(self, connection: socket.socket, address: tuple[str, int]) -> None:
        try:
            # A failed handshake closes its socket. The duplicate can still send the alert.
            duplicate = connection.dup()
        except OSError as error:
            connection.close()
            self._rejections.record(address, str(error))
            return
        transport = None
        with duplicate:
            try:
                async with asyncio.timeout(HANDSHAKE_TIMEOUT_SECONDS):
                    transport = await self._handshake(connection, duplicate, address[0])
            except HandshakeFailed as error:
                self._rejections.record(address, str(error))
                await _send_alert(duplicate, error.alert)
            except TimeoutError:
                self._rejections.record(
                    address, f"no handshake within {HANDSHAKE_TIMEOUT_SECONDS:g} s"
                )
            except OSError:
                self._rejections.record(address, "connection closed during the handshake")
        if transport is not None and not transport.is_closing():
            protocol = self._make_protocol()
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
            transport.resume_reading()

    async def _handshake(
        self, connection: socket.socket, duplicate: socket.socket, host: str
    ) -> asyncio.Transport | None:
        """Returns the TLS transport, or None for a plain connection, which is served elsewhere."""
        loop = asyncio.get_running_loop()
        if self._plain and await _peek_first_byte(duplicate) != HANDSHAKE_RECORD:
            self._plain.start(connection)
            return None
        transport, _ = await loop.connect_accepted_socket(
            _PausedProtocol, connection, ssl=self._security.server_context()
        )
        # The session ticket waits, so nothing carries the ACK of the client's last message.
        # Nagle's algorithm would hold back its first request for the 40 ms of a delayed ACK.
        system.acknowledge_now(duplicate)
        certificate = transport.get_extra_info("peercert")
        if certificate and self._security.settings.crl_file:
            self._serials[connection] = presented_serials(transport.get_extra_info("ssl_object"))
        must_check = certificate and self._security.settings.check_address
        if must_check and not await certificate_matches_address(certificate, host):
            transport.abort()
            raise HandshakeFailed(
                f"the certificate is not valid for {host} ({describe_certificate(certificate)});"
                " issue the peer's --peer-cert-file again with that address, or behind NAT set"
                " --peer-skip-client-san-verification here"
            )
        return transport


class _PausedProtocol(asyncio.Protocol):
    """Pauses reading until the connection gets its real protocol."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast(asyncio.Transport, transport).pause_reading()


async def _peek_first_byte(connection: socket.socket) -> bytes:
    """Returns a connection's first byte without consuming it, or nothing if it has closed."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(connection, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(connection)
    return connection.recv(1, socket.MSG_PEEK)


async def _send_alert(connection: socket.socket, alert: bytes) -> None:
    """Sends the alert, then discards input briefly so that closing does not cause a reset."""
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
    """Logs rejected connections: once per host and reason in each period, and up to a limit."""

    def __init__(self) -> None:
        self._logged: set[tuple[str, str]] = set()
        self._period_end = 0.0

    def record(self, address: tuple[str, int], reason: str) -> None:
        """Logs that a connection from `address` was rejected, unless that is rate-limited."""
        now = asyncio.get_running_loop().time()
        if now > self._period_end:
            self._period_end = now + REJECTION_LOG_PERIOD_SECONDS
            self._logged.clear()
        host = address[0]
        if (host, reason) not in self._logged and len(self._logged) < MAX_REJECTIONS_PER_PERIOD:
            self._logged.add((host, reason))
            log.warning(
                f'rejected connection from "{join_host_port(*address)}" (error {quote(reason)})'
            )
