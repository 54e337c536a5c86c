"""The JSON gateway: the same calls as HTTP requests below /v3/ (contract 7)."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from itertools import islice
from pathlib import Path
from typing import Final

from vard_http.gocompat.gojson import GoJsonError
from vard_http.net.http1_writer import MAX_UNCHECKED_CHUNK_BYTES
from vard_http.net.memory import MemoryBudget
from vard_http.net.responses import Response, header_block
from vard_http.v2.store import json_string
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.readers import Pause
from vard_http.v3.pb.jsonpb import from_json, read_value, skip_whitespace, to_json
from vard_http.v3.pb.protobuf import Message, decode, encode
from vard_http.v3.rpc.calls import NO_SUFFIXES, LocalCall, Method, Streaming, parse_grpc_timeout
from vard_http.v3.rpc.streaming import LargeResponse

PATHS: Final[Mapping[str, str]] = dict(
    line.split() for line in Path(__file__).with_name("paths.txt").read_text("utf-8").splitlines()
)
"""Below /v3/ or /v3beta/: the method that is called."""

_HTTP_STATUS: Final = {
    2: 500, 3: 400, 4: 504, 5: 404, 7: 403, 8: 429, 9: 412, 11: 400, 12: 501, 13: 500, 14: 503,
    15: 500, 16: 401,
}  # fmt: skip
"""By the code of a gRPC status."""

MAX_COMMAS_PER_REQUEST: Final = 50_000
"""Commas of a request: what is behind each costs more than its bytes."""

_MAX_UNREAD_BYTES: Final = 256 << 10
"""So many bytes of a stream's answers may wait before it is told to wait."""

_MAX_REQUESTS_PER_BURST: Final = 64
"""Requests of a stream that are carried out before others get their turn."""

_LARGE_RESPONSE_BYTES: Final = 64 << 10
"""Bytes of a response for which there has to be room among what waits for all clients."""

_JSON: Final = (b"Content-Type", b"application/json")
SUCCESS_HEADERS: Final = header_block((_JSON, (b"Grpc-Metadata-Content-Type", b"application/grpc")))
SERVER_ERROR_HEADER: Final = (b"Trailer", b"Grpc-Trailer-Content-Type")

_METADATA_PREFIX: Final = b"grpc-metadata-"


async def handle_request(
    method: Method,
    headers: Mapping[bytes, bytes],
    body: bytes,
    peer: str,
    names: tuple[bytes, ...] = (),
    *,
    memory: MemoryBudget | None = None,
) -> Response:
    """The answer to a request that names `method`; the names of `headers` are in lower case.

    `names` prove who asks, as those of a certificate would. `memory` is that of all clients. A
    caller without it is in this process, and gets a large response in one piece.
    """
    if body.count(b",") > MAX_COMMAS_PER_REQUEST:
        return error_response(
            StatusError(errors.RESOURCE_EXHAUSTED, "too many values in a request")
        )
    text = body.decode("utf-8", "surrogateescape")
    try:
        seconds = _timeout(headers)
        if isinstance(method, Streaming):
            stream = _JsonStream(
                method, metadata_of(headers), peer, names, memory or MemoryBudget()
            )
            return await stream.begin(text)
        call = LocalCall(metadata_of(headers), peer, names)
        request = from_json(method.request_type, read_value(text)[0])
    except GoJsonError as error:
        code = errors.UNKNOWN if isinstance(method, Streaming) else errors.INVALID_ARGUMENT
        return error_response(StatusError(code, str(error)))
    try:
        method.handle(call, request)
        if seconds is None:
            message = await call.response
        else:
            async with asyncio.timeout(seconds):
                message = await call.response
        if isinstance(message, LargeResponse):
            if memory is not None:
                return Response(
                    200, SUCCESS_HEADERS, lines=_stream_json(message, memory), finite=True
                )
            return Response(
                200, SUCCESS_HEADERS, await asyncio.to_thread(to_json, await message.read_all())
            )
    except TimeoutError:
        return error_response(StatusError(errors.DEADLINE_EXCEEDED, "context deadline exceeded"))
    except StatusError as error:
        return error_response(error, SERVER_ERROR_HEADER)
    finally:
        if call.on_close is not None:
            call.on_close()
    return Response(200, SUCCESS_HEADERS, to_json(message))


async def _stream_json(
    response: LargeResponse, memory: MemoryBudget, prefix: bytes = b"", suffix: bytes = b""
) -> AsyncIterator[bytes]:
    """Yield a large response in parts, each read once there is room for it. Raises StatusError."""
    try:
        parts = _unless_congested(response.json(prefix, suffix), memory)
        while (part := await response.slices.next_part(parts)) is not None:
            for start in range(0, len(part), MAX_UNCHECKED_CHUNK_BYTES):
                yield part[start : start + MAX_UNCHECKED_CHUNK_BYTES]
            await memory.uncongested()
    finally:
        response.close()


def _unless_congested(
    parts: Iterator[bytes | Pause], memory: MemoryBudget
) -> Iterator[bytes | Pause]:
    """Yield an empty part instead of reading the next one whenever memory is congested."""
    while (part := b"" if memory.congested else next(parts, None)) is not None:
        yield part


def metadata_of(headers: Mapping[bytes, bytes]) -> Mapping[bytes, bytes]:
    """What gRPC would have as metadata."""
    metadata = {
        name.removeprefix(_METADATA_PREFIX): value
        for name, value in headers.items()
        if name.startswith(_METADATA_PREFIX)
    }
    if b"authorization" in headers:
        metadata[b"authorization"] = headers[b"authorization"]
    return metadata


