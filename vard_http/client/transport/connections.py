"""Performs the steps of the client's operations (see exchange.py) over HTTP or gRPC."""

import asyncio
import inspect
import ssl
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, cast
from urllib.parse import urlsplit

from vard_http._dial import http
from vard_http._dial.errors import describe_error
from vard_http._dial.reloading_context import ReloadingContext
from vard_http._dial.tls import SYSTEM_TLS, CurrentContext
from vard_http._dial.tls_context import ClientContext
from vard_http._util.futures import shielded
from vard_http.client.errors import Unauthorized
from vard_http.client.model import Response, error_from_response
from vard_http.client.requests import Request
from vard_http.client.transport._cluster_guard import ClusterGuard
from vard_http.client.transport.denials import describe_denial
from vard_http.client.transport.exchange import (
    Abandon,
    Attempt,
    Await,
    Failure,
    Listen,
    Open,
    Operation,
    Outcome,
    Secondary,
    Step,
    is_member_failure,
)

if TYPE_CHECKING:
    from vard_http.client.transport.transcoding import TranscodedResponse, Transcoder


COMMON_NAME_REJECTION: Final = b"CommonName of client sending a request against gateway"
"""While auth is enabled, the JSON gateway responds so to a certificate with a common name."""

_PROBE: Final = Request("GET", "/version", repeatable=True, token="")
"""Every member responds to this at once, and without credentials."""


class IncomingResponse:
    """Collects a response's body over several steps."""

    def __init__(self, response: http.Response | TranscodedResponse) -> None:
        self.status = response.status
        self.headers = response.headers
        self._response = response
        self._pieces: list[bytes] = []

    def response(self) -> Response:
        """Returns a Response whose body is what has been read since the last call."""
        body = b"".join(self._pieces)
        self._pieces = []
        return Response(self.status, self.headers, body)

    async def read_for(self, seconds: float, *, some: bool = False) -> Response | Failure | None:
        """Reads the rest of the body and returns the response, or None after `seconds`.

        With `some` it also returns None as soon as a piece has arrived.
        """
        try:
            async with asyncio.timeout(seconds):
                while piece := await self._response.read_some():
                    self._pieces.append(piece)
                    if some:
                        return None
        except TimeoutError:
            return None
        except OSError as error:
            self.close()
            return Failure(describe_error(error), sent=True)
        except BaseException:
            self.close()
            raise
        return self.response()

    async def rejects_common_name(self, seconds: float) -> bool:
        """Returns whether this is COMMON_NAME_REJECTION. The body can still be read afterwards."""
        if self.status != HTTPStatus.BAD_REQUEST:
            return False
        outcome = await self.read_for(seconds)
        if not isinstance(outcome, Response):
            return False
        self._pieces = [outcome.body]
        return outcome.body.startswith(COMMON_NAME_REJECTION)

    def close(self) -> None:
        """Abandons the rest of the body by closing the connection."""
        self._response.close()


