"""The interfaces between an HTTP connection and its request handler.

A connection passes each request to a `RequestHandler`, which responds through a `ResponseWriter`.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from typing import Any, Final, Protocol

from vard_http._listener.body import BrokenBody, ReadPart
from vard_http._listener.departure import RecordedDeparture
from vard_http._listener.fairness.queues import Flow, Ticket
from vard_http._listener.http1 import Head, parse_head
from vard_http._listener.limits import ConnectionLimiter, UpgradedProtocol
from vard_http._listener.memory import MemoryBudget
from vard_http._listener.render import Cors, DateClock
from vard_http._listener.responses import Response

HEAD_CACHE_ENTRIES: Final = 4096
MAX_CACHED_HEAD_BYTES: Final = 1024
"""Longer heads are not cached, which limits the cache to a few megabytes."""

HEAD_TIMEOUT_SECONDS: Final = 30.0
"""A head must be complete this long after its first byte. etcd has no such timeout."""

BODY_TIMEOUT_SECONDS: Final = 60.0
"""A client may pause this long in the middle of a body."""

LARGE_WRITE_BYTES: Final = 64 << 10
"""Larger writes are checked against the memory budget. A reading client takes smaller ones
immediately."""

WRITE_SLICE_BYTES: Final = 256 << 10
"""A long body is written in slices of this size, and the event loop runs between them."""

TOO_MANY_REQUESTS: Final = Response(
    429, ((b"Content-Type", b"text/plain; charset=utf-8"),), b"too many requests\n"
)

TIMED_OUT: Final = Response(
    503, ((b"Content-Type", b"text/plain; charset=utf-8"),), b"request timed out\n"
)

Routed = tuple[Head, Any]
"""A parsed head and its route."""

Http2Factory = Callable[[ConnectionLimiter, "RequestHandler"], UpgradedProtocol]
"""Creates the protocol that takes over an HTTP/2 connection, which the limiter already counts."""


class BodyWriter(Protocol):
    """Sends the body of a streamed response that has begun."""

    @property
    def write_paused(self) -> bool:
        """Returns whether the client reads more slowly than the server writes."""

    @property
    def unsent_bytes(self) -> int:
        """Counts the bytes that were written but are still buffered in this process."""

    @property
    def under_memory_pressure(self) -> bool:
        """Returns whether all connections together buffer more than half of the memory budget."""

    @property
    def disconnected(self) -> bool:
        """Returns whether the client can no longer receive the response."""

    async def drained(self) -> None:
        """Waits until the client has read most of the buffered bytes, or has disconnected."""

    def send(self, part: bytes) -> None:
        """Sends the next chunk, or a part of one after a ChunkStart."""

    def end(self, part: bytes = b"") -> None:
        """Ends the response, with `part` as its last chunk unless it is empty."""

    def abort(self) -> None:
        """Ends the response abruptly, by closing its connection or resetting its HTTP/2 stream."""


class ResponseWriter(BodyWriter, Protocol):
    """Sends the response to one request: whole with `respond`, or with `begin`, `send`, `end`."""

    address: str
    """The client's IP address."""
    peer_names: tuple[bytes, ...]
    """The common names in the client's verified certificate."""
    on_disconnect: Callable[[], object] | None
    """A handler may set this to be called if the client leaves before the response ends."""
    ticket: Ticket | None = None
    """The request's place in its client's window, unless it is exempt."""
    departure: RecordedDeparture
    """Tells a write, which outlives its client, that the client has left."""

    def get_extra_info(self, name: str) -> Any:
        """Returns what the connection's transport does, or None once that is closed."""

    def respond(self, response: Response) -> None:
        """Sends a complete response."""

    def begin(self, response: Response) -> None:
        """Starts a streamed response with the status and the headers of `response`."""


class Repeater(Protocol):
    """Answers the GETs that an HTTP/1 connection repeats, without parsing them."""

    def repeatable_end(self, head: Head, route: Any, /) -> bytes | None:
        """Returns the bytes that end each repetition of a cached head, if it may be repeated."""

    def answer(self, data: bytes, end: bytes, /) -> bytes | None:
        """Returns the whole response if `data` is one request with that end. None does nothing."""


