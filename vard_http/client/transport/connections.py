"""A small HTTP/1.1 client on asyncio, with a connection pool and streamed bodies.

It exists because the standard library has no HTTP client for asyncio, and importing aiohttp takes
longer than most runs of `vardctl` do.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, TypeVar
from urllib.parse import urlsplit

from vard_http.client.compat import renamed_keywords
from vard_http.client.model import Response
from vard_http.client.transport.exchange import (
    Attempt,
    Failure,
    Listen,
    Open,
    Operation,
    Outcome,
    Step,
)
from vard_http.dial.dialing import create_connection
from vard_http.dial.sockets import KEEPALIVE
from vard_http.dial.tls import SYSTEM_TLS

T = TypeVar("T")

_READ_BYTES = 1 << 16
_MAX_HEADER_BYTES = 1 << 18
_STATUSES_WITHOUT_BODY = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
_TRUNCATED_RESPONSE = "the connection ended within the response"
_CONNECTION_ERRORS = (OSError, EOFError, ValueError, asyncio.LimitOverrunError)


class _Connection(asyncio.StreamReader):
    """A stream reader that notices data arriving while it is in the pool."""

    endpoint: str
    writer: asyncio.StreamWriter
    reused = False
    """Is true once a complete response has been read from the connection."""
    received = False
    """Is true if data or EOF has arrived since that response."""

    def feed_data(self, data: Any) -> None:
        self.received = True
        super().feed_data(data)

    def feed_eof(self) -> None:
        self.received = True
        super().feed_eof()

    def is_idle(self) -> bool:
        """Returns whether it can take a request. Anything sent unrequested means it is closing."""
        return not (self.received or self.at_eof() or self.writer.is_closing())

    def abort(self) -> None:
        """Closes the connection and discards unsent data."""
        self.writer.transport.abort()


class IncomingResponse:
    """An IncomingResponse has its status and headers, and reads its body on demand."""

    def __init__(
        self, connections: Connections, connection: _Connection, method: str, head: bytes
    ) -> None:
        """Parses the status line and headers in `head`. Raises ValueError if it is not HTTP."""
        status_line, *header_lines = head.decode("latin-1").rstrip("\r\n").split("\r\n")
        version, status, *_ = status_line.split(" ", 2)
        self.status = int(status)
        fields = (line.partition(":") for line in header_lines)
        self.headers = {name.lower(): value.strip() for name, _, value in fields}
        self._pieces: list[bytes] = []
        self._connections = connections
        self._connection = connection

        has_body = method != "HEAD" and self.status not in _STATUSES_WITHOUT_BODY
        length = float(self.headers.get("content-length", math.inf))
        self._chunked = has_body and "chunked" in self.headers.get("transfer-encoding", "").lower()
        self._in_trailers = False
        self._remaining = length if has_body and not self._chunked else 0
        """The unread bytes of the body or current chunk; infinite if the body ends at EOF."""
        closes = "close" in self.headers.get("connection", "").lower() or version != "HTTP/1.1"
        self._reusable = not closes and self._remaining != math.inf

    def response(self) -> Response:
        """Returns a Response whose body is what has been read since the last call."""
        body = b"".join(self._pieces)
        self._pieces = []
        return Response(self.status, self.headers, body)

    async def _read(self) -> bytes:
        """Returns the next piece of the body, or b"" at its end.

        Reading can continue after a cancellation. Raises OSError, EOFError and ValueError.
        """
        # Between two chunks: read lines up to the next chunk size, or to the end of the trailers.
        while self._chunked and not self._remaining:
            line = (await self._connection.readuntil(b"\r\n")).strip()
            if line and not self._in_trailers:
                self._remaining = int(line.partition(b";")[0], 16)  # extensions follow the ";"
                self._in_trailers = not self._remaining  # the last chunk has the size 0
            elif self._in_trailers and not line:
                self._chunked = False
        piece = b""
        if self._remaining:
            piece = await self._connection.read(int(min(self._remaining, _READ_BYTES)))
        self._remaining -= len(piece)
        if not piece:
            if 0 < self._remaining < math.inf:
                raise EOFError(_TRUNCATED_RESPONSE)
            self._connections.release(self._connection, reusable=self._reusable)
        return piece

    async def read_for(self, seconds: float, *, some: bool = False) -> Response | Failure | None:
        """Reads the rest of the body and returns the response, or None after `seconds`.

        With `some` it also returns None as soon as a piece has arrived.
        """
        try:
            async with asyncio.timeout(seconds):
                while piece := await self._read():
                    self._pieces.append(piece)
                    if some:
                        return None
        except TimeoutError:
            return None
        except _CONNECTION_ERRORS as error:
            self.close()
            return Failure(_describe_error(error), sent=True)
        except BaseException:
            self.close()
            raise
        return self.response()

    def close(self) -> None:
        """Abandons the rest of the body by closing the connection."""
        self._connection.abort()


@dataclass(eq=False, repr=False)
class Connections:
    """A client's connection pool. Its sockets belong to the running event loop."""

    context: ssl.SSLContext | None
    authorization: str | None
    timeout: float
    connect_timeout: float
    on_connection: Callable[[str, bool], object] | None
    unix_socket: str | None

    def __post_init__(self) -> None:
        self._reachable: dict[str, bool] = {}
        self._idle: dict[str, list[_Connection]] = {}
        self._loop: asyncio.AbstractEventLoop | None = None

    def timeout_for(self, attempt: Attempt) -> float:
        """Returns the attempt's own timeout in seconds, or else the client's."""
        return self.timeout if attempt.timeout is None else attempt.timeout

    async def send(self, attempt: Attempt) -> IncomingResponse | Failure:
        """Sends the request and returns the response as soon as its headers have arrived."""
        connection = None
        sent = False
        message = _encode_request(attempt, self.authorization)
        try:
            async with asyncio.timeout(self.timeout_for(attempt)):
                connection = await self._acquire(attempt.endpoint)
                transport = connection.writer.transport
                transport.write(message)
                # The server cannot act on a request that the kernel has not accepted completely.
                # TLS has its own buffers, so there the request must count as sent.
                tls = attempt.endpoint.startswith("https:")
                sent = tls or not transport.get_write_buffer_size()
                await connection.writer.drain()
                sent = True
                response = await self._read_head(connection, attempt.request.method)
            self._record_reachability(attempt.endpoint, True)
            return response
        except BaseException as error:
            if connection is not None:
                connection.abort()
            if not isinstance(error, _CONNECTION_ERRORS):
                raise
            was_reused = connection is not None and connection.reused
            if was_reused and attempt.request.repeatable and not isinstance(error, TimeoutError):
                # The server had probably just closed the idle connection, so try another one.
                return await self.send(attempt)
            self._record_reachability(attempt.endpoint, False)
            return Failure(_describe_error(error), sent)

    def release(self, connection: _Connection, *, reusable: bool) -> None:
        """Puts a connection back into the pool after a complete response, or closes it."""
        connection.received = False
        connection.reused = True
        if reusable and connection.is_idle():
            self._idle.setdefault(connection.endpoint, []).append(connection)
        else:
            connection.abort()

    async def close(self) -> None:
        """Closes the idle connections."""
        for connection in [each for pool in self._idle.values() for each in pool]:
            connection.writer.close()
            with contextlib.suppress(OSError):
                await connection.writer.wait_closed()
        self._idle.clear()

    def _record_reachability(self, endpoint: str, reachable: bool) -> None:
        was_reachable = self._reachable.get(endpoint, False)
        self._reachable[endpoint] = reachable
        if self.on_connection is not None and reachable != was_reachable:
            self.on_connection(endpoint, reachable)

    async def _acquire(self, endpoint: str) -> _Connection:
        """Returns an idle connection that is still open, or a new one. Raises OSError."""
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            # The pooled connections belong to another loop, or to the parent of a fork.
            self._loop = loop
            self._idle = {}
        # Let the loop read what has arrived, so that no write goes out on a connection that the
        # server has closed: the write would be lost, and its outcome unknown.
        await asyncio.sleep(0)  # the loop polls the sockets
        await asyncio.sleep(0)  # the loop runs the read callbacks
        pool = self._idle.get(endpoint, [])
        while pool:
            connection = pool.pop()
            if connection.is_idle():
                return connection
            connection.abort()
        async with asyncio.timeout(self.connect_timeout):
            return await self._connect(endpoint, loop)

    async def _connect(self, endpoint: str, loop: asyncio.AbstractEventLoop) -> _Connection:
        parts = urlsplit(endpoint)
        assert parts.hostname is not None
        tls = (self.context or SYSTEM_TLS.context()) if parts.scheme == "https" else None
        reader = _Connection(limit=_MAX_HEADER_BYTES, loop=loop)
        protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
        host = parts.hostname
        port = parts.port or (80 if tls is None else 443)
        if self.unix_socket:
            transport, _ = await loop.create_unix_connection(lambda: protocol, self.unix_socket)
        else:
            transport, _ = await create_connection(lambda: protocol, host, port, tls)
            for option in KEEPALIVE:
                transport.get_extra_info("socket").setsockopt(*option)
        transport.set_write_buffer_limits(0)  # so that `drain` waits for the last byte
        reader.endpoint = endpoint
        reader.writer = asyncio.StreamWriter(transport, protocol, reader, loop)
        return reader

    async def _read_head(self, connection: _Connection, method: str) -> IncomingResponse:
        """Reads the status line and headers, skipping informational (1xx) responses."""
        while True:
            head = await connection.readuntil(b"\r\n\r\n")
            response = IncomingResponse(self, connection, method, head)
            if response.status >= HTTPStatus.OK:
                return response

    patience = timeout_for  # the name in earlier releases

    def give_back(self, connection: _Connection, *, kept: bool) -> None:
        """Calls `release`, which had this name in earlier releases."""
        self.release(connection, reusable=kept)