@dataclass(eq=False, repr=False)
class Connections:
    """A client's connection pool. Its sockets belong to the running event loop."""

    get_context: Callable[[], ssl.SSLContext] | None
    username: str | None
    authorization: str | None
    timeout: float
    connect_timeout: float
    on_connection: Callable[[str, bool], object] | None
    unix_socket: str | None
    guard: ClusterGuard | None = None

    def __post_init__(self) -> None:
        self._reachable: dict[str, bool] = {}
        self._responsive: set[str] = set()
        """The endpoints at which the last request that has ended got a response."""
        self._grpc_endpoints: set[str] = set()
        self._transcoder: Transcoder | None = None
        self._http = http.HttpClient(self.tls_context, unix_socket=self.unix_socket)

    @property
    def closed_by_server(self) -> int:
        """Counts the connections that were closed between two requests, which fails neither."""
        return self._http.closed_by_server

    @property
    def opened(self) -> int:
        """Counts the new connections. While it stays the same, so do the servers' processes."""
        return self._http.opened + (self._transcoder.opened if self._transcoder else 0)

    def describe_denial(self, request: Request) -> str:
        """Names this client's user, and the key and the right that a v2 request has lacked."""
        context = self.get_context and self.get_context()
        certificate = context.files.certificate if isinstance(context, ClientContext) else b""
        return describe_denial(request, self.username, certificate)

    def timeout_for(self, attempt: Attempt) -> float:
        """Returns the attempt's own timeout in seconds, or else the client's."""
        return self.timeout if attempt.timeout is None else attempt.timeout

    def http_request(self, attempt: Attempt) -> http.Request:
        """Returns the attempt's request, with the credentials if its endpoint is trusted."""
        request = attempt.request
        credentials = self.authorization if request.token is None else request.token
        headers = {
            "Content-Type": request.content_type,
            "Authorization": credentials if attempt.trusted else None,
        }
        return http.Request(
            request.method,
            attempt.endpoint,
            urlsplit(attempt.endpoint).path + request.target,
            [(name, value) for name, value in headers.items() if value],
            request.body,
            request.repeatable,
        )

    def is_ready(self, attempt: Attempt) -> bool:
        """Returns whether the endpoint responds over TCP, and needs no check before the attempt."""
        must_check = self.guard is not None and self.guard.must_check(attempt.endpoint)
        return attempt.endpoint in self._responsive and not (must_check or self.unix_socket)

    def record_failure(self, endpoint: str) -> None:
        """Records that a request has got no response."""
        self._responsive.discard(endpoint)
        self._record_reachability(endpoint, False)

    async def send(self, attempt: Attempt) -> IncomingResponse | Failure:
        """Sends the request and returns the response as soon as its headers have arrived."""
        if attempt.trusted and (failure := await self._check_cluster(attempt)):
            return failure
        needs_probe = attempt.probe_first and attempt.endpoint not in self._responsive
        if needs_probe and (reason := await self._probe(attempt)) is not None:
            return Failure(reason, sent=False)
        try:
            response = await self._send(attempt)
        except http.RequestFailed as error:
            self.record_failure(attempt.endpoint)
            return Failure(str(error), error.sent)
        except asyncio.CancelledError:
            self._responsive.discard(attempt.endpoint)
            raise
        self._responsive.add(attempt.endpoint)
        try:
            self._record_reachability(attempt.endpoint, True)
        except BaseException:  # from the user's `on_connection`
            response.close()
            raise
        return response

    async def close(self) -> None:
        """Closes the idle connections."""
        await self._http.aclose()
        transcoder, self._transcoder = self._transcoder, None
        if transcoder is not None and transcoder.loop is asyncio.get_running_loop():
            await transcoder.aclose()

    async def _check_cluster(self, attempt: Attempt) -> Failure | None:
        """Returns why the attempt's endpoint may not be used, or None if it may."""
        if self.guard is None or not self.guard.must_check(attempt.endpoint):
            return None
        # The attempt's own timeout may allow for minutes of work.
        timeout = min(self.timeout, self.timeout_for(attempt))
        return await run_operation(self.guard.check(attempt.endpoint, timeout), Executor(self))

    async def _probe(self, attempt: Attempt) -> str | None:
        """Returns why the attempt's endpoint does not respond, or None if it does."""
        probe = replace(attempt, request=_PROBE, probe_first=False)
        outcome = await Executor(self).perform(probe)
        if isinstance(outcome, Failure):
            return outcome.reason
        assert isinstance(outcome, Response)
        return str(error_from_response(outcome)) if is_member_failure(outcome) else None

    async def _send(self, attempt: Attempt) -> IncomingResponse:
        """Uses gRPC for v3 once the endpoint's JSON gateway has rejected the certificate."""
        request = self.http_request(attempt)
        timeout = self.timeout_for(attempt)
        connect_timeout = attempt.connect_timeout or self.connect_timeout
        # gRPC has no path prefixes, so the target of a mounted API does not match.
        can_use_grpc = request.target.startswith("/v3/") and not attempt.request.json_only
        if not (can_use_grpc and attempt.endpoint in self._grpc_endpoints):
            response = IncomingResponse(await self._http.send(request, timeout, connect_timeout))
            if not (can_use_grpc and await response.rejects_common_name(timeout)):
                return response
            self._grpc_endpoints.add(attempt.endpoint)
        transcoder = self._current_transcoder()
        return IncomingResponse(await transcoder.send(request, timeout, connect_timeout))

    def _current_transcoder(self) -> Transcoder:
        """Replaces that of another event loop, which may be that of a fork's parent."""
        # Importing h2 and the messages would slow down every run of vardctl.
        from vard_http.client.transport.transcoding import Transcoder

        if self._transcoder is None or self._transcoder.loop is not asyncio.get_running_loop():
            self._transcoder = Transcoder(self.tls_context())
        return self._transcoder

    def tls_context(self) -> ssl.SSLContext:
        """Returns the context for a new connection."""
        return ReloadingContext(self.get_context or CurrentContext(SYSTEM_TLS))

    def _record_reachability(self, endpoint: str, reachable: bool) -> None:
        was_reachable = self._reachable.get(endpoint, False)
        self._reachable[endpoint] = reachable
        if self.on_connection is not None and reachable != was_reachable:
            self.on_connection(endpoint, reachable)


