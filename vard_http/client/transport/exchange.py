"""Decides which endpoint a call tries next, and when a retry would be unsafe.

It does no I/O. An operation is a generator that yields steps (`Attempt`, `Listen`, `Pause`), is
sent the outcome of each, and returns its result. The `Executor` in connections.py performs the
steps for both the blocking and the async client, and tests supply outcomes directly.
"""

import math
from asyncio import CancelledError
from collections.abc import Awaitable, Callable, Coroutine, Generator
from dataclasses import dataclass, replace
from enum import Enum, auto
from http import HTTPStatus
from typing import Any, Protocol, cast
from urllib.parse import urljoin, urlsplit

from vard_http.client._error_texts import REJECTED_BEFORE_PROPOSAL, ErrorText
from vard_http.client.errors import (
    ClusterUnavailable,
    EtcdError,
    InvalidAnswer,
    OutcomeUnknown,
    QuorumReadFailed,
)
from vard_http.client.model import Response, error_from_response
from vard_http.client.requests import Call, Request, with_other_spelling
from vard_http.client.transport.endpoints import Endpoints


@dataclass(frozen=True, slots=True)
class Attempt:
    """The step that sends `request` to `endpoint`.

    `timeout` limits the wait for the response headers, in seconds; None means the client's timeout.
    `connect_timeout` does the same for the connection. Credentials are sent only if the endpoint is
    `trusted`. With `probe_first`, the request is sent only after the endpoint has responded to
    another one, because a process that hangs still accepts connections, and a write that was sent
    to it could not fail over.
    """

    endpoint: str
    request: Request
    timeout: float | None = None
    trusted: bool = True
    probe_first: bool = False
    connect_timeout: float | None = None


@dataclass(frozen=True, slots=True)
class Pause:
    """The step that sleeps."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Failure:
    """The outcome of an attempt that got no complete response.

    `sent` is False only if the server cannot have seen the whole request: there was no connection,
    or it broke before the last byte was written.
    """

    reason: str
    sent: bool


@dataclass(frozen=True, slots=True)
class Open:
    """The outcome of a long poll (a request with `hold`) whose response has not ended yet.

    The body of `head` is what has arrived since the previous outcome. The executor keeps one such
    response open until it ends, a `Listen` finds it broken, or another long poll replaces it.
    `waited` is in seconds, and can be less than the step asked for if the response is `streamed`.
    """

    head: Response
    waited: float = math.inf


@dataclass(frozen=True, slots=True)
class Listen:
    """The step that waits up to `seconds` for the open long poll to end."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Abandon:
    """The step that closes the open long poll."""


@dataclass(frozen=True, slots=True)
class Secondary:
    """The step that performs `step` with a long poll of its own, so that the first stays open."""

    step: Step


class Runner(Protocol):
    """Runs an operation beside others. `adjust` may change each of its attempts."""

    def __call__[T](
        self, operation: Operation[T], adjust: Callable[[Attempt], Attempt] | None = None
    ) -> Coroutine[Any, Any, T]: ...


@dataclass(frozen=True, slots=True)
class Await:
    """The step that awaits `function`, which runs operations concurrently. See `awaiting`."""

    function: Callable[[Runner], Awaitable[Any]]


type Step = Attempt | Listen | Pause | Abandon | Secondary | Await
type Outcome = Response | Failure | Open | None
"""An Outcome is the result of a step. That of a Pause or an Abandon is None."""

type Operation[T] = Generator[Step, Outcome, T]


class Decision(Enum):
    """Says how a call continues after an attempt."""

    DONE = auto()
    """The response is final, even if it is an error."""
    FOLLOW = auto()
    """The server did nothing and redirected the request."""
    NEXT = auto()
    """The request can safely be sent to another endpoint."""
    UNKNOWN = auto()
    """The request may have been applied, or may be yet, and must not be sent again."""


class _UnreadableOutcome(OutcomeUnknown, InvalidAnswer):
    """A write got a status of success, but its result cannot be read."""


_MAX_REDIRECTS = 5
"""Allows one redirect to a cleaned path, one to another member, and a margin."""

_REDIRECT_STATUSES = (301, 302, 307, 308)


