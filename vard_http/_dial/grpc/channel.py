"""Calls with typed messages."""

import asyncio
import re
import socket
from collections.abc import Mapping
from functools import partial
from typing import Final, Self

from vard_http import __version__
from vard_http._dial.dialing import KEEPALIVE, create_connection, host_of, port_of, split_url
from vard_http._dial.errors import describe_error
from vard_http._dial.grpc.connection import Connection
from vard_http._dial.grpc.settings import ChannelSettings
from vard_http._dial.grpc.status import CallFailed, Code
from vard_http._dial.grpc.stream import PREFIX, Stream
from vard_http._dial.http.request import authority
from vard_http._dial.tls import SYSTEM_TLS
from vard_http._protobuf.protobuf import DecodeError, Message, decode, encode

# conda-forge's Python lacks the name. 25 is Linux's number.
_TCP_NOTSENT_LOWAT: Final = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
_SOCKET_OPTIONS: Final = (*KEEPALIVE, (socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, 1 << 16))
"""The kernel would take megabytes at once, which hides progress and delays other calls."""

_METADATA_NAME: Final = re.compile(r"(?!(?:te|host)$)[0-9a-z_.-]+")  # h2 rejects these two.
_METADATA_VALUE: Final = re.compile("[ -~]*")  # printable ASCII


class Call[M: Message]:
    """A call in progress, which leaving its `async with` block cancels.

    One task may send while another receives. Iterating yields the responses.
    """

    def __init__(
        self,
        connection: Connection,
        stream: Stream,
        response_type: type[M],
        timeout: float | None,
        max_message_bytes: int,
    ) -> None:
        self._connection = connection
        self._stream = stream
        self._response_type = response_type
        self._timeout = timeout
        self._max_message_bytes = max_message_bytes

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.cancel()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> M:
        response = await self.receive()
        if response is None:
            raise StopAsyncIteration
        return response

    @property
    def metadata(self) -> Mapping[str, str]:
        """Returns the response's headers and trailers, as far as they have arrived."""
        return self._stream.metadata

    @property
    def unread_bytes(self) -> int:
        return len(self._stream.received)

    @property
    def has_response(self) -> bool:
        """Returns whether a whole response has arrived, so that `receive` would not wait."""
        available = self.unread_bytes - PREFIX.size
        return available >= 0 and available >= PREFIX.unpack_from(self._stream.received)[1]

    async def send(self, request: Message, *, last: bool = False) -> None:
        """Returns once flow control has let the request go. Raises CallFailed.

        If the wait is cancelled, the request is still sent whole.
        """
        stream = self._stream
        if stream.half_closed:
            raise RuntimeError("the last request has been sent")
        if stream.ended:
            raise stream.failure or CallFailed(Code.CANCELLED, "the server has ended the call")
        message = encode(request)
        stream.unsent += PREFIX.pack(False, len(message))
        stream.unsent += message
        stream.half_closed = last
        self._connection.send(stream)
        while stream.unsent:
            await self._wait()
        if stream.failure is not None and not stream.received:
            raise stream.failure

    def finish_sending(self) -> None:
        """Tells the server that no more requests follow."""
        if not self._stream.half_closed:
            self._stream.half_closed = True
            self._connection.send(self._stream)

    async def receive(self) -> M | None:
        """Returns the next response, or None after the last. Raises CallFailed.

        Responses that preceded a failure are returned first. A cancelled wait loses nothing.
        """
        message = await self.receive_bytes()
        try:
            return None if message is None else decode(self._response_type, message)
        except DecodeError as error:
            raise self._fail(Code.INTERNAL, f"invalid response: {error}") from error

    async def receive_bytes(self) -> bytes | None:
        """Works like `receive` without decoding, for a message too large to decode at once."""
        stream = self._stream
        while (message := self._take_message()) is None:
            if stream.failure is not None:
                raise stream.failure
            if stream.ended and stream.received:
                raise self._fail(Code.INTERNAL, "the response ends within a message")
            if stream.ended:
                return None
            # What has arrived counts as read, because a message may be larger than the window.
            self._connection.reopen_window(stream, unread_bytes=0)
            await self._wait()
        self._connection.reopen_window(stream, len(stream.received))
        return message

    def cancel(self) -> None:
        """Ends the call, and discards the responses that have not been read."""
        self._fail(Code.CANCELLED, "the call was cancelled")

    def _take_message(self) -> bytes | None:
        try:
            return self._stream.take_message(self._max_message_bytes)
        except CallFailed as error:
            raise self._fail(error.code, str(error)) from None

    async def _wait(self) -> None:
        if not await self._stream.wait_for_progress(self._timeout):
            raise self._fail(Code.DEADLINE_EXCEEDED, "the request timed out")

    def _fail(self, code: int, text: str) -> CallFailed:
        failure = CallFailed(code, text, sent=self._stream.id != 0)
        self._connection.end(self._stream, failure)
        self._stream.failure = failure  # also if the server has reported success
        self._stream.received.clear()
        return failure