class Executor:
    """Performs the I/O for the steps of one operation at a time (see exchange.py)."""

    def __init__(
        self, connections: Connections, adjust: Callable[[Attempt], Attempt] | None = None
    ) -> None:
        self._connections = connections
        self._adjust = adjust
        self._long_poll: IncomingResponse | None = None
        self._streamed = False
        self._secondary: Executor | None = None
        self._denied: Request | None = None
        """Is the first of the latest requests that were all denied. The others are its retries."""

    async def perform(self, step: Step) -> Outcome:
        """Sends a request, waits on the open long poll, or sleeps, and returns the outcome."""
        if isinstance(step, Attempt):
            return await self._attempt(self._adjust(step) if self._adjust else step)
        if isinstance(step, Await):
            return cast(Outcome, await step.function(self.run))
        if isinstance(step, Listen):
            return await self._listen(step.seconds)
        if isinstance(step, Secondary):
            self._secondary = self._secondary or Executor(self._connections, self._adjust)
            return await self._secondary.perform(step.step)
        if isinstance(step, Abandon):
            self._abandon_long_poll()
        else:
            await asyncio.sleep(step.seconds)
        return None

    async def run[T](
        self, operation: Operation[T], adjust: Callable[[Attempt], Attempt] | None = None
    ) -> T:
        """Runs another operation, with an executor of its own, and returns its result."""
        with closing(Executor(self._connections, adjust or self._adjust)) as executor:
            return await run_operation(operation, executor)

    def explain(self, error: Unauthorized) -> None:
        """Adds a note to an error that one of this executor's requests has caused."""
        if self._denied is not None and not hasattr(error, "__notes__"):
            error.add_note(self._connections.describe_denial(self._denied))

    def close(self) -> None:
        """Abandons the open long polls, if there are any."""
        self._abandon_long_poll()
        if self._secondary is not None:
            self._secondary.close()

    def _abandon_long_poll(self) -> None:
        if self._long_poll is not None:
            self._long_poll.close()
            self._long_poll = None

    async def _attempt(self, attempt: Attempt) -> Response | Failure | Open:
        incoming = await self._connections.send(attempt)
        if isinstance(incoming, Failure):
            return incoming
        is_denied = incoming.status == HTTPStatus.UNAUTHORIZED
        self._denied = (self._denied or attempt.request) if is_denied else None
        hold = attempt.request.hold
        if hold is not None and incoming.status == HTTPStatus.OK:
            self._abandon_long_poll()  # this long poll replaces the previous one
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
        now = asyncio.get_running_loop().time
        started = now()
        outcome = await self._long_poll.read_for(seconds, some=self._streamed)
        if outcome is None:
            head = self._long_poll.response()
            return Open(head, now() - started if self._streamed and head.body else seconds)
        self._long_poll = None
        return outcome


async def run_operation[T](
    operation: Operation[T], executor: Executor, step: Step | None = None
) -> T:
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
                step = operation.throw(error)
                if not isinstance(error, Exception):
                    return await _clean_up(operation, executor, step)
            else:
                step = operation.send(outcome)
    except StopIteration as end:
        result: T = end.value
        return result
    except Unauthorized as error:
        executor.explain(error)
        raise


async def _clean_up[T](operation: Operation[T], executor: Executor, step: Step) -> T:
    """Resumes an interrupted operation in a task, which a cancellation of the caller leaves."""
    task = asyncio.create_task(run_operation(operation, executor, step))
    try:
        return await shielded(task)
    except asyncio.CancelledError:
        # At its end, asyncio.run cancels all tasks, even one that has yet to start.
        if task.cancelled() and inspect.getgeneratorstate(operation) == inspect.GEN_SUSPENDED:
            return await run_operation(operation, executor, step)
        raise
