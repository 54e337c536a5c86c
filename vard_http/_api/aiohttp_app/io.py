"""Reads request bodies from aiohttp, and writes responses and WebSocket messages to it.

This is for a program that serves the application itself. What a request buffers there counts
towards the member's memory budget too.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, contextmanager, suppress
from functools import lru_cache
from typing import Final, Literal, Self, cast

from aiohttp import HttpVersion11, StreamReader, WSCloseCode, WSMsgType, web
from aiohttp.http import HttpProcessingError, StreamWriter
from multidict import CIMultiDict

from vard_http._api.aiohttp_app.bodies import take_arrived
from vard_http._api.common.request import TEXT, Request
from vard_http._api.common.route_table import WebSocketHandler
from vard_http._api.http.routing import subprotocol_of
from vard_http._api.http.service import Service
from vard_http._api.http.streaming import (
    chunks_of,
    is_streamed,
    send_timeout_seconds,
)
from vard_http._listener.addresses import unmapped
from vard_http._listener.body import BrokenBodyError, ReadPart
from vard_http._listener.fairness.queues import Ticket
from vard_http._listener.handler import BODY_TIMEOUT_SECONDS, LARGE_WRITE_BYTES, WRITE_SLICE_BYTES
from vard_http._listener.http1 import FIELD_OVERHEAD_BYTES
from vard_http._listener.render import frame_part
from vard_http._listener.responses import (
    REASON_PHRASES,
    Headers,
    Response,
    SuccessResponse,
    header_pairs,
)
from vard_http._util.logger import Logger

log = Logger("api")

SERVICE: Final = web.AppKey("service", Service)

CORS_HEADERS: Final = web.RequestKey("cors_headers", tuple)
"""Holds the CORS headers that the response gets, unless it opts out."""

REQUEST: Final = web.RequestKey("request", Request)
"""Holds the request in the form that handlers take."""

TICKET: Final = web.RequestKey("ticket", Ticket)
"""Holds the request's place in its client's window."""

BAD_REQUEST: Final = Response(
    400, ((b"Content-Type", TEXT),), b"400 Bad Request", cors=False, close=True
)
"""Go's server responds like this to a request that it cannot parse."""

_REASONS: Final = {status: phrase.decode() for status, phrase in REASON_PHRASES.items()}

_FRAMING_ERRORS: Final = (web.RequestPayloadError, HttpProcessingError)

CLOSE_TIMEOUT_SECONDS: Final = 1.0
"""A WebSocket client has this long to acknowledge a close frame."""


def encode(text: str) -> bytes:
    """Returns the bytes that aiohttp has decoded to `text`."""
    return text.encode("utf-8", "surrogateescape")


