"""Reports /v2/keys requests to the member's `Accounting`."""

from collections.abc import Callable
from typing import Protocol

import msgspec

from vard_http._api.common.accounting.model import Client, Operation
from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.accounting.sampling import LARGE_BYTES, Sampler
from vard_http._api.common.accounting.slow import Timeline
from vard_http._api.common.request import Credentials, Response
from vard_http._api.v2.authorizer import KeysAuthorizer
from vard_http._api.v2.keys import METHODS, Get, KeysRequest
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._listener.fairness.queues import Ticket
from vard_http._replica import Histogram
from vard_http._util import clocks


def range_of(path: bytes, *, recursive: bool) -> tuple[bytes, bytes]:
    """Returns a path of the store as a v3 key and range end."""
    key = path.removeprefix(KEYS_PREFIX)
    # "0" is the byte after "/".
    return (key + b"/", key + b"0") if recursive else (key or b"/", b"")


class KeysMeter:
    """Describes v2 requests to the accounting."""

    def __init__(self, accounting: Accounting, authorizer: KeysAuthorizer) -> None:
        self.accounting = accounting
        self.slow = accounting.slow
        self.authorizer = authorizer
        self.samplers = {method: accounting.new_sampler() for method in METHODS}
        self._watch_sampler = accounting.new_sampler()

    def client_of(self, credentials: Credentials, *, authorized: bool = True) -> Client:
        """Returns the client of a request. The user of a rejected request is only a claim."""
        user = self.authorizer.user_name(credentials) if authorized else b""
        certificate = credentials.peer_names[0] if credentials.peer_names else b""
        return Client.of(user, certificate, credentials.address, credentials.agent)

    def count_response(self, method: bytes, durations: Histogram | None, seconds: float) -> Sampler:
        """Counts a response that took `seconds`. Returns the sampler, which may now want it."""
        if durations is not None:
            durations.observe(seconds)
        sampler = self.samplers[method]
        sampler.countdown -= 1
        return sampler

    def count_watch(self, path: bytes, credentials: Credentials, *, recursive: bool) -> None:
        """Counts the start of a watch. Its events are not counted."""
        sampler = self._watch_sampler
        sampler.countdown -= 1
        if not sampler.countdown:
            client = self.client_of(credentials)
            key, range_end = range_of(path, recursive=recursive)
            watch = Operation("v2", client, "WATCH", key, range_end, len(path), 0, "200", False)
            self.accounting.count(sampler, watch)


class Caller(Protocol):
    @property
    def ticket(self) -> Ticket | None:
        """Returns the request's place in its client's window, unless it is exempt."""

    @property
    def disconnected(self) -> bool:
        """Returns whether the client can no longer receive the response."""


def _refuse_second_response(_: Response) -> None:
    raise RuntimeError("the response has already begun")


class MeteredRequest(msgspec.Struct):
    """Follows one request to its response. Times are monotonic seconds, or 0 if not reached."""

    _meter: KeysMeter
    _head: KeysRequest
    _body_bytes: int
    _credentials: Credentials
    _respond: Callable[[Response], None]
    _received_at: float
    authorized_at: float = 0.0
    """Set only while auth is enabled."""
    listed_at: float = 0.0
    """The rendering of a directory began at this time."""
    caller: Caller | None = None

    @property
    def is_abandoned(self) -> bool:
        return self.caller is not None and self.caller.disconnected

    @property
    def is_head(self) -> bool:
        return self._head.method == b"HEAD"

    @property
    def address(self) -> str:
        return self._credentials.address

    def respond(self, response: Response, durations: Histogram | None = None) -> None:
        """Counts the request and responds. `durations` gets the time since its authorization."""
        now = clocks.monotonic()
        meter = self._meter
        seconds = now - (self.authorized_at or self._received_at)
        sampler = meter.count_response(self._head.method, durations, seconds)
        size = self._body_bytes + len(response.body)
        is_slow = now - self._received_at > meter.slow.min_seconds
        if not sampler.countdown or size >= LARGE_BYTES or is_slow:
            operation = self._operation(response.status, len(response.body))
            meter.accounting.count(sampler, operation)
            if is_slow:
                meter.slow.examine(operation, self._timeline(now, now))
        self._respond(response)

    def begin_stream(self, response: Response, durations: Histogram) -> None:
        """Starts a successful streamed response. `end_stream` counts the request."""
        durations.observe(clocks.monotonic() - (self.authorized_at or self._received_at))
        # The response refers to this request, and the callback may keep it, which would be a cycle.
        respond, self._respond = self._respond, _refuse_second_response
        respond(response)

    def end_stream(self, began_at: float, body_bytes: int) -> None:
        """Counts a request whose response was streamed from the time `began_at` on."""
        now = clocks.monotonic()
        meter = self._meter
        sampler = meter.count_response(self._head.method, None, 0.0)
        operation = self._operation(200, body_bytes)
        meter.accounting.count(sampler, operation)
        if now - self._received_at > meter.slow.min_seconds:
            meter.slow.examine(operation, self._timeline(began_at, now))

    def _operation(self, status: int, body_bytes: int) -> Operation:
        head = self._head
        is_recursive = bool(self.listed_at) or (head.read is not None and head.read.recursive)
        return Operation(
            "v2",
            self._meter.client_of(self._credentials, authorized=bool(self.authorized_at)),
            head.method.decode(),
            *range_of(head.key, recursive=is_recursive),
            len(head.path) + len(head.query) + self._body_bytes,
            body_bytes,
            str(status),
            # A missing key is a normal result, as it is in v3.
            failed=status >= 400 and status != 404,
        )

    def _timeline(self, responded_at: float, sent_at: float) -> Timeline:
        """Returns the request's phases. Only a streamed response takes time to send."""
        read = self._head.read
        started_at = self.authorized_at or self._received_at
        is_local = type(read) is Get and not read.quorum
        decided_at = started_at if is_local else self.listed_at or responded_at
        return Timeline(self._received_at, started_at, decided_at, responded_at, sent_at)
