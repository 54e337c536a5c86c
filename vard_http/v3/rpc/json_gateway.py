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
from vard_http.net.connection import MAX_SMALL
from vard_http.net.memory import Memory
from vard_http.net.responses import Answer, header_block
from vard_http.v2.store import json_string
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.readers import Pause
from vard_http.v3.pb.jsonpb import behind_space, from_json, read_value, to_json
from vard_http.v3.pb.protobuf import Message, decode, encode
from vard_http.v3.rpc.calls import ALONE, Method, Single, Streaming, read_timeout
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

MAX_PARTS: Final = 50_000
"""Commas of a request: what is behind each costs more than its bytes."""

_UNREAD: Final = 256 << 10
"""So many bytes of a stream's answers may wait before it is told to wait."""

_BURST: Final = 64
"""Requests of a stream that are carried out before others get their turn."""

_LARGE: Final = 64 << 10
"""Bytes of a response for which there has to be room among what waits for all clients."""

_JSON: Final = (b"Content-Type", b"application/json")
ANSWERED: Final = header_block((_JSON, (b"Grpc-Metadata-Content-Type", b"application/grpc")))
FROM_SERVER: Final = (b"Trailer", b"Grpc-Trailer-Content-Type")

_PREFIX: Final = b"grpc-metadata-"


async def carry_out(
    method: Method,
    headers: Mapping[bytes, bytes],
    body: bytes,
    peer: str,
    names: tuple[bytes, ...] = (),
    *,
    memory: Memory | None = None,
) -> Answer:
    """The answer to a request that names `method`; the names of `headers` are in lower case.

    `names` prove who asks, as those of a certificate would. `memory` is that of all clients. A
    caller without it is in this process, and gets a large response in one piece.
    """
    if body.count(b",") > MAX_PARTS:
        return refused(StatusError(errors.RESOURCE_EXHAUSTED, "too many values in a request"))
    text = body.decode("utf-8", "surrogateescape")
    try:
        seconds = _timeout(headers)
        if isinstance(method, Streaming):
            stream = _JsonCall(method, metadata_of(headers), peer, names, memory or Memory())
            return await stream.begin(text)
        call = Single(metadata_of(headers), peer, names)
        request = from_json(method.request, read_value(text)[0])
    except GoJsonError as error:
        code = errors.UNKNOWN if isinstance(method, Streaming) else errors.INVALID_ARGUMENT
        return refused(StatusError(code, str(error)))
    try:
        method.handle(call, request)
        if seconds is None:
            message = await call.answered
        else:
            async with asyncio.timeout(seconds):
                message = await call.answered
        if isinstance(message, LargeResponse):
            if memory is not None:
                return Answer(200, ANSWERED, lines=_stream_json(message, memory), finite=True)
            return Answer(200, ANSWERED, await asyncio.to_thread(to_json, await message.whole()))
    except TimeoutError:
        return refused(StatusError(errors.DEADLINE_EXCEEDED, "context deadline exceeded"))
    except StatusError as error:
        return refused(error, FROM_SERVER)
    finally:
        if call.when_over is not None:
            call.when_over()
    return Answer(200, ANSWERED, to_json(message))


async def _stream_json(
    response: LargeResponse, memory: Memory, prefix: bytes = b"", suffix: bytes = b""
) -> AsyncIterator[bytes]:
    """Yield a large response in parts, each read once there is room for it. Raises StatusError."""
    try:
        parts = _while_there_is_room(response.json(prefix, suffix), memory)
        while (part := await response.slices.next_part(parts)) is not None:
            for start in range(0, len(part), MAX_SMALL):
                yield part[start : start + MAX_SMALL]
            await memory.uncongested()
    finally:
        response.close()


def _while_there_is_room(parts: Iterator[bytes | Pause], memory: Memory) -> Iterator[bytes | Pause]:
    """Yield an empty part instead of reading the next one whenever memory is congested."""
    while (part := b"" if memory.congested else next(parts, None)) is not None:
        yield part


def metadata_of(headers: Mapping[bytes, bytes]) -> Mapping[bytes, bytes]:
    """What gRPC would have as metadata."""
    metadata = {
        name.removeprefix(_PREFIX): value
        for name, value in headers.items()
        if name.startswith(_PREFIX)
    }
    if b"authorization" in headers:
        metadata[b"authorization"] = headers[b"authorization"]
    return metadata