def _timeout(headers: Mapping[bytes, bytes]) -> float | None:
    text = headers.get(b"grpc-timeout")
    try:
        return None if text is None else parse_grpc_timeout(text)
    except ValueError as error:
        raise GoJsonError(str(error)) from None


def error_response(error: StatusError, *more: tuple[bytes, bytes]) -> Response:
    text = json_string(error.text.encode("utf-8", "surrogateescape"))
    body = b'{"error":%b,"message":%b,"code":%d}' % (text, text, error.code)
    return Response(_HTTP_STATUS.get(error.code, 500), (_JSON, *more), body)


@dataclass(eq=False, repr=False)
class _JsonStream:
    """A call whose answers are lines of JSON; see calls.Call."""

    method: Streaming
    metadata: Mapping[bytes, bytes]
    peer: str
    certificate_names: tuple[bytes, ...]
    memory: MemoryBudget

    def __post_init__(self) -> None:
        self.on_close: Callable[[], object] | None = None
        self._lines: deque[bytes | LargeResponse] = deque()
        self._unread = 0
        self.closed = False
        self._error: StatusError | None = None
        self._changed = asyncio.Event()
        self._requests: Iterator[Message] | None = None
        """Those that the receiver has not had yet; None once it has had their end."""
        self._paused = False
        self._waits_for_memory = False
        self._receiver = self.method.open(self)

    @property
    def busy(self) -> bool:
        return self._unread >= _MAX_UNREAD_BYTES or self._waits_for_memory

    def can_send(self, size: int) -> bool:
        if not self.busy and size > _LARGE_RESPONSE_BYTES and self.memory.congested:
            self._waits_for_memory = True
            self.memory.when_uncongested(self._memory_freed)
        return not self.busy

    def _memory_freed(self) -> None:
        self._waits_for_memory = False
        self._changed.set()

    def pause_requests(self, paused: bool) -> None:
        if self._paused and not paused:
            self._changed.set()
        self._paused = paused

    def send(self, response: Message, suffixes: Sequence[bytes] = NO_SUFFIXES) -> None:
        for ending in suffixes:
            self._lines.append(line := _result_line(response, ending))
            self._unread += len(line)
        self._changed.set()

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        self._lines.append(response)
        self._unread += _MAX_UNREAD_BYTES
        self.closed = self.closed or last
        self._changed.set()

    def respond(self, response: Message) -> None:
        self.send(response)
        self.end()

    def end(self, error: StatusError | None = None) -> None:
        self.closed = True
        self._error = error
        self._changed.set()

    async def begin(self, text: str) -> Response:
        """Pass on requests until there is a first response. Raises GoJsonError."""
        self._requests = _parse_requests(self._receiver.request_type, text)
        try:
            while not (self._lines or self.closed):
                await self._advance()
        except BaseException:
            self._close()
            raise
        if self._lines:
            return Response(200, SUCCESS_HEADERS, lines=self._read())
        self._close()
        if self._error is None:
            return Response(200, (_JSON,))
        return Response(_HTTP_STATUS[self._error.code], (_JSON,), _error_line(self._error))

    async def _advance(self) -> None:
        """Pass on some more requests, or wait for the receiver.

        It is called only when the client has been sent all responses so far: that is the
        backpressure on requests.
        """
        self._changed.clear()
        if self._requests is None or self._paused:
            self._receiver.resume()
            await self._changed.wait()
            return
        requests = list(islice(self._requests, _MAX_REQUESTS_PER_BURST))
        for request in requests:
            self._receiver.receive(request)
        if len(requests) == _MAX_REQUESTS_PER_BURST:
            await asyncio.sleep(0)
        else:
            self._requests = None
            self._receiver.half_close()

    async def _read(self) -> AsyncIterator[bytes]:
        try:
            while self._lines or not self.closed:
                if not self._lines:
                    await self._advance()
                elif isinstance(line := self._lines.popleft(), bytes):
                    yield line
                    self._unread -= len(line)
                else:
                    async for part in _stream_json(line, self.memory, b'{"result":', b"}\n"):
                        yield part
                    self._unread -= _MAX_UNREAD_BYTES
            if self._error is not None:
                yield _error_line(self._error)
        finally:
            self._close()

    def _close(self) -> None:
        self._receiver.close()
        for line in self._lines:
            if isinstance(line, LargeResponse):
                line.close()


def _result_line(response: Message, ending: bytes) -> bytes:
    whole = decode(type(response), encode(response) + ending) if ending else response
    return b'{"result":%b}\n' % to_json(whole)


def _parse_requests(kind: type[Message], text: str) -> Iterator[Message]:
    """Those of a stream. Raises GoJsonError if the first is none; a later one ends them."""
    position = count = 0
    while (position := skip_whitespace(text, position)) < len(text):
        try:
            value, position = read_value(text, position)
            request = from_json(kind, value)
        except GoJsonError:
            if not count:
                raise
            return
        yield request
        count += 1


def _error_line(error: StatusError) -> bytes:
    """What ends a stream that fails."""
    status = _HTTP_STATUS.get(error.code, 500)
    text = json_string(error.text.encode("utf-8", "surrogateescape"))
    fields = error.code, status, text, json_string(HTTPStatus(status).phrase.encode())
    return b'{"error":{"grpc_code":%d,"http_code":%d,"message":%b,"http_status":%b}}' % fields