class Channel:
    """Makes gRPC calls over one connection to a server.

    It neither reconnects nor retries: only the caller knows which endpoint is next, and what is
    safe to repeat.
    """

    def __init__(
        self, connection: Connection, scheme: str, address: str, settings: ChannelSettings
    ) -> None:
        self.metadata = {"user-agent": f"vard-http/{__version__}"}
        """Every call carries these. etcd reads `token` and `hasleader`."""
        self._connection = connection
        self._scheme = scheme
        self._address = address
        self._settings = settings

    @classmethod
    async def open(cls, url: str, settings: ChannelSettings) -> Self:
        """Connects to a URL whose scheme is http, https, unix or unixs. Raises CallFailed."""
        try:
            async with asyncio.timeout(settings.dial_seconds):
                channel = cls(*await _connect(url, settings), settings)
                try:
                    await channel._connection.handshake_ended.wait()
                except BaseException:
                    channel.close()
                    raise
        except OSError as error:
            raise CallFailed(Code.UNAVAILABLE, describe_error(error), sent=False) from error
        if not channel.is_open:
            failure = CallFailed(Code.UNAVAILABLE, channel._connection.close_reason, sent=False)
            # In TLS 1.3, the rejection of a client's certificate arrives after the handshake.
            raise failure from channel._connection.lost_by
        return channel

    @property
    def is_open(self) -> bool:
        """Returns whether the channel takes new calls.

        A stopping server may still be completing earlier ones.
        """
        return not self._connection.close_reason

    def close(self) -> None:
        """Closes the connection, which fails the calls in progress."""
        self._connection.close("the channel is closed")

    async def call[M: Message](
        self,
        path: str,
        request: Message,
        response_type: type[M],
        *,
        metadata: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> M:
        """Calls a unary method. `timeout` replaces `request_seconds`. Raises CallFailed."""
        if timeout is None:
            timeout = self._settings.request_seconds
        async with self.stream(path, response_type, metadata=metadata, timeout=timeout) as call:
            await call.send(request, last=True)
            response = await call.receive()
            if response is None or await call.receive_bytes() is not None:
                raise CallFailed(Code.INTERNAL, "expected exactly one response")
            return response

    def stream[M: Message](
        self,
        path: str,
        response_type: type[M],
        *,
        metadata: Mapping[str, str] | None = None,
        timeout: float | None = None,
    ) -> Call[M]:
        """Starts a call of any kind. For a server-streaming method, send one request with `last`.

        The call fails if a sender or receiver waits `timeout` seconds without any byte of this call
        moving. Raises CallFailed for invalid metadata.
        """
        fields = {**self.metadata, **(metadata or {})}
        for name, value in fields.items():
            if not (_METADATA_NAME.fullmatch(name) and _METADATA_VALUE.fullmatch(value)):
                raise CallFailed(Code.INTERNAL, f"invalid metadata for {name!r}", sent=False)
        stream = Stream(
            [
                (":method", "POST"),
                (":scheme", self._scheme),
                (":authority", self._address),
                (":path", path),
                ("content-type", "application/grpc"),
                ("te", "trailers"),
                *fields.items(),
            ]
        )
        self._connection.start(stream)
        limit = self._settings.max_message_bytes
        return Call(self._connection, stream, response_type, timeout, limit)


async def _connect(url: str, settings: ChannelSettings) -> tuple[Connection, str, str]:
    """Returns a connection, and the scheme and authority for its requests. Raises OSError."""
    scheme, _, address = url.partition("://")
    tls = None
    if scheme in ("https", "unixs"):
        tls = settings.tls or SYSTEM_TLS.context()
        tls.set_alpn_protocols(["h2"])
    make_protocol = partial(Connection, settings)
    if scheme in ("unix", "unixs"):
        _, connection = await asyncio.get_running_loop().create_unix_connection(
            make_protocol, address, ssl=tls, server_hostname="localhost" if tls else None
        )
        address = "localhost"
    elif scheme in ("http", "https"):
        parts = split_url(url)
        address = authority(parts)
        _, connection = await create_connection(
            make_protocol, host_of(parts), port_of(parts), tls, options=_SOCKET_OPTIONS
        )
    else:
        raise OSError(f"unsupported protocol scheme in {url!r}")
    return connection, "https" if tls else "http", address
