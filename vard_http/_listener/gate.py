"""Answers probes on a port whose server is not ready yet, and makes all other clients wait.

A waiting connection gets no byte. It is handed over with all that it has sent, as if it had stayed
in the kernel's backlog.
"""

import asyncio
from collections.abc import Callable
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, cast

if TYPE_CHECKING:
    from h2.connection import H2Connection

MAX_BUFFERED_BYTES: Final = 8 << 10
"""A connection that has sent more is not a probe, and is no longer read."""

_HTTP2_START: Final = b"PRI "
"""The preface of HTTP/2 begins like a request with this method."""

_CONTENT_TYPE: Final = "text/plain; charset=utf-8"

Answer = Callable[[bytes], tuple[int, bytes] | None]
"""Maps the target of a GET to a status and a body, or to None if the request has to wait."""

MakeProtocol = Callable[[], asyncio.Protocol]


class Gate:
    """Makes the protocols of one listener. Beyond `max_waiting`, the oldest one is closed."""

    def __init__(self, answer: Answer, max_waiting: int) -> None:
        self.answer = answer
        self._max_waiting = max_waiting
        self._waiting: dict[_WaitingConnection, None] = {}
        self._make_protocol: MakeProtocol | None = None

    def make_protocol(self) -> asyncio.Protocol:
        return _WaitingConnection(self) if self._make_protocol is None else self._make_protocol()

    def open(self, make_protocol: MakeProtocol) -> None:
        """Passes the waiting connections and all later ones to the server."""
        self._make_protocol = make_protocol
        for connection in list(self._waiting):
            connection.hand_over(make_protocol)

    def close(self) -> None:
        self._max_waiting = 0
        for connection in list(self._waiting):
            connection.abort()

    def add(self, connection: _WaitingConnection) -> None:
        self._waiting[connection] = None
        if self._make_protocol is not None:  # It has opened since the protocol was made.
            connection.hand_over(self._make_protocol)
        elif len(self._waiting) > self._max_waiting:
            next(iter(self._waiting)).abort()

    def remove(self, connection: _WaitingConnection) -> None:
        self._waiting.pop(connection, None)


class _WaitingConnection(asyncio.Protocol):
    _transport: asyncio.Transport

    def __init__(self, gate: Gate) -> None:
        self._gate = gate
        self._received = b""
        self._has_ended = False
        self._has_request = False
        self._is_answered = False
        self._http2: H2Connection | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._gate.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._gate.remove(self)

    def eof_received(self) -> bool:
        """Keeps a connection whose client may have half-closed it after its request."""
        self._has_ended = True
        is_plain = self._transport.get_extra_info("sslcontext") is None
        return is_plain and bool(self._received) and not self._is_answered

    def data_received(self, data: bytes) -> None:
        self._received += data
        if len(self._received) > MAX_BUFFERED_BYTES:
            self._transport.pause_reading()
        elif self._has_request:
            return
        elif self._received.startswith(_HTTP2_START):
            self._read_http2(data)
        elif b"\r\n\r\n" in self._received:  # An empty line ends the head.
            self._read_http1()

    def _answer(self, method: bytes, target: bytes) -> tuple[int, bytes] | None:
        answer = self._gate.answer(target) if method == b"GET" else None
        self._has_request = True
        self._is_answered = answer is not None
        return answer

    def _read_http1(self) -> None:
        method, _, rest = self._received.partition(b" ")
        if answer := self._answer(method, rest.partition(b" ")[0]):
            status, body = answer
            head = (
                f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\nConnection: close\r\n"
                f"Content-Type: {_CONTENT_TYPE}\r\nContent-Length: {len(body)}\r\n\r\n"
            )
            self._transport.write(head.encode() + body)
            self._transport.close()

    def _read_http2(self, data: bytes) -> None:
        from h2 import config, connection, events, exceptions

        if self._http2 is None:
            self._http2 = connection.H2Connection(config.H2Configuration(client_side=False))
            self._http2.initiate_connection()
            data = self._received
        http2 = self._http2
        try:
            received = http2.receive_data(data)
            request = next((e for e in received if isinstance(e, events.RequestReceived)), None)
            if request is None:
                return
            headers = dict(request.headers)
            if answer := self._answer(headers[b":method"], headers.get(b":path", b"")):
                status, body = answer
                fields = [(":status", str(status)), ("content-type", _CONTENT_TYPE)]
                http2.send_headers(request.stream_id, fields)
                http2.send_data(request.stream_id, body, end_stream=True)
                # The client closes. It still sends frames, which would reset a closed socket.
                http2.close_connection(last_stream_id=request.stream_id)
                self._transport.write(http2.data_to_send())
        except exceptions.ProtocolError:
            # The server will judge these bytes.
            self._has_request = True
            self._is_answered = False

    def abort(self) -> None:
        self._gate.remove(self)
        self._transport.abort()

    def hand_over(self, make_protocol: MakeProtocol) -> None:
        self._gate.remove(self)
        transport = self._transport
        if self._is_answered or transport.is_closing():
            transport.close()
            return
        protocol = make_protocol()
        transport.set_protocol(protocol)
        if len(self._received) > MAX_BUFFERED_BYTES:
            transport.resume_reading()
        protocol.connection_made(transport)
        if self._received and not transport.is_closing():
            protocol.data_received(self._received)
        if self._has_ended and not transport.is_closing():
            # The data may have upgraded the connection to another protocol.
            protocol = cast(asyncio.Protocol, transport.get_protocol())
            if not protocol.eof_received():
                transport.close()
