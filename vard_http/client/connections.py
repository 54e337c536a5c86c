"""HTTP/1.1 over asyncio: connections that are kept, and answers that are read piece by piece.

The standard library has no HTTP client for asyncio, and aiohttp takes longer to import than most
runs of `vardctl` do.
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

from vard_http.client.exchange import Attempt, Failure, Listen, Open, Operation, Outcome, Step
from vard_http.client.model import Response

T = TypeVar("T")

_READ_BYTES = 1 << 16
_MAX_HEADER_BYTES = 1 << 18
_STATUSES_WITHOUT_BODY = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
_TRUNCATED_RESPONSE = "the connection ended within the answer"
_CONNECTION_ERRORS = (OSError, EOFError, ValueError, asyncio.LimitOverrunError)

# Lets the kernel find out within some 25 s that the host of a long poll is gone.
_KEEPALIVE_OPTIONS = (
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 10),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 5),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3),
)


class _Connection(asyncio.StreamReader):
    endpoint: str
    writer: asyncio.StreamWriter
    kept = False
    """Whether it has had an answer before."""
    heard = False
    """Whether something has come since then."""

    def feed_data(self, data: Any) -> None:
        self.heard = True
        super().feed_data(data)

    def feed_eof(self) -> None:
        self.heard = True
        super().feed_eof()

    def is_idle(self) -> bool:
        """Whether it can take a request: an idle connection has nothing to tell but its end."""
        return not (self.heard or self.at_eof() or self.writer.is_closing())

    def cut(self) -> None:
        """Close it without sending what has not been sent."""
        self.writer.transport.abort()


class IncomingResponse:
    """An answer whose head has come."""

    def __init__(
        self, connections: Connections, connection: _Connection, method: str, head: bytes
    ) -> None:
        """Raises ValueError for what is not HTTP."""
        first, *fields = head.decode("latin-1").rstrip("\r\n").split("\r\n")
        version, status, *_ = first.split(" ", 2)
        pairs = (field.partition(":") for field in fields)
        self.status = int(status)
        self.headers = {name.lower(): value.strip() for name, _, value in pairs}
        self._pieces: list[bytes] = []
        self._connections = connections
        self._connection = connection
        self._chunked = "chunked" in self.headers.get("transfer-encoding", "").lower()
        self._trailing = False
        length = float(self.headers.get("content-length", math.inf))
        bodiless = method == "HEAD" or self.status in _STATUSES_WITHOUT_BODY
        self._left = 0 if bodiless or self._chunked else length
        self._chunked &= not bodiless
        closes = "close" in self.headers.get("connection", "").lower() or version != "HTTP/1.1"
        self._kept = not closes and self._left != math.inf

    def response(self) -> Response:
        """The answer with what has come since the last call."""
        pieces, self._pieces = self._pieces, []
        return Response(self.status, self.headers, b"".join(pieces))

    async def _read(self) -> bytes:
        """The next piece of the body, empty at its end. Who is cancelled here can go on reading.

        Raises OSError, EOFError, ValueError.
        """
        while self._chunked and not self._left:
            line = (await self._connection.readuntil(b"\r\n")).strip()
            if line and not self._trailing:
                self._left = int(line.partition(b";")[0], 16)
                self._trailing = not self._left
            elif self._trailing and not line:
                self._chunked = False
        piece = (
            await self._connection.read(int(min(self._left, _READ_BYTES))) if self._left else b""
        )
        self._left -= len(piece)
        if not piece and 0 < self._left < math.inf:
            raise EOFError(_TRUNCATED_RESPONSE)
        if not piece:
            self._connections.give_back(self._connection, kept=self._kept)
        return piece

    async def read_for(self, seconds: float, *, some: bool = False) -> Response | Failure | None:
        """The rest, None if its end does not come in time, or, with `some`, once there is more."""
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
        """Give up the rest."""
        self._connection.cut()


@dataclass(eq=False, repr=False)
class Connections:
    """Kept connections by endpoint, as a client's options say. They belong to the running loop."""

    context: ssl.SSLContext | None
    authorization: str | None
    timeout: float
    connect_timeout: float
    on_connection: Callable[[str, bool], object] | None
    unix_socket: str | None

    def __post_init__(self) -> None:
        self._answering: dict[str, bool] = {}
        self._idle: dict[str, list[_Connection]] = {}
        self._loop: asyncio.AbstractEventLoop | None = None

    def patience(self, attempt: Attempt) -> float:
        return self.timeout if attempt.timeout is None else attempt.timeout

    async def send(self, attempt: Attempt) -> IncomingResponse | Failure:
        """The answer once its head is there."""
        connection, sent = None, False
        message = _encode_request(attempt, self.authorization)
        try:
            async with asyncio.timeout(self.patience(attempt)):
                connection = await self._acquire(attempt.endpoint)
                transport = connection.writer.transport
                transport.write(message)
                # What the kernel did not take in whole the server cannot act on. TLS has buffers of
                # its own, so there it stays unknown.
                tls = attempt.endpoint.startswith("https:")
                sent = tls or not transport.get_write_buffer_size()
                await connection.writer.drain()
                sent = True
                answer = await self._read_head(connection, attempt.request.method)
            self._record_reachability(attempt.endpoint, True)
            return answer
        except BaseException as error:
            if connection is not None:
                connection.cut()
            if not isinstance(error, _CONNECTION_ERRORS):
                raise
            was_kept = connection is not None and connection.kept
            if was_kept and attempt.request.repeatable and not isinstance(error, TimeoutError):
                return await self.send(attempt)  # the server had just closed it
            self._record_reachability(attempt.endpoint, False)
            return Failure(_describe_error(error), sent)

    def give_back(self, connection: _Connection, *, kept: bool) -> None:
        """Keep a connection whose answer was read to its end, unless the server closes it."""
        connection.heard, connection.kept = False, True
        if kept and connection.is_idle():
            self._idle.setdefault(connection.endpoint, []).append(connection)
        else:
            connection.cut()

    async def close(self) -> None:
        """Close the connections that are idle."""
        for connection in [each for kept in self._idle.values() for each in kept]:
            connection.writer.close()
            with contextlib.suppress(OSError):
                await connection.writer.wait_closed()
        self._idle.clear()

    def _record_reachability(self, endpoint: str, answers: bool) -> None:
        before = self._answering.get(endpoint, False)
        self._answering[endpoint] = answers
        if self.on_connection is not None and answers != before:
            self.on_connection(endpoint, answers)

    async def _acquire(self, endpoint: str) -> _Connection:
        """A connection that was open a moment ago, or a new one. Raises OSError."""
        loop = asyncio.get_running_loop()
        if self._loop is not loop:  # those of another loop, or of the process that forked us
            self._loop, self._idle = loop, {}
        # Let the loop read what has arrived, so that no write goes out on a connection that the
        # server has closed: it would be lost, and its outcome unknown.
        await asyncio.sleep(0)  # polls
        await asyncio.sleep(0)  # calls those that have something to read
        kept = self._idle.get(endpoint, [])
        while kept:
            if (connection := kept.pop()).is_idle():
                return connection
            connection.cut()
        async with asyncio.timeout(self.connect_timeout):
            return await self._connect(endpoint, loop)

    async def _connect(self, endpoint: str, loop: asyncio.AbstractEventLoop) -> _Connection:
        parts = urlsplit(endpoint)
        assert parts.hostname is not None
        tls = (self.context or ssl.create_default_context()) if parts.scheme == "https" else None
        reader = _Connection(limit=_MAX_HEADER_BYTES, loop=loop)
        protocol = asyncio.StreamReaderProtocol(reader, loop=loop)
        host, port = parts.hostname, parts.port or (80 if tls is None else 443)
        if path := self.unix_socket:
            transport, _ = await loop.create_unix_connection(lambda: protocol, path)
        else:
            transport, _ = await loop.create_connection(lambda: protocol, host, port, ssl=tls)
            for option in _KEEPALIVE_OPTIONS:
                transport.get_extra_info("socket").setsockopt(*option)
        transport.set_write_buffer_limits(0)  # so that `drain` waits for the last byte
        reader.endpoint = endpoint
        reader.writer = asyncio.StreamWriter(transport, protocol, reader, loop)
        return reader

    async def _read_head(self, connection: _Connection, method: str) -> IncomingResponse:
        while True:
            head = await connection.readuntil(b"\r\n\r\n")
            answer = IncomingResponse(self, connection, method, head)
            if answer.status >= HTTPStatus.OK:
                return answer


