"""Serves the streaming methods of the JSON gateway over WebSockets (v3 contract 7.3).

Each message from the client is a request, and each response is a text message. Unlike with a POST,
a client can send further requests at any time.
"""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing, suppress
from typing import Final

from vard_http._api.v3.rpc.calls import Streaming
from vard_http._api.v3.rpc.json_errors import error_line
from vard_http._api.v3.rpc.json_gateway import JsonStream, request_text
from vard_http._api.v3.rpc.metrics import CallCounters
from vard_http._config.claim import Claim
from vard_http._gocompat.gojson import GoJsonError
from vard_http._listener.memory import MemoryBudget
from vard_http._listener.websocket import WebSocket, header_tokens
from vard_http._statemachine.mvcc.errors import INVALID_ARGUMENT, StatusError

_ERROR_START: Final = b'{"error":'
"""The line of an error starts like this. It is the only line that may lack a final line feed."""


async def serve_websocket(
    method: Streaming,
    headers: Mapping[bytes, bytes],
    socket: WebSocket,
    peer: str,
    memory: MemoryBudget,
    claim: Claim,
    counters: CallCounters,
) -> None:
    """Runs one call of `method` until it ends or `socket` closes. Raises ConnectionError."""
    try:
        stream = JsonStream(method, _metadata_of(headers), peer, (), memory, claim, counters)
        await _connect(stream, socket)
        return
    except GoJsonError as error:
        failure = StatusError(INVALID_ARGUMENT, str(error))
    except StatusError as error:
        failure = error.status.error()  # Keeping the traceback here would make a cycle.
    await socket.send(error_line(claim, failure).removesuffix(b"\n"), last=True)


def _metadata_of(headers: Mapping[bytes, bytes]) -> Mapping[bytes, bytes]:
    """Returns the token of `Sec-WebSocket-Protocol: Bearer, TOKEN` as gRPC metadata.

    A browser can set no other header on a WebSocket. As in etcd, no other one is passed on.
    """
    match header_tokens(headers.get(b"sec-websocket-protocol", b"")):
        case [b"Bearer", token]:
            return {b"authorization": token}
        case _:
            return {}


async def _connect(stream: JsonStream, socket: WebSocket) -> None:
    """Connects `stream` to `socket` until either ends."""
    delivered = asyncio.Event()
    stream.on_delivered = delivered.set
    receiving = asyncio.create_task(_receive_requests(socket, stream, delivered))
    try:
        await _send_responses(stream, socket)
    finally:
        receiving.cancel()
        # A task that is cancelled in `asyncio.wait` would stay in a reference cycle.
        with suppress(asyncio.CancelledError):
            await receiving


async def _receive_requests(
    socket: WebSocket, stream: JsonStream, delivered: asyncio.Event
) -> None:
    """Passes each message to `stream` once the previous one was delivered, then ends the call."""
    try:
        while True:
            await delivered.wait()
            delivered.clear()
            message = await socket.receive()
            if message is None:
                break
            stream.feed(request_text(message))
            del message  # An idle stream must not keep its last request.
    except StatusError as error:
        stream.end(error)
    except ConnectionError:
        stream.end()
    else:
        stream.end()


async def _send_responses(stream: JsonStream, socket: WebSocket) -> None:
    """Sends each line of the response as a message. Raises GoJsonError for an invalid request."""
    response = await stream.begin("")
    if response.lines is None:
        # The call has ended before its first response, and any body is the error.
        if response.body:
            await socket.send(bytes(response.body).removesuffix(b"\n"), last=True)
        return
    assert isinstance(response.lines, AsyncGenerator)
    at_start = True
    async with aclosing(response.lines) as parts:
        async for part in parts:
            # A large response arrives in several parts.
            last = part.endswith(b"\n") or (at_start and part.startswith(_ERROR_START))
            sending = socket.send(part.removesuffix(b"\n"), last=last)
            del part  # A stream that waits must not keep a copy of its last response.
            await sending
            at_start = last
