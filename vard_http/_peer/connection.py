"""The end of a peer connection that sends the handshake."""

import asyncio
from collections.abc import Callable
from typing import Final, cast

from vard_http._peer import handshake as hs
from vard_http._util import clocks, system

TCP_USER_TIMEOUT_MS: Final = 5000
KEEPALIVE_IDLE_SECONDS: Final = 2
KEEPALIVE_INTERVAL_SECONDS: Final = 1


def close_when_unresponsive(transport: asyncio.BaseTransport) -> None:
    """Makes the kernel close a connection whose other end is silent, even if it is idle.

    Otherwise TCP could wait two minutes to retransmit after a partition ends. The probes also keep
    a NAT from forgetting the connection.
    """
    options = system.keepalive_options(
        KEEPALIVE_IDLE_SECONDS, KEEPALIVE_INTERVAL_SECONDS, timeout_ms=TCP_USER_TIMEOUT_MS
    )
    system.set_options(transport.get_extra_info("socket"), options)


def switch_protocol(transport: asyncio.Transport, protocol: asyncio.Protocol) -> None:
    transport.set_protocol(protocol)
    protocol.connection_made(transport)


class Connection(asyncio.Protocol):
    """Sends the handshake, checks the response, and passes all further bytes to `on_data`."""

    def __init__(self, request: bytes, on_data: Callable[[Connection, bytes], None]) -> None:
        loop = asyncio.get_running_loop()
        self._request = request
        self._on_data = on_data
        self._head: bytearray | None = bytearray()
        self.accepted: asyncio.Future[hs.Acceptance] = loop.create_future()
        # A dialer that is cancelled while it connects never reads the error, and asyncio logs that.
        self.accepted.add_done_callback(lambda future: future.cancelled() or future.exception())
        self.ended: asyncio.Future[None] = loop.create_future()
        """Completes when the connection has closed, or has been passed to another protocol."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        close_when_unresponsive(transport)
        self._requested_at = clocks.monotonic()
        self.transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        head = self._head
        if head is None:
            self._on_data(self, data)
        elif not self.accepted.done():
            head += data
            if hs.HEAD_END in head or len(head) > hs.MAX_HEAD_BYTES:
                self._check_response(bytes(head))

    def _check_response(self, response: bytes) -> None:
        try:
            self.accepted.set_result(hs.parse_response(response))
        except hs.HandshakeRejected as error:
            self.accepted.set_exception(error)
            return
        self._head = None
        self.handshake_seconds = clocks.monotonic() - self._requested_at
        if rest := response.partition(hs.HEAD_END)[2]:
            self._on_data(self, rest)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.accepted.done():
            reason = "closed during the handshake; if that repeats, the peer's log has the cause"
            self.accepted.set_exception(exc or ConnectionError(reason))
        self._end()

    def pass_to(self, protocol: asyncio.Protocol) -> None:
        switch_protocol(self.transport, protocol)
        self._end()

    def abort(self) -> None:
        """Closes the connection, unless it has been passed on."""
        if self.ended.cancelled() or not self.ended.done():
            self.transport.abort()

    def _end(self) -> None:
        if not self.ended.done():
            self.ended.set_result(None)
