"""The state that all gRPC connections of a member share.

`GrpcServer` routes requests to methods, enforces deadlines and sends keepalive pings. Each client
is served by a `grpc_connection.GrpcConnection`, and each of its RPCs by a `grpc_call.GrpcCall`.
"""

import asyncio
import functools
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

from vard_http._api.v3.rpc.calls import CallObserver, Methods
from vard_http._api.v3.rpc.grpc_call import CallRoute, GrpcCall
from vard_http._api.v3.rpc.grpc_wire import GZIP, GZIP_HEADER, STATUS_200
from vard_http._api.v3.rpc.metrics import UNEXPORTED, CallCounters, api_version_of
from vard_http._api.v3.rpc.request_sizes import metadata_size
from vard_http._listener.hpack import Field
from vard_http._listener.http2_frames import Http2Head, read_head
from vard_http._listener.memory import CALL_OVERHEAD_BYTES
from vard_http._statemachine.mvcc.errors import (
    DEADLINE,
    RESOURCE_EXHAUSTED,
    UNIMPLEMENTED,
    StatusError,
)

SWEEP_INTERVAL_SECONDS: Final = 0.1
"""Deadlines are checked at this interval, so a call may exceed its deadline by this much.

A bandwidth probe may wait as long for its acknowledgement (see _listener/http2_output.py).
"""

KEEPALIVE_CHECK_INTERVAL_SECONDS: Final = 5.0
"""The server checks for silent clients at this interval."""

_HEAD_CACHE_ENTRIES: Final = 1000
"""This many parsed request header blocks are cached, for all clients together."""


class GrpcLimits(NamedTuple):
    """Configures a GrpcServer. Times are in seconds and come from the --grpc-keepalive-* flags."""

    max_message_bytes: int = 2 << 20
    min_ping_time: float = 5.0
    ping_after: float = 7200.0
    ping_timeout: float = 20.0
    by_certificate: bool = False
    """True if client certificates authenticate users."""
    deadline_code: int = DEADLINE.code
    """A call whose deadline has passed ends with this code."""


class _Connection(Protocol):
    """Lists what the server needs from a `grpc_connection.GrpcConnection`."""

    last_received_at: float
    last_pinged_at: float

    def ping(self) -> None: ...

    def flush(self, *, pongs: bool = False) -> None: ...

    def abort(self) -> None: ...


class GrpcServer:
    """Routes gRPC requests and runs the timers of all connections."""

    def __init__(
        self,
        methods: Methods,
        limits: GrpcLimits,
        observer_for: Callable[[bytes], CallObserver | None] = lambda _path: None,
    ) -> None:
        """Creates a server for `methods`.

        `observer_for` returns a method's observer, which also sees the JSON gateway's calls.
        """
        self.methods = methods
        self.limits = limits
        self.read_head = functools.lru_cache(_HEAD_CACHE_ENTRIES)(read_head)
        self.connections: set[_Connection] = set()
        self._services = {path.rpartition(b"/")[0] for path in methods}
        self.counters = {path: CallCounters(observer_for(path)) for path in methods}
        self.deadlines: dict[GrpcCall, float] = {}
        """Maps open calls to their deadlines on the event loop's clock."""
        self._awaiting_pong: set[_Connection] = set()
        self._sweep_scheduled = False
        self._loop = asyncio.get_running_loop()
        self._check_keepalives()

    def close(self) -> None:
        """Aborts all connections."""
        self._timer.cancel()
        for connection in list(self.connections):
            connection.abort()

    # Timers.

    def _check_keepalives(self) -> None:
        """Pings clients that have been silent, and disconnects those that do not respond."""
        self._timer = self._loop.call_later(
            KEEPALIVE_CHECK_INTERVAL_SECONDS, self._check_keepalives
        )
        now = self._loop.time()
        limits = self.limits
        if not limits.ping_after:
            return  # An interval of 0 disables keepalive pings.
        for connection in list(self.connections):
            if connection.last_pinged_at > connection.last_received_at:
                if now - connection.last_pinged_at >= limits.ping_timeout:
                    connection.abort()
            elif now - connection.last_received_at >= limits.ping_after:
                connection.ping()

    def pong_soon(self, connection: _Connection) -> None:
        """Acknowledges the PINGs that `connection` has received, at the next sweep."""
        self._awaiting_pong.add(connection)
        self._sweep_soon()

    def set_deadline(self, call: GrpcCall, deadline: float) -> None:
        """Ends `call` at `deadline`, unless it has removed itself from `deadlines` by then."""
        self.deadlines[call] = deadline
        if not self._sweep_scheduled:
            self._sweep_soon()

    def _sweep_soon(self) -> None:
        if not self._sweep_scheduled:
            self._sweep_scheduled = True
            self._loop.call_later(SWEEP_INTERVAL_SECONDS, self._sweep)

    def _sweep(self) -> None:
        """Ends the calls whose deadline has passed, and acknowledges PINGs."""
        self._sweep_scheduled = False
        now = self._loop.time()
        expired = [call for call, deadline in self.deadlines.items() if deadline <= now]
        for call in expired:
            call.end(StatusError(self.limits.deadline_code, DEADLINE.text))
        awaiting_pong = self._awaiting_pong
        self._awaiting_pong = set()
        for connection in awaiting_pong:
            connection.flush(pongs=True)
        if self.deadlines:
            self._sweep_soon()

    # Routing.

    def resolve(self, head: Http2Head) -> CallRoute | None:
        """Returns the route for a request's headers, and caches it in `head`.

        Returns None if the request is not gRPC.
        """
        metadata = dict(head.fields)
        content_type = metadata.get(b"content-type", b"")
        if not content_type.startswith(b"application/grpc"):
            return None
        method = self.methods.get(head.path)
        encoding = metadata.get(b"grpc-encoding", b"identity")
        error = None
        if method is None:
            error = self._unknown_method_error(head.path)
        elif encoding not in (b"identity", GZIP):
            name = encoding.decode("utf-8", "replace")
            reason = f'grpc: Decompressor is not installed for grpc-encoding "{name}"'
            error = StatusError(UNIMPLEMENTED, reason)
        counters = self.counters.get(head.path, UNEXPORTED)
        # The response echoes the content type, which may have a suffix such as "+proto".
        headers: tuple[Field, ...] = (STATUS_200, (b"content-type", content_type))
        if encoding == GZIP:
            headers += (GZIP_HEADER,)
        size = metadata_size(metadata)
        route = CallRoute(
            method,
            metadata,
            headers,
            error,
            counters,
            api_version_of(metadata),
            gzip=encoding == GZIP,
            metadata_bytes=size if size > CALL_OVERHEAD_BYTES else 0,
        )
        head.route = route
        return route

    def _unknown_method_error(self, path: bytes) -> StatusError:
        """Returns the error that etcd's gRPC server sends for a path that it does not serve."""
        text = path.decode("utf-8", "replace")
        service, slash, method = text.removeprefix("/").rpartition("/")
        if not slash:
            return StatusError(RESOURCE_EXHAUSTED, f'malformed method name: "{text}"')
        if path.rpartition(b"/")[0] in self._services:
            return StatusError(UNIMPLEMENTED, f"unknown method {method} for service {service}")
        return StatusError(UNIMPLEMENTED, f"unknown service {service}")
