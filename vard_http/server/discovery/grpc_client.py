"""The gRPC client of v3 discovery: one connection, and one call at a time.

The package's own v3 client cannot be used, because it needs the JSON gateway. A discovery service
may have that disabled or on another port, and it cannot identify a user by a certificate there.
"""

import asyncio
import ssl
from collections import deque
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Final, Self, TypeVar
from urllib.parse import unquote

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import H2Error

from vard_http.config.urls import UNIX_SCHEMES, split_endpoint, split_host_port
from vard_http.dial.dialing import connect
from vard_http.pb.protobuf import DecodeError, Message, decode, encode
from vard_http.server.discovery.common import ServiceDown

M = TypeVar("M", bound=Message)

_PREFIX_BYTES: Final = 5
"""Each message follows a one-byte compression flag, which is 0 here, and a four-byte length."""

_MAX_MESSAGE_BYTES: Final = 4 << 20
_READ_BYTES: Final = 1 << 16
_PING_PAYLOAD: Final = bytes(8)  # HTTP/2 requires eight bytes, with any content.


class CallFailed(ServiceDown):
    """The server ended a call with an error. `code` is the gRPC status code."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelSettings:
    """Holds the TLS context and the timeouts of a channel, where None is no limit.

    `prefers_tls` decides for an endpoint without a scheme, and for `unix:`. After
    `keepalive_seconds` of silence the server is pinged.
    """

    tls: ssl.SSLContext
    prefers_tls: bool = False
    dial_seconds: float | None = None
    request_seconds: float | None = None
    keepalive_seconds: float | None = None
    keepalive_timeout_seconds: float | None = None


class Channel:
    """Calls the methods of one server. Every failure raises ServiceDown."""

    def __init__(
        self,
        streams: tuple[asyncio.StreamReader, asyncio.StreamWriter],
        authority: str,
        settings: ChannelSettings,
    ) -> None:
        self._reader, self._writer = streams
        self._authority = authority
        self._settings = settings
        self._http2 = H2Connection(H2Configuration(header_encoding="latin-1"))
        self._http2.initiate_connection()
        self._events: deque[events.Event] = deque()
        self._stream_id = 0
        self.token = ""
        """If this auth token is set, every call carries it."""

    @classmethod
    async def open(cls, endpoint: str, settings: ChannelSettings) -> Self:
        """Connects to an endpoint that `split_endpoint` accepts."""
        scheme, address = split_endpoint(endpoint)
        uses_tls = scheme in ("https", "unixs") or (scheme != "http" and settings.prefers_tls)
        tls = settings.tls if uses_tls else None
        try:
            async with asyncio.timeout(settings.dial_seconds):
                if scheme in UNIX_SCHEMES:
                    name = "localhost" if tls else None
                    streams = await asyncio.open_unix_connection(
                        address, ssl=tls, server_hostname=name
                    )
                    return cls(streams, "localhost", settings)
                host, port = split_host_port(address)
                streams = await asyncio.open_connection(
                    sock=await connect(host, int(port)),
                    ssl=tls,
                    server_hostname=host if tls else None,
                )
                return cls(streams, address, settings)
        except (OSError, UnicodeError) as error:  # The latter is for an invalid host name.
            raise ServiceDown(str(error) or "the connection timed out") from error

    def close(self) -> None:
        """Closes the connection, which also cancels an open call."""
        self._writer.transport.abort()

    async def call(self, path: str, request: Message, response_type: type[M]) -> M:
        """Calls a unary method. Raises CallFailed if the server responds with an error."""
        try:
            async with asyncio.timeout(self._settings.request_seconds):
                call = self.stream(path, request, response_type, half_close=True)
                responses = [response async for response in call]
        except TimeoutError:
            raise ServiceDown("the request timed out") from None
        if len(responses) != 1:
            raise ServiceDown(f"expected one response, not {len(responses)}")
        return responses[0]

    async def stream(
        self, path: str, request: Message, response_type: type[M], *, half_close: bool = False
    ) -> AsyncGenerator[M, None]:
        """Sends one request and yields the responses."""
        try:
            self._start_call(path, encode(request), half_close)
            headers: dict[str, str] = {}
            received = bytearray()
            while True:
                event = await self._next_event()
                if isinstance(event, events.ResponseReceived | events.TrailersReceived):
                    headers |= {str(name): str(value) for name, value in event.headers}
                    if headers.get(":status") != "200":
                        break
                elif isinstance(event, events.DataReceived):
                    received += event.data
                    while (message := _take_message(received)) is not None:
                        yield decode(response_type, message)
                elif isinstance(event, events.StreamEnded | events.StreamReset):
                    break
        except (OSError, H2Error, DecodeError) as error:
            raise ServiceDown(str(error) or type(error).__name__) from error
        _check_status(headers)

    def _start_call(self, path: str, message: bytes, half_close: bool) -> None:
        if self._http2.open_outbound_streams:  # The caller has abandoned the previous call.
            self._http2.reset_stream(self._stream_id, ErrorCodes.CANCEL)
        self._stream_id = self._http2.get_next_available_stream_id()
        uses_tls = self._writer.get_extra_info("ssl_object") is not None
        headers = [
            (":method", "POST"),
            (":scheme", "https" if uses_tls else "http"),
            (":authority", self._authority),
            (":path", path),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            # A server without a leader then ends a watch, so that another endpoint can be tried.
            ("hasleader", "true"),
        ]
        if self.token:
            headers.append(("token", self.token))
        self._http2.send_headers(self._stream_id, headers)
        body = len(message).to_bytes(_PREFIX_BYTES) + message
        self._http2.send_data(self._stream_id, body, half_close)

    async def _next_event(self) -> events.Event:
        """Returns the next event of the current call, and discards all others."""
        while True:
            while not self._events:
                self._events += self._http2.receive_data(await self._send_and_receive())
            event = self._events.popleft()
            if isinstance(event, events.DataReceived):
                self._http2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            if isinstance(event, events.ConnectionTerminated):
                raise ServiceDown("the server is closing the connection")
            if getattr(event, "stream_id", None) == self._stream_id:
                return event

    async def _send_and_receive(self) -> bytes:
        """Sends the pending frames and returns the next bytes. A silent server is pinged."""
        data = await self._exchange(self._settings.keepalive_seconds)
        if data is None:
            self._http2.ping(_PING_PAYLOAD)
            data = await self._exchange(self._settings.keepalive_timeout_seconds)
        if data is None:
            raise ServiceDown("the server did not respond to a ping")
        if not data:
            raise ServiceDown("the server closed the connection")
        return data

    async def _exchange(self, seconds: float | None) -> bytes | None:
        """Sends the pending frames, and returns what arrives within `seconds`, or None."""
        if self._writer.is_closing():
            return b""
        self._writer.write(self._http2.data_to_send())
        try:
            return await asyncio.wait_for(self._reader.read(_READ_BYTES), seconds)
        except TimeoutError:
            return None


def _take_message(received: bytearray) -> bytes | None:
    """Removes the first message from `received` and returns it, or None if it is incomplete."""
    end = _PREFIX_BYTES + int.from_bytes(received[:_PREFIX_BYTES])
    if end > _MAX_MESSAGE_BYTES:
        raise ServiceDown("the response is compressed or too large")
    if len(received) < end:
        return None
    message = bytes(received[_PREFIX_BYTES:end])
    del received[:end]
    return message


def _check_status(headers: dict[str, str]) -> None:
    """Raises CallFailed or ServiceDown unless the headers and trailers report success."""
    code = headers.get("grpc-status", "")
    if not code.isdecimal():
        raise ServiceDown(f"the response has no gRPC status (HTTP status {headers.get(':status')})")
    if int(code):
        raise CallFailed(int(code), unquote(headers.get("grpc-message", "")))