def awaiting[T](function: Callable[[Runner], Awaitable[T]]) -> Operation[T]:
    """Returns the result of `function`, or raises its error."""
    return cast(T, (yield Await(function)))


def is_member_failure(response: Response) -> bool:
    """Returns whether the status reports a failure of the member, and not of the request.

    The JSON gateway of etcd 3.4 responds with 408 to the calls that it cancels when it stops.
    """
    status = response.status
    return status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.REQUEST_TIMEOUT


def decide(outcome: Response | Failure, *, repeatable: bool, final: bool = False) -> Decision:
    """Returns how a call continues after `outcome`.

    "Request timed out" (error 300) is not a rejection: the proposal is in flight and may still
    commit (v2 contract 11). A proxy's 502, 503 or 504 leaves the outcome just as open.
    """
    if isinstance(outcome, Failure):
        return Decision.NEXT if repeatable or not outcome.sent else Decision.UNKNOWN
    if outcome.status in _REDIRECT_STATUSES and "location" in outcome.headers:
        return Decision.FOLLOW
    if final or not is_member_failure(outcome):
        return Decision.DONE
    error = error_from_response(outcome)
    if isinstance(error, EtcdError) and error.cause in REJECTED_BEFORE_PROPOSAL:
        return Decision.DONE
    return Decision.NEXT if repeatable else Decision.UNKNOWN


def exchange[T](call: Call[T], endpoints: Endpoints, timeout: float | None = None) -> Operation[T]:
    """Tries each endpoint once, until one gives a final response. Returns the call's result.

    A member that fails a read because the leader has changed is tried a second time.
    A `streamed` call ends with the first piece of the body, and leaves its response open.
    Raises the errors of `call.read`, OutcomeUnknown, and ClusterUnavailable if all endpoints fail.
    If the call is cancelled while it waits, the next call begins with another endpoint. Otherwise a
    caller with a shorter timeout than the client's would never leave a member that hangs.
    """
    errors: dict[str, str] = {}
    timeout = call.timeout if timeout is None else timeout
    order = endpoints.order() if call.endpoint is None else (endpoints.normalize(call.endpoint),)
    remaining = list(order)
    was_sent = False
    while remaining:
        endpoint = remaining.pop(0)
        is_first_try = endpoint not in errors
        probe_first = not call.request.repeatable and endpoint != order[-1]
        attempt = Attempt(endpoint, call.request, timeout, probe_first=probe_first)
        try:
            outcome = yield from send_with_redirects(attempt, endpoints)
        except CancelledError:
            endpoints.avoid(endpoint)
            raise
        if isinstance(outcome, Open):
            assert call.request.streamed
            outcome = outcome.head
        decision = decide(outcome, repeatable=call.request.repeatable, final=call.final)
        if decision is Decision.DONE:
            assert isinstance(outcome, Response)
            if call.endpoint is None:
                endpoints.prefer(endpoint)
            return _read_result(call, outcome, endpoint)
        if isinstance(outcome, Failure):
            errors[endpoint] = outcome.reason
        else:
            errors[endpoint] = str(error_from_response(outcome))
        was_sent |= isinstance(outcome, Response) or outcome.sent
        endpoints.avoid(endpoint)
        if decision is Decision.UNKNOWN:
            raise OutcomeUnknown(errors)
        if is_first_try and ErrorText.LEADER_CHANGED.matches(errors[endpoint]):
            remaining.append(endpoint)  # That member works, and now knows the new leader.
    raise (QuorumReadFailed if call.optional_quorum and was_sent else ClusterUnavailable)(errors)


def _read_result[T](call: Call[T], response: Response, endpoint: str) -> T:
    try:
        return call.read(response)
    except InvalidAnswer as error:
        if call.request.repeatable or response.status >= HTTPStatus.MULTIPLE_CHOICES:
            raise
        raise _UnreadableOutcome({endpoint: str(error)}) from error