def _timeout(headers: Mapping[bytes, bytes]) -> float | None:
    text = headers.get(b"grpc-timeout")
    try:
        return None if text is None else read_timeout(text)
    except ValueError as error:
        raise GoJsonError(str(error)) from None


def refused(error: StatusError, *more: tuple[bytes, bytes]) -> Answer:
    text = json_string(error.text.encode("utf-8", "surrogateescape"))
    body = b'{"error":%b,"message":%b,"code":%d}' % (text, text, error.code)
    return Answer(_HTTP_STATUS.get(error.code, 500), (_JSON, *more), body)


@dataclass(eq=False, repr=False)
class _JsonCall:
    """A call whose answers are lines of JSON; see calls.Call."""

    method: Streaming
    metadata: Mapping[bytes, bytes]
    peer: str
    names: tuple[bytes, ...]
    memory: Memory

    def __post_init__(self) -> None:
        self.when_over: Callable[[], object] | None = None
        self._lines: deque[bytes | LargeResponse] = deque()
        self._unread = 0
        self.over = False
        self._error: StatusError | None = None
        self._changed = asyncio.Event()
        self._requests: Iterator[Message] | None = None
        """Those that the receiver has not had yet; None once it has had their end."""
        self._paused = False
        self._waits_for_memory = False
        self._receiver = self.method.open(self)

    @property
    def busy(self) -> bool:
        return self._unread >= _UNREAD or self._waits_for_memory

    def takes(self, size: int) -> bool:
        if not self.busy and size > _LARGE and self.memory.congested:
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

    def send(self, response: Message, endings: Sequence[bytes] = ALONE) -> None:
        for ending in endings:
            self._lines.append(line := _line(response, ending))
            self._unread += len(line)
        self._changed.set()

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        self._lines.append(response)
        self._unread += _UNREAD
        self.over = self.over or last
        self._changed.set()

    def answer(self, response: Message) -> None:
        self.send(response)
        self.end()

    def end(self, error: StatusError | None = None) -> None:
        self.over = True
        self._error = error
        self._changed.set()

    async def begin(self, text: str) -> Answer:
        """Pass on requests until there is a first response. Raises GoJsonError."""
        self._requests = _requests(self._receiver.request, text)
        try:
            while not (self._lines or self.over):
                await self._advance()
        except BaseException:
            self._close()
            raise
        if self._lines:
            return Answer(200, ANSWERED, lines=self._read())
        self._close()
        if self._error is None:
            return Answer(200, (_JSON,))
        return Answer(_HTTP_STATUS[self._error.code], (_JSON,), _last_line(self._error))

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
        requests = list(islice(self._requests, _BURST))
        for request in requests:
            self._receiver.receive(request)
        if len(requests) == _BURST:
            await asyncio.sleep(0)
        else:
            self._requests = None
            self._receiver.half_close()

    async def _read(self) -> AsyncIterator[bytes]:
        try:
            while self._lines or not self.over:
                if not self._lines:
                    await self._advance()
                elif isinstance(line := self._lines.popleft(), bytes):
                    yield line
                    self._unread -= len(line)
                else:
                    async for part in _stream_json(line, self.memory, b'{"result":', b"}\n"):
                        yield part
                    self._unread -= _UNREAD
            if self._error is not None:
                yield _last_line(self._error)
        finally:
            self._close()

    def _close(self) -> None:
        self._receiver.close()
        for line in self._lines:
            if isinstance(line, LargeResponse):
                line.close()


def _line(response: Message, ending: bytes) -> bytes:
    whole = decode(type(response), encode(response) + ending) if ending else response
    return b'{"result":%b}\n' % to_json(whole)


def _requests(kind: type[Message], text: str) -> Iterator[Message]:
    """Those of a stream. Raises GoJsonError if the first is none; a later one ends them."""
    position = count = 0
    while (position := behind_space(text, position)) < len(text):
        try:
            value, position = read_value(text, position)
            request = from_json(kind, value)
        except GoJsonError:
            if not count:
                raise
            return
        yield request
        count += 1


def _last_line(error: StatusError) -> bytes:
    """What ends a stream that fails."""
    status = _HTTP_STATUS.get(error.code, 500)
    text = json_string(error.text.encode("utf-8", "surrogateescape"))
    fields = error.code, status, text, json_string(HTTPStatus(status).phrase.encode())
    return b'{"error":{"grpc_code":%d,"http_code":%d,"message":%b,"http_status":%b}}' % fields