class Executor:
    """Performs the I/O for the steps of one operation at a time (see exchange.py)."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._long_poll: IncomingResponse | None = None
        self._streamed = False

    async def perform(self, step: Step) -> Outcome:
        """Sends a request, waits on the open long poll, or sleeps, and returns the outcome."""
        if isinstance(step, Attempt):
            return await self._attempt(step)
        if isinstance(step, Listen):
            return await self._listen(step.seconds)
        await asyncio.sleep(step.seconds)
        return None

    def close(self) -> None:
        """Abandons the open long poll, if there is one."""
        if self._long_poll is not None:
            self._long_poll.close()
            self._long_poll = None

    async def _attempt(self, attempt: Attempt) -> Response | Failure | Open:
        incoming = await self._connections.send(attempt)
        if isinstance(incoming, Failure):
            return incoming
        hold = attempt.request.hold
        if hold is not None and incoming.status == HTTPStatus.OK:
            self.close()  # this long poll replaces the previous one
            self._long_poll = incoming
            self._streamed = attempt.request.streamed
            return await self._listen(hold)
        outcome = await incoming.read_for(self._connections.timeout_for(attempt))
        if outcome is None:
            incoming.close()
            return Failure("timed out", sent=True)
        return outcome

    async def _listen(self, seconds: float) -> Response | Failure | Open:
        if self._long_poll is None:
            return Failure("nothing is open", sent=True)
        outcome = await self._long_poll.read_for(seconds, some=self._streamed)
        if outcome is None:
            return Open(self._long_poll.response())
        self._long_poll = None
        return outcome


async def run_operation(operation: Operation[T], executor: Executor, step: Step | None = None) -> T:
    """Drives an operation to its end and returns its result. `step` resumes one that has started.

    An exception that interrupts a step is raised inside the operation. If the operation then has
    cleanup to do, such as leaving a lock's queue, that finishes despite a second cancellation.
    """
    try:
        if step is None:
            step = next(operation)
        while True:
            try:
                outcome = await executor.perform(step)
            except BaseException as error:
                cleanup_step = operation.throw(error)
                return await asyncio.shield(run_operation(operation, executor, cleanup_step))
            step = operation.send(outcome)
    except StopIteration as end:
        result: T = end.value
        return result


def _encode_request(attempt: Attempt, authorization: str | None) -> bytes:
    """Returns the request's bytes. Raises ValueError for a line break in its target or headers."""
    request = attempt.request
    credentials = authorization if request.token is None else request.token
    headers = {
        "Host": urlsplit(attempt.endpoint).netloc,
        "Content-Type": request.content_type,
        "Authorization": credentials if attempt.trusted else None,
    }
    lines = [f"{request.method} {request.target} HTTP/1.1"]
    lines += [f"{name}: {value}" for name, value in headers.items() if value]
    if request.body is not None or request.method in ("POST", "PUT"):
        lines.append(f"Content-Length: {len(request.body or b'')}")
    if any(set(line) & {"\r", "\n"} for line in lines):
        raise ValueError("a line break in the head of a request")
    return "\r\n".join([*lines, "", ""]).encode("latin-1") + (request.body or b"")


def _describe_error(error: Exception) -> str:
    """Returns the operating system's message, which asyncio replaces or wraps with addresses."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, ConnectionResetError):
        return os.strerror(errno.ECONNRESET)
    if isinstance(error, asyncio.IncompleteReadError):
        return _TRUNCATED_RESPONSE if error.partial else "the connection ended before the response"
    if isinstance(error, OSError):
        # The errno of TLS and DNS errors is not a system error number.
        if error.errno and not isinstance(error, ssl.SSLError | socket.gaierror):
            return os.strerror(error.errno)
        return error.strerror or str(error) or type(error).__name__
    return str(error) or type(error).__name__


# Earlier releases used these names, and programs may still import them.
Answer = IncomingResponse
Line = Executor
run = renamed_keywords(line="executor")(run_operation)