class Executor:
    """Carries out the steps of one operation, or of one after the other."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._open: IncomingResponse | None = None
        self._some = False

    async def perform(self, step: Step) -> Outcome:
        if isinstance(step, Attempt):
            return await self._attempt(step)
        if isinstance(step, Listen):
            return await self._listen(step.seconds)
        await asyncio.sleep(step.seconds)
        return None

    def close(self) -> None:
        """Give up the long poll that is open, if there is one."""
        if self._open is not None:
            self._open.close()
            self._open = None

    async def _attempt(self, attempt: Attempt) -> Response | Failure | Open:
        answer = await self._connections.send(attempt)
        if isinstance(answer, Failure):
            return answer
        hold = attempt.request.hold
        if hold is not None and answer.status == HTTPStatus.OK:
            self.close()
            self._open, self._some = answer, attempt.request.streamed
            return await self._listen(hold)
        outcome = await answer.read_for(self._connections.patience(attempt))
        if outcome is None:
            answer.close()
            return Failure("timed out", sent=True)
        return outcome

    async def _listen(self, seconds: float) -> Response | Failure | Open:
        if self._open is None:
            return Failure("nothing is open", sent=True)
        outcome = await self._open.read_for(seconds, some=self._some)
        if outcome is None:
            return Open(self._open.response())
        self._open = None
        return outcome


async def run(operation: Operation[T], line: Executor, step: Step | None = None) -> T:
    """Drive an operation to its end, from `step` on if it has begun.

    What interrupts a step is raised in the operation. If it has more to do then, such as to leave a
    queue, that is done even if the task is cancelled once more.
    """
    try:
        step = next(operation) if step is None else step
        while True:
            try:
                outcome = await line.perform(step)
            except BaseException as error:
                return await asyncio.shield(run(operation, line, operation.throw(error)))
            step = operation.send(outcome)
    except StopIteration as end:
        result: T = end.value
        return result


def _encode_request(attempt: Attempt, authorization: str | None) -> bytes:
    """The request as it is sent. Raises ValueError for a line break where none belongs."""
    request = attempt.request
    sender = authorization if request.token is None else request.token
    headers = {
        "Host": urlsplit(attempt.endpoint).netloc,
        "Content-Type": request.content_type,
        "Authorization": sender if attempt.trusted else None,
    }
    lines = [f"{request.method} {request.target} HTTP/1.1"]
    lines += [f"{name}: {value}" for name, value in headers.items() if value]
    if request.body is not None or request.method in ("POST", "PUT"):
        lines.append(f"Content-Length: {len(request.body or b'')}")
    if any(set(line) & {"\r", "\n"} for line in lines):
        raise ValueError("a line break in the head of a request")
    return "\r\n".join([*lines, "", ""]).encode("latin-1") + (request.body or b"")


def _describe_error(error: Exception) -> str:
    """What the system says: asyncio puts addresses around it, or in its place."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, ConnectionResetError):
        return os.strerror(errno.ECONNRESET)
    if isinstance(error, asyncio.IncompleteReadError):
        return _TRUNCATED_RESPONSE if error.partial else "the connection ended before the answer"
    if isinstance(error, OSError):
        if error.errno and not isinstance(error, ssl.SSLError | socket.gaierror):
            return os.strerror(error.errno)
        return error.strerror or str(error) or type(error).__name__
    return str(error) or type(error).__name__