def send_with_redirects(
    attempt: Attempt, endpoints: Endpoints
) -> Operation[Response | Failure | Open]:
    """Makes an attempt, follows its redirects, and returns the last outcome.

    A request for a v2 key that is denied is repeated once, with or without a trailing slash.
    """
    is_respelled = False
    for _ in range(_MAX_REDIRECTS):
        outcome = yield attempt
        assert outcome is not None
        is_denied = isinstance(outcome, Response) and outcome.status == HTTPStatus.UNAUTHORIZED
        if is_denied and not is_respelled and (request := with_other_spelling(attempt.request)):
            is_respelled = True
            attempt = replace(attempt, request=request)
            continue
        if isinstance(outcome, Open) or decide(outcome, repeatable=True) is not Decision.FOLLOW:
            return outcome
        assert isinstance(outcome, Response)
        attempt = _redirected(attempt, outcome.headers["location"], endpoints)
    return Failure(f"more than {_MAX_REDIRECTS} redirects", sent=False)


class BodyReader:
    """Yields one endpoint's response body in pieces.

    `timeout` limits the wait for each piece, in seconds. After the body ends, the client prefers
    another endpoint. Raises ApiError if the request is rejected, and ClusterUnavailable if the
    response is missing or incomplete.
    """

    def __init__(
        self, endpoints: Endpoints, endpoint: str, request: Request, timeout: float
    ) -> None:
        self._endpoints = endpoints
        self._attempt = Attempt(endpoint, replace(request, hold=timeout, streamed=True))
        self._outcome: Outcome = None

    def start(self) -> Operation[None]:
        self._outcome = yield self._attempt

    def raise_if_rejected(self) -> None:
        """Raises ApiError if the response that `start` received has an error status."""
        if isinstance(self._outcome, Response) and self._outcome.status != HTTPStatus.OK:
            raise error_from_response(self._outcome)

    def next(self) -> Operation[bytes]:
        assert self._attempt.request.hold is not None
        outcome = self._outcome  # the first piece arrives together with the headers
        if outcome is None:
            outcome = yield Listen(self._attempt.request.hold)
        self._outcome = None
        if not (isinstance(outcome, Open) and outcome.head.body):
            self._endpoints.avoid(self._attempt.endpoint)
        return _piece_of(outcome, self._attempt.endpoint).body


class ResponseReader:
    """Yields the response to a `streamed` call in pieces, each with the status and the headers.

    `begin` is the call's exchange, so the call fails over until its first piece has arrived.
    Unless the status is 200, that piece is the whole response, and no other may be requested.
    """

    def __init__(self, begin: Operation[Response], endpoints: Endpoints, timeout: float) -> None:
        self._begin = begin
        self._endpoints = endpoints
        self._timeout = timeout

    def start(self) -> Operation[None]:
        self._first: Response | None = yield from self._begin
        self._endpoint = self._endpoints.order()[0]

    def next(self) -> Operation[Response]:
        first, self._first = self._first, None
        try:
            return first or _piece_of((yield Listen(self._timeout)), self._endpoint)
        except ClusterUnavailable:
            self._endpoints.avoid(self._endpoint)
            raise


def _piece_of(outcome: Outcome, endpoint: str) -> Response:
    """Returns what has arrived of a streamed response. Raises StopAsyncIteration at its end."""
    if isinstance(outcome, Open) and outcome.head.body:
        return outcome.head
    if not isinstance(outcome, Response):
        reason = outcome.reason if isinstance(outcome, Failure) else "timed out"
        raise ClusterUnavailable({endpoint: reason})
    if outcome.status != HTTPStatus.OK:
        raise error_from_response(outcome)
    raise StopAsyncIteration


def _redirected(attempt: Attempt, location: str, endpoints: Endpoints) -> Attempt:
    """Returns the attempt for a redirect. Credentials go only to configured endpoints."""
    parts = urlsplit(urljoin(attempt.endpoint + attempt.request.target, location))
    origin = f"{parts.scheme}://{parts.netloc}"
    target = parts._replace(scheme="", netloc="", fragment="").geturl() or "/"
    url = origin + target
    known = [endpoint for endpoint in endpoints.urls if url.startswith(f"{endpoint}/")]
    endpoint = max(known, key=len, default=origin)
    request = replace(attempt.request, target=url.removeprefix(endpoint))
    return replace(attempt, endpoint=endpoint, request=request, trusted=bool(known))
