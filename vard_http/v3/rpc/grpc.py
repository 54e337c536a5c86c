"""gRPC: calls over HTTP/2 (contract 1.2).

A request is headers that name the method, then messages, each behind five bytes: whether it is
compressed, and its length. The answer is headers, messages, and the status as trailers; an error
without messages is all in one block of headers.
"""

import asyncio
import functools
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from vard_http.net.http2 import Connection
from vard_http.net.http2_frames import Http2Head, read_head
from vard_http.v3.mvcc.errors import DEADLINE, RESOURCE_EXHAUSTED, UNIMPLEMENTED, StatusError
from vard_http.v3.rpc.calls import Methods
from vard_http.v3.rpc.grpc_call import RESPONSE_HEADERS, CallRoute, FastHandler
from vard_http.v3.rpc.metrics import CallCounters

if TYPE_CHECKING:
    from vard_http.v3.rpc.grpc_connection import GrpcConnection

SWEEP_INTERVAL_SECONDS: Final = 0.1
"""How often deadlines are looked at: a call may last that much longer.

So long may the answer to a PING take, too. Go's client sends one with every request unless one is
under way, and each costs both sides a write.
"""

KEEPALIVE_CHECK_INTERVAL_SECONDS: Final = 5.0
"""How often silent clients are looked for."""

_RANGE_PATH: Final = b"/etcdserverpb.KV/Range"
SLOW_PATH_METADATA: Final = frozenset((b"token", b"authorization", b"hasleader"))

_HEAD_CACHE_ENTRIES: Final = 1000
"""So many heads of requests are remembered for all clients together."""

MIN_IDLE_PING_INTERVAL_SECONDS: Final = 7200.0
"""Between pings that a client without open calls may send."""

_MAX_PING_STRIKES: Final = 2


class GrpcLimits(NamedTuple):
    """Bytes of a message, and what etcd's --grpc-keepalive-* say, in seconds.

    `by_certificate`: whether certificates prove who clients are.
    """

    max_message_bytes: int = 2 << 20
    min_ping_time: float = 5.0
    ping_after: float = 7200.0
    ping_timeout: float = 20.0
    by_certificate: bool = False


class PingPolicy:
    """Judges how often a client pings: too often three times in a row is too much."""

    def __init__(self, min_time: float) -> None:
        self.seen = 0
        self._min_time = min_time
        self._last = -MIN_IDLE_PING_INTERVAL_SECONDS
        self._answers = -1
        self._strikes = 0

    def is_violated(self, http2: Connection, now: float, *, idle: bool) -> bool:
        """To be asked when some have come. Those that follow on something sent are excused."""
        for _ in range(min(http2.pings - self.seen, _MAX_PING_STRIKES + 2)):
            if http2.output.sent_parts != self._answers:
                self._answers = http2.output.sent_parts
                self._strikes = 0
            elif now < self._last + (MIN_IDLE_PING_INTERVAL_SECONDS if idle else self._min_time):
                self._strikes += 1
            self._last = now
        self.seen = http2.pings
        return self._strikes > _MAX_PING_STRIKES


class RangeFastPath(Protocol):
    """The short way of Ranges of one key (usual.py)."""

    def range_response(self, body: bytes) -> bytes | None:
        """The body of the answer to a call's, by what the store has now; None if it cannot say."""

    def confirm(self, done: Callable[[StatusError | None], None]) -> None:
        """Call `done` when the store may be read linearizably, or with the reason why not."""


class _HasDeadline(Protocol):
    def end(self, error: StatusError) -> None: ...