def _decode(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")


cors_pairs: Final = lru_cache(maxsize=8)(header_pairs)
"""Returns the value of `request[CORS_HEADERS]` for the result of `Cors.header_lines`."""


@lru_cache(maxsize=8)
def _cors_headers(cors: Headers) -> CIMultiDict[str]:
    return CIMultiDict((_decode(name), _decode(value)) for name, value in cors)


@lru_cache(maxsize=8)
def _headers(cors: Headers, block: bytes) -> CIMultiDict[str]:
    """Converts the headers of a response. The result is shared, and must not be changed.

    All reads between two writes have the same headers.
    """
    headers = _cors_headers(cors).copy()
    headers.extend([line.partition(": ")[::2] for line in _decode(block).split("\r\n")[:-1]])
    return headers


class RequestReservation:
    """Counts the bytes that one request buffers, for the duration of a `with` block."""

    def __init__(self, request: web.Request) -> None:
        self._request = request
        self._memory = request.app[SERVICE].memory
        self._address = unmapped(request.remote or "")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._memory.release(self)

    def update(self, size: int, timeout: float | None = None) -> None:
        """Records progress. The connection is closed if there is none for `timeout` seconds."""
        self._memory.reserve(
            self, size, timeout, restart_timeout=True, progressed=True, address=self._address
        )

    def hold(self, size: int) -> None:
        """Records bytes that wait for this member, not for the client."""
        self._memory.reserve(self, size, None, server_bytes=size, address=self._address)

    def abort(self) -> None:
        """Closes the connection. The budget calls this to free memory, or after the timeout."""
        _abort(self._request)


def _abort(request: web.Request) -> None:
    if request.transport is not None:
        request.transport.abort()


@contextmanager
def _aborting_if_interrupted(request: web.Request) -> Iterator[None]:
    """Closes the connection if the block, which sends a response itself, does not complete.

    The client then cannot mistake the response for a complete one. And a middleware that has
    cancelled the handler cannot write its own response, such as a 504, into the body.
    """
    try:
        yield
    except BaseException:
        _abort(request)
        raise


def head_size(request: web.Request) -> int:
    """Estimates the memory of a head, which aiohttp keeps as bytes and as text."""
    sizes = (len(name) + len(value) + FIELD_OVERHEAD_BYTES for name, value in request.raw_headers)
    return 2 * (len(request.raw_path) + sum(sizes))


async def read_body(request: web.Request, limit: int, head_bytes: int = 0) -> bytes | None:
    """Returns the first `limit` bytes of the body, or None if its framing is invalid.

    Raises UnusableBodyError, or ConnectionError if the client leaves or is disconnected for sending
    too slowly.
    """
    content = request.content
    try:
        body = bytearray((await take_arrived(request))[:limit])
        with RequestReservation(request) as reservation:
            while len(body) < limit and not content.at_eof():
                if not content.is_eof():
                    reservation.update(head_bytes + len(body), BODY_TIMEOUT_SECONDS)
                body += await content.read(limit - len(body))
    except _FRAMING_ERRORS:
        return None
    return bytes(body)


async def open_duplex_body(request: web.Request) -> ReadPart:
    """Returns the reader for the body of a duplex request. Raises UnusableBodyError."""
    arrived = b""
    with suppress(*_FRAMING_ERRORS, ConnectionError):  # The first read raises it again.
        arrived = await take_arrived(request)
    content = request.content

    async def read_next() -> bytes:
        nonlocal arrived
        part, arrived = arrived, b""
        return part or await read_part(content)

    return read_next


async def read_part(content: StreamReader) -> bytes:
    """Returns the next part of a duplex request's body. Raises BrokenBodyError."""
    try:
        return await content.readany()
    except (*_FRAMING_ERRORS, ConnectionError):
        # aiohttp's own message may quote the input.
        raise BrokenBodyError("malformed chunked encoding") from None


async def respond(request: web.Request, response: Response) -> web.StreamResponse:
    """Converts a response for aiohttp. A streamed or long one is sent before this returns."""
    cors = request.get(CORS_HEADERS, ()) if response.cors else ()
    if type(response) is SuccessResponse and len(response.body) <= LARGE_WRITE_BYTES:
        # Fast path for the usual response of both APIs.
        headers = _headers(cors, response.headers)
        return web.Response(status=response.status, headers=headers, body=response.body)
    headers = _headers(cors, response.block).copy()
    if response.sniffed_type:
        headers["Content-Type"] = _decode(response.sniffed_type)
    status = response.status
    reason = _REASONS[status]
    result: web.StreamResponse
    is_long = len(response.body) > LARGE_WRITE_BYTES
    if is_streamed(response) or is_long:
        # aiohttp would keep the body of a `web.Response` while the connection is idle.
        result = web.StreamResponse(status=status, reason=reason, headers=headers)
    else:
        result = web.Response(status=status, reason=reason, headers=headers, body=response.body)
    # Without chunks, only closing the connection marks the end of a stream.
    if response.close or (is_streamed(response) and request.version < HttpVersion11):
        result.force_close()
    if is_streamed(response):
        chunks = chunks_of(request.app[SERVICE], response)
        await _stream(request, result, chunks, send_timeout_seconds(response))
    elif is_long:
        result.content_length = len(response.body)
        if request.method != "HEAD":
            await _stream(request, result, _slices(request, response.body), None)
    return result


async def _slices(request: web.Request, body: bytes | bytearray) -> AsyncGenerator[bytes]:
    """Yields a long body in slices, so that writing it does not block the event loop."""
    with RequestReservation(request) as reservation:
        for start in range(0, len(body), WRITE_SLICE_BYTES):
            reservation.update(len(body))
            yield bytes(body[start : start + WRITE_SLICE_BYTES])
            await asyncio.sleep(0)


async def _stream(
    request: web.Request,
    response: web.StreamResponse,
    chunks: AsyncGenerator[bytes],
    timeout: float | None,
) -> None:
    """Sends a whole response. The client may take `timeout` seconds to read each of `chunks`."""
    if (ticket := request.get(TICKET)) is not None:
        ticket.release()
    try:
        with _aborting_if_interrupted(request):
            # A generator cleans up only once it has started, so it runs even if the client is gone.
            with suppress(ConnectionError):
                await response.prepare(request)
            await _write_chunks(cast(StreamWriter, request.writer), chunks, timeout)
            # aiohttp would end the body only after the middlewares, which may respond differently.
            await response.write_eof()
    except Exception as error:
        if not isinstance(error, ConnectionError):
            log.warning("aborted a streamed response", error=repr(error))


async def _write_chunks(
    writer: StreamWriter, chunks: AsyncGenerator[bytes], timeout: float | None
) -> None:
    # aiohttp would make a chunk of each write, so the framing is done here until the last chunk.
    is_chunked = writer.chunked
    writer.chunked = False
    missing_bytes = 0
    try:
        async with aclosing(chunks):
            async for chunk in chunks:
                if is_chunked:
                    chunk, missing_bytes = frame_part(chunk, missing_bytes)
                await writer.write(chunk, drain=False)
                del chunk  # A stream that waits must not keep its last chunk.
                async with asyncio.timeout(timeout):
                    await writer.drain()
    finally:
        writer.chunked = is_chunked


async def serve_websocket(
    request: web.Request, call: Request, handle: WebSocketHandler, max_message_bytes: int
) -> web.StreamResponse:
    """Accepts a valid upgrade request, runs `handle`, and closes the WebSocket."""
    subprotocol = subprotocol_of(call.headers)
    response: web.WebSocketResponse[Literal[False]] = web.WebSocketResponse(
        timeout=CLOSE_TIMEOUT_SECONDS,
        protocols=(subprotocol.decode(),) if subprotocol else (),
        autoping=False,
        compress=False,
        max_msg_size=max_message_bytes,
        decode_text=False,
    )
    await response.prepare(request if subprotocol else _without_subprotocols(request))
    try:
        with _aborting_if_interrupted(request):
            await response.close(code=await _run_websocket(request, call, handle, response))
    finally:
        if (error := response.exception()) is not None:
            error.__traceback__ = None  # It makes a cycle with the response.
    return response


async def _run_websocket(
    request: web.Request,
    call: Request,
    handle: WebSocketHandler,
    response: web.WebSocketResponse[Literal[False]],
) -> WSCloseCode:
    with RequestReservation(request) as reservation:
        try:
            await handle(call, _WebSocket(response, reservation))
        except ConnectionError:
            _abort(request)
        except Exception:
            log.exception("a request failed")
            return WSCloseCode.INTERNAL_ERROR
    return WSCloseCode.OK


def _without_subprotocols(request: web.Request) -> web.Request:
    """Hides the offer from aiohttp, which logs one that it declines. It may hold a token."""
    # aiohttp cannot clone a header that is not UTF-8.
    headers = CIMultiDict(
        (name, encode(value).decode("utf-8", "replace")) for name, value in request.headers.items()
    )
    headers.popall("Sec-WebSocket-Protocol", None)
    return request.clone(headers=headers)


class _WebSocket:
    """Implements `net.websocket.WebSocket` with aiohttp, which sends only whole messages."""

    def __init__(
        self, response: web.WebSocketResponse[Literal[False]], reservation: RequestReservation
    ) -> None:
        self._response = response
        self._reservation = reservation
        self._message = bytearray()

    async def receive(self) -> bytes | None:
        while True:
            message = await self._response.receive()
            if message.type in (WSMsgType.TEXT, WSMsgType.BINARY):
                return bytes(message.data)
            if message.type is WSMsgType.PING:
                await self._response.pong(message.data)
            elif message.type is not WSMsgType.PONG:
                return None

    async def send(self, part: bytes, *, last: bool) -> None:
        if self._response.closed:
            raise ConnectionResetError("the WebSocket is closed")
        if self._message or not last:
            self._message += part
            self._reservation.hold(len(self._message))
            if not last:
                return
            part = bytes(self._message)
            self._message = bytearray()
            self._reservation.hold(0)
        await self._response.send_frame(part, WSMsgType.TEXT)
