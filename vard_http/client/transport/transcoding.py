"""Sends requests for v3's JSON gateway as gRPC calls, and renders the responses as it would.

Only over gRPC does a certificate's common name identify a user. As with HTTP/1.1, a connection
carries one call at a time and is closed if that is abandoned, so failover works alike for both.
"""

import asyncio
import json
import ssl
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from http import HTTPStatus
from typing import Final

from vard_http._dial import http
from vard_http._dial.errors import describe_error
from vard_http._dial.grpc import Call, CallFailed, Channel, ChannelSettings, Code
from vard_http._dial.http.client import IDLE_TIMEOUT_SECONDS
from vard_http._gocompat.gojson import GoJsonError
from vard_http._protobuf import jsonpb
from vard_http._protobuf.protobuf import Message
from vard_http.client.transport.grpc_methods import METHODS, Method

_HTTP_STATUSES: Final[Mapping[int, int]] = {
    Code.INVALID_ARGUMENT: HTTPStatus.BAD_REQUEST,
    Code.DEADLINE_EXCEEDED: HTTPStatus.GATEWAY_TIMEOUT,
    Code.NOT_FOUND: HTTPStatus.NOT_FOUND,
    Code.PERMISSION_DENIED: HTTPStatus.FORBIDDEN,
    Code.RESOURCE_EXHAUSTED: HTTPStatus.TOO_MANY_REQUESTS,
    Code.FAILED_PRECONDITION: HTTPStatus.PRECONDITION_FAILED,
    Code.OUT_OF_RANGE: HTTPStatus.BAD_REQUEST,
    Code.UNIMPLEMENTED: HTTPStatus.NOT_IMPLEMENTED,
    Code.UNAVAILABLE: HTTPStatus.SERVICE_UNAVAILABLE,
    Code.UNAUTHENTICATED: HTTPStatus.UNAUTHORIZED,
}


class TranscodedResponse:
    """Reads like an HTTP response. `release` takes back the channel of an ended call."""

    def __init__(
        self, method: Method, channel: Channel, call: Call[Message], release: Callable[[], None]
    ) -> None:
        self.status: int = HTTPStatus.OK
        self.headers = {"content-type": "application/json"}
        self._method = method
        self._channel = channel
        self._call = call
        self._release = release
        self._first_piece = b""
        self._complete = False

    async def start(self, requests: list[Message]) -> None:
        """Waits for the first message, which decides the status. Raises RequestFailed."""
        try:
            for number, request in enumerate(requests, 1):
                await self._call.send(request, last=number == len(requests))
            self._first_piece = await self._receive()
        except CallFailed as error:
            self._first_piece = self._render_error(error)
            self.status = _HTTP_STATUSES.get(error.code, HTTPStatus.INTERNAL_SERVER_ERROR)

    async def read_some(self) -> bytes:
        """Returns the next message, or b"" after the last. Raises RequestFailed."""
        piece, self._first_piece = self._first_piece, b""
        if piece or self._complete:
            return piece
        try:
            return await self._receive()
        except CallFailed as error:
            return self._render_error(error)

    def close(self) -> None:
        if not self._complete:
            self._channel.close()

    async def _receive(self) -> bytes:
        message = await self._call.receive()
        if message is None:
            self._finish()
            return b""
        text = jsonpb.to_json(message)
        return b'{"result":%b}\n' % text if self._method.streams else text

    def _render_error(self, error: CallFailed) -> bytes:
        """Returns the server's error as JSON. Raises RequestFailed for that of the connection."""
        if self._call.metadata.get("grpc-status") != str(error.code):
            raise http.RequestFailed(str(error), sent=error.sent) from error
        self._finish()
        status = {"code": error.code, "message": str(error)}
        body = {"error": status} if self._method.streams else {"error": str(error), **status}
        return f"{json.dumps(body)}\n".encode()

    def _finish(self) -> None:
        self._complete = True
        self._release()