class GrpcServer:
    """The gRPC connections of a member."""

    def __init__(self, methods: Methods, limits: GrpcLimits, ranges: RangeFastPath) -> None:
        self.methods, self.ranges = methods, ranges
        self.quick: Mapping[bytes, FastHandler] = {}
        self.limits = limits
        self.read_head = functools.lru_cache(_HEAD_CACHE_ENTRIES)(read_head)
        self.connections: set[GrpcConnection] = set()
        self._services = {path.rpartition(b"/")[0] for path in methods}
        self.counters = {path: CallCounters() for path in methods}
        self._unknown_method_counters = CallCounters()
        """Of unknown methods, which nobody is told of."""
        self.deadlines: dict[_HasDeadline, float] = {}
        """By which time of the event loop's clock calls have to be answered."""
        self._pinged: set[GrpcConnection] = set()
        self._sweeping = False
        self._loop = asyncio.get_running_loop()
        self._check_keepalives()

    def _check_keepalives(self) -> None:
        """Ping clients that have been silent for long, and leave those that do not answer."""
        self._timer = self._loop.call_later(
            KEEPALIVE_CHECK_INTERVAL_SECONDS, self._check_keepalives
        )
        now, limits = self._loop.time(), self.limits
        for connection in list(self.connections) if limits.ping_after else ():
            if connection.last_pinged_at > connection.last_received_at:
                if now - connection.last_pinged_at >= limits.ping_timeout:
                    connection.abort()
            elif now - connection.last_received_at >= limits.ping_after:
                connection.ping()

    def close(self) -> None:
        """Close all connections at once."""
        self._timer.cancel()
        for connection in list(self.connections):
            connection.abort()

    def pong_soon(self, connection: "GrpcConnection") -> None:
        """Have a client's PINGs answered."""
        self._pinged.add(connection)
        self._sweep_soon()

    def set_deadline(self, call: _HasDeadline, deadline: float) -> None:
        """Have a call ended at its deadline, unless it has left `deadlines` by then."""
        self.deadlines[call] = deadline
        self._sweep_soon()

    def _sweep_soon(self) -> None:
        if not self._sweeping:
            self._sweeping = True
            self._loop.call_later(SWEEP_INTERVAL_SECONDS, self._sweep)

    def _sweep(self) -> None:
        self._sweeping = False
        now = self._loop.time()
        for call in [call for call, deadline in self.deadlines.items() if deadline <= now]:
            call.end(DEADLINE.error())
        pinged, self._pinged = self._pinged, set()
        for connection in pinged:
            connection.flush(pongs=True)
        if self.deadlines:
            self._sweep_soon()

    def resolve(self, head: Http2Head) -> CallRoute:
        """What a head says, which is kept with it. Raises ValueError if this is no gRPC."""
        metadata = dict(head.fields)
        content_type = metadata.get(b"content-type", b"")
        if not content_type.startswith(b"application/grpc"):
            raise ValueError(content_type)
        method = self.methods.get(head.path)
        refusal = None if method is not None else self._unknown_method_error(head.path)
        encoding = metadata.get(b"grpc-encoding", b"identity")
        if refusal is None and encoding != b"identity":
            shown = encoding.decode("utf-8", "replace")
            reason = f'grpc: Decompressor is not installed for grpc-encoding "{shown}"'
            refusal = StatusError(UNIMPLEMENTED, reason)
        counted = self.counters.get(head.path, self._unknown_method_counters)
        headers = RESPONSE_HEADERS[0], (b"content-type", content_type)
        head.route = meaning = CallRoute(method, metadata, headers, refusal, counted)
        if (
            refusal is None
            and headers == RESPONSE_HEADERS
            and not SLOW_PATH_METADATA & metadata.keys()
        ):
            meaning.fast_handler, meaning.is_fast_range = (
                self.quick.get(head.path),
                head.path == _RANGE_PATH,
            )
        return meaning

    def _unknown_method_error(self, path: bytes) -> StatusError:
        shown = path.decode("utf-8", "replace")
        service, slash, method = shown.removeprefix("/").rpartition("/")
        if not slash:
            return StatusError(RESOURCE_EXHAUSTED, f'malformed method name: "{shown}"')
        if path.rpartition(b"/")[0] in self._services:
            return StatusError(UNIMPLEMENTED, f"unknown method {method} for service {service}")
        return StatusError(UNIMPLEMENTED, f"unknown service {service}")
