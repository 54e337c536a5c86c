"""An RPC as a service sees it, whether it came over gRPC or the JSON gateway."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Protocol

import structlog

from vard_http.v3.mvcc.errors import INTERNAL, StatusError
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.rpc.streaming import LargeResponse

log = structlog.get_logger("v3")


NO_SUFFIXES: Final = (b"",)
"""The ending of a response that is sent once, as it is."""


def status_of(error: Exception) -> StatusError:
    """Return what a client is told of an error; one that is no refusal is logged."""
    if isinstance(error, StatusError):
        return error
    log.error("a call failed", exc_info=error)
    return StatusError(INTERNAL, "internal error")


class Call(Protocol):
    """Answers are sent at once or later; what is sent after the end is lost."""

    on_close: Callable[[], object] | None
    """Called when nobody waits for an answer any more."""

    @property
    def metadata(self) -> Mapping[bytes, bytes]: ...

    @property
    def peer(self) -> str:
        """The client's address."""

    @property
    def certificate_names(self) -> tuple[bytes, ...]:
        """Whose certificate was shown, if that proves who it is."""

    @property
    def closed(self) -> bool:
        """Whether nobody waits for an answer any more."""

    @property
    def busy(self) -> bool:
        """Whether the client takes no more for now; `StreamHandler.resume` follows."""

    def pause_requests(self, paused: bool) -> None:
        """Ask the transport to hold back the further requests of a stream, or to go on."""

    def send(self, response: Message, suffixes: Sequence[bytes] = NO_SUFFIXES) -> None:
        """Send a response of a stream, once for each of `suffixes`: more of its fields, encoded."""

    def respond(self, response: Message) -> None:
        """Send the only response."""

    def can_send(self, size: int) -> bool:
        """Tell whether `size` bytes may be sent now. If not, the call is `busy`."""

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        """Send a response as it is read, and close it. The `last` one ends the call."""

    def end(self, error: StatusError | None = None) -> None:
        """End the call, with an error or well."""


class StreamHandler(Protocol):
    """A service's end of a stream of requests; what it raises ends the call."""

    @property
    def request_type(self) -> type[Message]:
        """What it receives."""

    def receive(self, request: Any) -> None:
        """The next request."""

    def half_close(self) -> None:
        """The client will send no more."""

    def resume(self) -> None:
        """The client takes responses again."""

    def close(self) -> None:
        """The call is over."""


class Unary(NamedTuple):
    """A method with one request and one response; `handle` may raise StatusError."""

    request_type: type[Message]
    handle: Callable[[Call, Any], None]


class Streaming(NamedTuple):
    """A method with any number of requests and responses."""

    open: Callable[[Call], StreamHandler]


Method = Unary | Streaming
Methods = Mapping[bytes, Method]
"""By their path, such as b"/etcdserverpb.KV/Range"."""


class LocalCall:
    """A Call whose answer somebody here waits for."""

    def __init__(
        self, metadata: Mapping[bytes, bytes], peer: str, names: tuple[bytes, ...] = ()
    ) -> None:
        self.metadata = metadata
        self.peer = peer
        self.certificate_names = names
        self.on_close: Callable[[], object] | None = None
        self.response: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    @property
    def busy(self) -> bool:
        return False

    @property
    def closed(self) -> bool:
        return self.response.done()

    def pause_requests(self, paused: bool) -> None:
        """There is no stream of requests."""

    def send(self, response: Message, _: Sequence[bytes] = NO_SUFFIXES) -> None:
        if not self.response.done():
            self.response.set_result(response)

    respond = send

    def can_send(self, size: int) -> bool:
        return not self.busy

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        if self.response.done():
            response.close()
        else:
            self.response.set_result(response)

    def end(self, error: StatusError | None = None) -> None:
        if error is not None and not self.response.done():
            self.response.set_exception(error)


async def call_locally(call: Call, handle: Callable[[Call, Any], None], request: Message) -> Any:
    """What a Unary's `handle` answers to who makes `call`. Raises StatusError."""
    inner = LocalCall(call.metadata, call.peer, call.certificate_names)
    handle(inner, request)
    response = await inner.response
    return await response.read_all() if isinstance(response, LargeResponse) else response


def task_handler(
    work: Callable[[Call, Any], Coroutine[Any, Any, Message]],
) -> Callable[[Call, Any], None]:
    """A `handle` for what takes a while; it is cancelled when nobody waits for it any more."""

    async def answer(call: Call, request: Any) -> None:
        try:
            call.respond(await work(call, request))
        except Exception as error:
            call.end(status_of(error))

    def handle(call: Call, request: Any) -> None:
        call.on_close = asyncio.get_running_loop().create_task(answer(call, request)).cancel

    return handle


@dataclass(eq=False)
class ServerStream:
    """A Receiver for a stream of responses to one request, which a task makes."""

    call: Call
    request_type: type[Message]
    work: Callable[[ServerStream, Any], Coroutine[Any, Any, None]]
    _task: asyncio.Task[None] | None = None
    _readable: asyncio.Event = field(default_factory=asyncio.Event)

    def receive(self, request: Any) -> None:
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._run(request))

    async def _run(self, request: Any) -> None:
        try:
            await self.work(self, request)
        except Exception as error:
            self.call.end(status_of(error))
        else:
            self.call.end()

    async def send(self, response: Message, timeout: float | None = None) -> None:
        """Send a response, and wait until the client takes more. Raises TimeoutError."""
        self._readable.clear()
        self.call.send(response)
        if self.call.busy:
            await asyncio.wait_for(self._readable.wait(), timeout)

    def half_close(self) -> None:
        """It goes on."""

    def resume(self) -> None:
        self._readable.set()

    def close(self) -> None:
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()


_TIMEOUT_UNIT_SECONDS: Final = {
    b"H": 3600.0,
    b"M": 60.0,
    b"S": 1.0,
    b"m": 1e-3,
    b"u": 1e-6,
    b"n": 1e-9,
}


@functools.lru_cache(maxsize=1024)
def parse_grpc_timeout(text: bytes) -> float:
    """The seconds of a grpc-timeout, up to eight digits and a unit. Raises ValueError."""
    digits, unit = text[:-1], _TIMEOUT_UNIT_SECONDS.get(text[-1:])
    if unit is None or len(digits) > 8 or not digits.isdigit():
        raise ValueError(f"invalid grpc-timeout: {text.decode('utf-8', 'surrogateescape')}")
    return int(digits) * unit
