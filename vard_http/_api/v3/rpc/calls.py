"""Defines how a service sees an RPC, whichever transport delivered it.

A service publishes `Methods`, each `Unary` or `Streaming`. For every RPC the transport (gRPC or the
JSON gateway) creates a `Call`, through which the service sends its responses. Handlers are plain
callbacks, because a task for each request would be too slow. `task_handler` and `ServerStream`
adapt coroutines for the RPCs where that does not matter.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, Final, NamedTuple, Protocol

import msgspec

from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._listener.charges import Charge
from vard_http._listener.departure import NO_DEPARTURE, Departure
from vard_http._listener.fairness.lanes import WRITE, Lane
from vard_http._listener.fairness.queues import Ticket
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.errors import INTERNAL, StatusError
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("v3")

NO_SUFFIXES: Final = (b"",)
"""Passing this to `Call.send` sends the response once, unchanged."""


def status_of(error: Exception) -> StatusError:
    """Returns the status to send for an exception. Unexpected ones are logged, not disclosed."""
    if isinstance(error, StatusError):
        return error
    log.error("a call failed", exc_info=error)
    return StatusError(INTERNAL, "internal error")


class CallTrace(msgspec.Struct, gc=False):
    """Records what a call was and where its time went, for the metrics and a `CallObserver`.

    Times are monotonic seconds, and are 0 for a phase that the call did not reach. The call
    waits in a queue until `started_at`, waits for consensus until `decided_at`, reads its response
    until `responded_at`, and sends it until it ends.
    """

    received_at: float = 0.0
    started_at: float = 0.0
    decided_at: float = 0.0
    """At this time a write was applied, or a read was confirmed."""
    responded_at: float = 0.0
    request: Message | None = None
    """The request of a unary call, if it could be decoded."""
    request_count: int = 0
    """Counts the requests of a stream."""
    request_bytes: int = 0
    response_bytes: int = 0
    user: str = ""
    """The authorizer sets this to the user whom it has identified."""
    certificate_names: tuple[bytes, ...] = ()
    """The names in the certificate of a JSON client. They authenticate nobody."""
    large_response: LargeResponse | None = None
    """The response of a unary call, if it is read from the store while it is sent."""
    charge: Charge | None = None
    """Keeps an abandoned call in the memory budget while a queue still refers to it."""
    ticket: Ticket | None = None
    """The call's place in its client's window."""
    departure: Departure = NO_DEPARTURE
    """Tells whether the client has left a call that stays open, as a write over HTTP does."""


class Call(Protocol):
    """One RPC in progress.

    The service may respond immediately or later. Anything sent after the call has closed is lost.
    """

    on_close: Callable[[], object] | None
    """A service may set this callback, which runs when the call closes."""

    trace: CallTrace

    @property
    def metadata(self) -> Mapping[bytes, bytes]:
        """Returns the request's gRPC metadata."""

    @property
    def peer(self) -> str:
        """Returns the client's address."""

    @property
    def certificate_names(self) -> tuple[bytes, ...]:
        """Returns the common names of the client's certificate, if certificates authenticate."""

    @property
    def closed(self) -> bool:
        """Returns whether the call has ended or the client has cancelled it."""

    @property
    def busy(self) -> bool:
        """Returns whether to stop sending (backpressure) until `StreamHandler.resume` is called."""

    def pause_requests(self, paused: bool) -> None:
        """Makes the transport stop or resume delivering the requests of a stream."""

    def send(
        self, response: Message, suffixes: Sequence[bytes] = NO_SUFFIXES, encoded: bytes = b""
    ) -> None:
        """Sends a response of a stream, once for each suffix.

        A suffix holds further encoded fields. Watchers on one stream use this to share an encoded
        response that differs only in the watch id. A caller that already has `response` as protobuf
        may pass that as `encoded`.
        """

    def respond(self, response: Message) -> None:
        """Sends the response of a unary call, and ends the call."""

    def can_send(self, size: int) -> bool:
        """Returns whether `size` bytes may be sent now. If not, the call becomes `busy`."""

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        """Streams a response from the store and closes it. With `last`, the call then ends."""

    def end(self, error: StatusError | None = None) -> None:
        """Ends the call with `error`, or with the status OK."""


CallObserver = Callable[[Call, int, float], None]
"""An observer receives each call of one method that has ended, its status code and its seconds."""


class StreamHandler(Protocol):
    """The service's side of a streaming RPC. An exception ends the call."""

    @property
    def request_type(self) -> type[Message]:
        """Returns the class into which requests are decoded."""

    def receive(self, request: Any) -> None:
        """Handles the next request."""

    def half_close(self) -> None:
        """Handles the end of the client's requests."""

    def resume(self) -> None:
        """Continues sending, now that the call is no longer `busy`."""

    def close(self) -> None:
        """Releases the handler's resources when the call closes.

        It must break the handler's reference cycles, because garbage collections are rare.
        """


Offload = Callable[[Call, Callable[[], Message], Callable[[Call, Any], None]], None]
"""The type of `request_worker.RequestWorker.run`."""


class OnLearner(Enum):
    """What a learner does with a call (v3 contract 8.1)."""

    REJECT = auto()
    SERVE = auto()
    SERVE_IF_SERIALIZABLE = auto()