class Transcoder:
    """Sends requests for the JSON gateway as gRPC calls.

    It has a pool of channels, which belong to the event loop in which it was created.
    """

    def __init__(self, tls: ssl.SSLContext) -> None:
        self.loop = asyncio.get_running_loop()
        self.opened = 0
        self._tls = tls
        self._idle: dict[str, dict[Channel, asyncio.TimerHandle]] = {}
        self._closed = False

    async def send(
        self, request: http.Request, timeout: float, connect_timeout: float
    ) -> TranscodedResponse:
        """Returns the response once its first message has arrived. Raises RequestFailed."""
        method, messages = _parse(request)
        settings = ChannelSettings(
            tls=self._tls, dial_seconds=connect_timeout, keepalive_seconds=None
        )
        sent_before = False
        while True:
            pooled = await self._take_idle(request.origin)
            try:
                channel = pooled or await Channel.open(request.origin, settings)
                self.opened += pooled is None
                return await self._call(channel, request, method, messages, timeout)
            except TimeoutError as error:
                raise http.RequestFailed(describe_error(error), sent=True) from error
            except (CallFailed, http.RequestFailed) as error:
                sent_before |= error.sent
                # The server has probably just closed an idle connection.
                if pooled is None or (error.sent and not request.repeatable):
                    raise http.RequestFailed(str(error), sent=sent_before) from error

    async def aclose(self) -> None:
        """Closes the idle channels now, and the others when their calls end."""
        self._closed = True
        idle = [item for pool in self._idle.values() for item in pool.items()]
        self._idle = {}
        for channel, expiry in idle:
            expiry.cancel()
            channel.close()
        await asyncio.sleep(0)  # the loop closes the sockets

    async def _call(
        self,
        channel: Channel,
        request: http.Request,
        method: Method,
        messages: list[Message],
        timeout: float,
    ) -> TranscodedResponse:
        token = dict(request.headers).get("Authorization", "")
        # A v2 client's password is no token, and would hide the certificate's user.
        metadata = {"token": token} if token and not token.startswith("Basic ") else {}
        try:
            call = channel.stream(method.path, method.response_type, metadata=metadata)
            release = partial(self._release, request.origin, channel)
            response = TranscodedResponse(method, channel, call, release)
            async with asyncio.timeout(timeout):
                await response.start(messages)
        except BaseException:
            channel.close()
            raise
        return response

    async def _take_idle(self, endpoint: str) -> Channel | None:
        # A write on a connection that the server has closed would have an unknown outcome.
        await asyncio.sleep(0)  # the loop polls the sockets
        await asyncio.sleep(0)  # the loop runs the read callbacks
        pool = self._idle.get(endpoint)
        if not pool:
            return None
        channel, expiry = pool.popitem()
        expiry.cancel()
        return channel

    def _release(self, endpoint: str, channel: Channel) -> None:
        if self._closed:
            channel.close()
            return
        pool = self._idle.setdefault(endpoint, {})

        def expire() -> None:
            del pool[channel]
            channel.close()

        pool[channel] = self.loop.call_later(IDLE_TIMEOUT_SECONDS, expire)


def _parse(request: http.Request) -> tuple[Method, list[Message]]:
    """Returns a request's method and messages. Raises RequestFailed."""
    method = METHODS.get(request.target.removeprefix("/v3/"))
    if method is None:
        raise http.RequestFailed(f"{request.target} is not a v3 method", sent=False)
    text = (request.body or b"").decode(errors="surrogateescape")
    try:
        return method, list(_messages(method, text))
    except GoJsonError as error:
        raise http.RequestFailed(f"invalid request: {error}", sent=False) from error


def _messages(method: Method, text: str) -> Iterator[Message]:
    message, end = jsonpb.parse(method.request_type, text)
    yield message
    while method.streams and (start := jsonpb.skip_whitespace(text, end)) < len(text):
        message, end = jsonpb.parse(method.request_type, text, start)
        yield message