class RequestHandler(ABC):
    """Routes and serves the requests of all connections to a port.

    A route is any object that `find_route` returns. The connection passes it back to `body_limit`
    and `serve`. With `client_cert_auth`, TLS client certificates identify users. An `http2_factory`
    replaces the default protocol for HTTP/2 connections, for example with one that adds gRPC.
    """

    min_body_limit = 0
    """This many bytes of any body are read, even if its route needs fewer or it is rejected."""

    repeater: Repeater | None = None

    def __init__(
        self,
        cors: Cors,
        clock: DateClock | None = None,
        *,
        client_cert_auth: bool = False,
        http2_factory: Http2Factory | None = None,
    ) -> None:
        self.cors = cors
        self.clock = clock or DateClock()
        self.client_cert_auth = client_cert_auth
        self.http2_factory = http2_factory
        self.head_cache: dict[bool, dict[bytes, Routed]] = {False: {}, True: {}}
        """Caches the results of `parse_and_route`, because clients repeat the same heads. The
        outer key says whether the connection uses TLS."""
        self._tasks: set[asyncio.Task[None]] = set()

    def parse_and_route(self, raw: bytes, secure: bool) -> Routed:
        """Returns the parsed head and its route, and caches both. Raises BadRequest."""
        head = parse_head(raw)
        if head.fields.expectation not in (b"", b"100-continue"):
            return head, Response(417, ((b"Connection", b"close"),), cors=False, close=True)
        route = self.find_route(head, secure=secure)
        routed = (head, route)
        # Which pages and hosts are refused changes with the members.
        is_lasting = not (head.fields.origin or type(route) is Response)
        if is_lasting and not head.fields.expectation and len(raw) <= MAX_CACHED_HEAD_BYTES:
            self.remember(raw, secure, routed)
        return routed

    def remember(self, raw: bytes, secure: bool, routed: Routed) -> None:
        """Adds a head to the cache, which starts again when it is full."""
        cache = self.head_cache[secure]
        if len(cache) >= HEAD_CACHE_ENTRIES:
            cache.clear()
        cache[raw] = routed

    def route_like_cached(self, raw: bytes, secure: bool, /) -> Routed | None:
        """Returns the result of `parse_and_route` if it follows from a cached head, or else None.

        `raw` need not be a head. If there is a result, it is a valid one.
        """
        return None

    @abstractmethod
    def find_route(self, head: Head, *, secure: bool) -> Any:
        """Returns a route, or a Response if the head alone determines it. Raises BadRequest."""

    @abstractmethod
    def body_limit(self, head: Head, route: Any, /) -> int:
        """Returns how many bytes of the body are needed. The connection discards the rest."""

    def body_capacity(self, head: Head, route: Any, /) -> int:
        """Returns how many bytes of the body a server keeps.

        That is one more than the limit, which lets the handler see that a body is too long.
        """
        needed = 0 if isinstance(route, Response) else self.body_limit(head, route)
        limit = max(needed, self.min_body_limit)
        return limit + 1 if limit else 0

    def reject(
        self, head: Head, response: Response, body: bytes | BrokenBody, writer: ResponseWriter, /
    ) -> None:
        """Sends the `response` that a rule or a limit has chosen in place of a route."""
        writer.respond(response)

    @abstractmethod
    def serve(
        self, head: Head, route: Any, body: bytes | BrokenBody, writer: ResponseWriter, /
    ) -> None:
        """Responds to a complete request, immediately or later."""

    def take_ticket(
        self, head: Head, route: Any, body: bytes | bytearray, flow: Flow, now: float, /
    ) -> Ticket | None:
        """Returns a request's place in its client's window, or None if it need not queue."""
        return None

    def timeout_response(self, route: Any, /) -> Response:
        """Returns the response to a request whose wait for its turn has made it overdue."""
        return TIMED_OUT

    def time_out(self, head: Head | None, route: Any, writer: ResponseWriter, /) -> None:
        """Sends `timeout_response`. A request that has not started yet is rejected with it."""
        response = self.timeout_response(route)
        ticket = writer.ticket
        if head is not None and ticket is not None and ticket.is_waiting:
            ticket.release()
            self.reject(head, response, b"", writer)
        else:
            writer.respond(response)

    def overload_response(self, memory: MemoryBudget, flow: Flow, address: str) -> Response | None:
        """Returns the response to a large HTTP/1 request if memory is short. None serves it."""
        if flow.client.is_held_back and memory.rejects_large_request(
            is_held_back=True, address=address
        ):
            return TOO_MANY_REQUESTS
        return None

    def may_wait_forever(self, route: Any, /) -> bool:
        """Returns whether a client that half-closes must be assumed to have given up."""
        return False

    def is_write(self, head: Head, route: Any, /) -> bool:
        """Returns whether a complete request is executed even if its client has left."""
        return False

    def refuses_response(
        self, head: Head, route: Any, size: int, memory: MemoryBudget, address: str, /
    ) -> bool:
        """Returns whether TOO_MANY_REQUESTS has to replace a large response that does not fit.

        That never happens to a write, which has been executed. The budget makes room for its
        response by closing connections, first those that have stalled.
        """
        if memory.can_reserve(memory.counted_bytes(size), address=address):
            return False
        return type(route) is Response or not self.is_write(head, route)

    def is_duplex(self, head: Head, route: Any, /) -> bool:
        """Returns whether a request whose body has no known length goes to `serve_duplex`."""
        return False

    def serve_duplex(
        self, head: Head, route: Any, read_part: ReadPart, writer: ResponseWriter, /
    ) -> None:
        """Responds to a request while its body is still arriving.

        Only a handler that overrides `is_duplex` is called here, so only that has to override this.
        """
        raise NotImplementedError

    def stream(self, response: Response, writer: ResponseWriter, /) -> None:
        """Sends a response with `lines` that was passed to `writer.respond`.

        Only a handler that responds like this has to override it.
        """
        raise NotImplementedError

    def spawn(self, coroutine: Coroutine[None, None, None], writer: ResponseWriter) -> None:
        """Runs `coroutine` in a task that is cancelled if the client disconnects."""
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        writer.on_disconnect = task.cancel