class Unary(NamedTuple):
    """Describes a method with one request and one response. `handle` may raise StatusError."""

    request_type: type[Message]
    handle: Callable[[Call, Any], None]
    offload: Offload | None = None
    """Decodes a request with very many fields. Without it, such a request is rejected."""
    on_learner: OnLearner = OnLearner.REJECT
    is_exempt: bool = False
    """If so, a call takes no place in its client's window (_listener/fairness/queues.py)."""
    lane: Lane = WRITE
    """That of a Range or a Txn depends on the request instead."""


class Streaming(NamedTuple):
    """Describes a method with any number of requests and responses."""

    open: Callable[[Call], StreamHandler]
    on_learner: OnLearner = OnLearner.REJECT


Method = Unary | Streaming

type Methods = Mapping[bytes, Method]
"""Maps gRPC paths, such as b"/etcdserverpb.KV/Range", to methods."""


class LocalCall:
    """Implements `Call` for a caller in this process, which awaits `response`."""

    def __init__(
        self, metadata: Mapping[bytes, bytes], peer: str, names: tuple[bytes, ...] = ()
    ) -> None:
        self.metadata = metadata
        self.peer = peer
        self.certificate_names = names
        self.on_close: Callable[[], object] | None = None
        self.trace = CallTrace(clocks.monotonic())
        self.response: asyncio.Future[Any] = asyncio.get_running_loop().create_future()

    @property
    def busy(self) -> bool:
        return False

    @property
    def closed(self) -> bool:
        return self.response.done()

    def pause_requests(self, paused: bool) -> None:
        """Does nothing, because a local call has no stream of requests."""

    def send(
        self, response: Message, suffixes: Sequence[bytes] = NO_SUFFIXES, encoded: bytes = b""
    ) -> None:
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
            # The original's traceback may refer to this call, which would make a cycle.
            self.response.set_exception(error.status.error())

    async def run(self, handle: Callable[[Call, Any], None], request: Message) -> Any:
        """Runs a unary handler and returns its whole response. Raises StatusError."""
        handle(self, request)
        try:
            response = await self.response
        except asyncio.CancelledError:
            self.abandon()
            raise
        finally:
            del self  # Its exception refers to this frame, so keeping it would make a cycle.
        return await response.read_all() if isinstance(response, LargeResponse) else response

    def abandon(self) -> None:
        """Releases an outcome that arrived just before the caller was cancelled."""
        response = self.response
        if response.cancel() or response.cancelled() or response.exception():
            return
        if isinstance(result := response.result(), LargeResponse):
            result.close()


def call_locally(
    call: Call, handle: Callable[[Call, Any], None], request: Message
) -> Coroutine[Any, Any, Any]:
    """Does `LocalCall.run` with the credentials of `call`."""
    local_call = LocalCall(call.metadata, call.peer, call.certificate_names)
    local_call.trace = call.trace
    return local_call.run(handle, request)


def as_same_user(call: Call) -> LocalCall:
    """Returns a new call of the user of `call`, whose token may have expired since."""
    if call.trace.user:
        return LocalCall({}, call.peer, (call.trace.user.encode(),))
    return LocalCall(call.metadata, call.peer, call.certificate_names)


def task_handler(
    work: Callable[[Call, Any], Coroutine[Any, Any, Message]],
) -> Callable[[Call, Any], None]:
    """Returns a unary handler that runs `work` in a task, and cancels it if the call closes."""

    async def run(call: Call, request: Any) -> None:
        try:
            call.respond(await work(call, request))
        except Exception as error:
            call.end(status_of(error))

    def handle(call: Call, request: Any) -> None:
        task = asyncio.get_running_loop().create_task(run(call, request))
        call.on_close = task.cancel

    return handle


@dataclass(eq=False)
class ServerStream:
    """Implements `StreamHandler` for an RPC with one request and many responses.

    The coroutine `work` runs in a task and produces the responses with `send`.
    """

    call: Call
    request_type: type[Message]
    work: Callable[[ServerStream, Any], Coroutine[Any, Any, None]]
    _task: asyncio.Task[None] | None = None
    _resumed: asyncio.Event = field(default_factory=asyncio.Event)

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
        """Sends a response and waits until the client can accept more. Raises TimeoutError."""
        self._resumed.clear()
        self.call.send(response)
        if self.call.busy:
            async with asyncio.timeout(timeout):
                await self._resumed.wait()

    def half_close(self) -> None:
        """Does nothing, because the responses continue after the only request."""

    def resume(self) -> None:
        self._resumed.set()

    def close(self) -> None:
        # When the task itself ends the call, it is about to finish and must not be cancelled.
        if self._task is not None and self._task is not asyncio.current_task():
            self._task.cancel()
        self._task = None  # A cancelled task keeps its frames, which refer to this stream.


_MAX_TIMEOUT_DIGITS: Final = 8
_TIMEOUT_UNIT_SECONDS: Final = {
    b"H": 3600.0,
    b"M": 60.0,
    b"S": 1.0,
    b"m": 1e-3,
    b"u": 1e-6,
    b"n": 1e-9,
}


def parse_grpc_timeout(text: bytes) -> float:
    """Returns the seconds in a grpc-timeout header, such as b"500m". Raises ValueError."""
    digits = text[:-1]
    unit = _TIMEOUT_UNIT_SECONDS.get(text[-1:])
    if unit is None or len(digits) > _MAX_TIMEOUT_DIGITS or not digits.isdigit():
        raise ValueError(f"invalid grpc-timeout: {text.decode('utf-8', 'surrogateescape')}")
    return int(digits) * unit
