"""gRPC: calls over HTTP/2 (contract 1.2).

A request is headers that name the method, then messages, each behind five bytes: whether it is
compressed, and its length. The answer is headers, messages, and the status as trailers; an error
without messages is all in one block of headers.
"""

import asyncio
import functools
from collections import deque
from time import monotonic
from typing import Final, NamedTuple, cast

import structlog

from vard_http.mvcc.errors import DEADLINE, RESOURCE_EXHAUSTED, UNIMPLEMENTED, StatusError
from vard_http.v3.calls import Methods, read_timeout
from vard_http.v3.grpc_call import OK, GrpcCall, Meaning, Quick
from vard_http.v3.metrics import Calls
from vard_http.wire.crowd import Crowd, Successor
from vard_http.wire.frames import ENHANCE_YOUR_CALM, PING, PROTOCOL_ERROR, Http2Head, read_head
from vard_http.wire.http2 import Aborted, Connection, Ended, Event, Http2Error, Opened, Received
from vard_http.wire.output import Stream
from vard_http.wire.tls import caller_names

log = structlog.get_logger("grpc")

SWEEP_SECONDS: Final = 0.1
"""How often deadlines are looked at: a call may last that much longer.

So long may the answer to a PING take, too. Go's client sends one with every request unless one is
under way, and each costs both sides a write.
"""

LOOK_SECONDS: Final = 5.0
"""How often silent clients are looked for."""

MAX_UNSENT: Final = 1 << 20
"""Bytes of answers that wait for a client before its next requests wait, too."""

BURST_SECONDS: Final = 0.005
"""For so long one connection is seen to before others get their turn."""

_CALL_BYTES: Final = 2 << 10
"""About what a call takes beside its request and its answer."""

_NOTED: Final = 16 << 10
"""What is kept for a connection counts from so many bytes on."""

_STATUS: Final = (b":status", b"200")
_CONTENT_TYPE: Final = (b"content-type", b"application/grpc")

_WISHES: Final = frozenset((b"token", b"authorization", b"hasleader"))

_HEADS: Final = 1000
"""So many heads of requests are remembered for all clients together."""

IDLE_PING_SECONDS: Final = 7200.0
"""Between pings that a client without open calls may send."""

_MAX_STRIKES: Final = 2


class GrpcLimits(NamedTuple):
    """Bytes of a message, and what etcd's --grpc-keepalive-* say, in seconds.

    `by_certificate`: whether certificates prove who clients are.
    """

    message: int = 2 << 20
    min_ping_time: float = 5.0
    ping_after: float = 7200.0
    ping_timeout: float = 20.0
    by_certificate: bool = False


class Pings:
    """Judges how often a client pings: too often three times in a row is too much."""

    def __init__(self, min_time: float) -> None:
        self.seen = 0
        self._min_time = min_time
        self._last = -IDLE_PING_SECONDS
        self._answers = -1
        self._strikes = 0

    def are_too_many(self, http2: Connection, now: float, *, idle: bool) -> bool:
        """To be asked when some have come. Those that follow on something sent are excused."""
        for _ in range(min(http2.pings - self.seen, _MAX_STRIKES + 2)):
            if http2.output.sent != self._answers:
                self._answers = http2.output.sent
                self._strikes = 0
            elif now < self._last + (IDLE_PING_SECONDS if idle else self._min_time):
                self._strikes += 1
            self._last = now
        self.seen = http2.pings
        return self._strikes > _MAX_STRIKES


class Server:
    """The gRPC connections of a member."""

    def __init__(self, methods: Methods, limits: GrpcLimits) -> None:
        self.methods = methods
        self.quick: dict[bytes, Quick] = {}
        self.limits = limits
        self.read_head = functools.lru_cache(_HEADS)(read_head)
        self.connections: set[Grpc] = set()
        self._services = {path.rpartition(b"/")[0] for path in methods}
        self.calls = {path: Calls() for path in methods}
        self._strange = Calls()
        """Of unknown methods, which nobody is told of."""
        self.deadlines: dict[GrpcCall, float] = {}
        """By which time of the event loop's clock calls have to be answered."""
        self._pinged: set[Grpc] = set()
        self._sweeping = False
        self._loop = asyncio.get_running_loop()
        self._look()

    def _look(self) -> None:
        """Ping clients that have been silent for long, and leave those that do not answer."""
        self._timer = self._loop.call_later(LOOK_SECONDS, self._look)
        now, limits = self._loop.time(), self.limits
        for connection in list(self.connections) if limits.ping_after else ():
            if connection.pinged > connection.heard:
                if now - connection.pinged >= limits.ping_timeout:
                    connection.abort()
            elif now - connection.heard >= limits.ping_after:
                connection.ping()

    def close(self) -> None:
        """Close all connections at once."""
        self._timer.cancel()
        for connection in list(self.connections):
            connection.abort()

    def pong_soon(self, connection: "Grpc") -> None:
        """Have a client's PINGs answered."""
        self._pinged.add(connection)
        self.sweep_soon()

    def sweep_soon(self) -> None:
        """Have deadlines looked at, and PINGs answered."""
        if not self._sweeping:
            self._sweeping = True
            self._loop.call_later(SWEEP_SECONDS, self._sweep)

    def _sweep(self) -> None:
        self._sweeping = False
        now = self._loop.time()
        for call in [call for call, deadline in self.deadlines.items() if deadline <= now]:
            call.end(DEADLINE)
        pinged, self._pinged = self._pinged, set()
        for connection in pinged:
            connection.flush(pongs=True)
        if self.deadlines:
            self.sweep_soon()

    def understand(self, head: Http2Head) -> Meaning:
        """What a head says, which is kept with it. Raises ValueError if this is no gRPC."""
        metadata = dict(head.fields)
        content_type = metadata.get(b"content-type", b"")
        if not content_type.startswith(b"application/grpc"):
            raise ValueError(content_type)
        method = self.methods.get(head.path)
        refusal = None if method is not None else self._unknown(head.path)
        encoding = metadata.get(b"grpc-encoding", b"identity")
        if refusal is None and encoding != b"identity":
            shown = encoding.decode("utf-8", "replace")
            reason = f'grpc: Decompressor is not installed for grpc-encoding "{shown}"'
            refusal = StatusError(UNIMPLEMENTED, reason)
        counted = self.calls.get(head.path, self._strange)
        quick = None if _WISHES & metadata.keys() else self.quick.get(head.path)
        headers = _STATUS, (b"content-type", content_type)
        head.meaning = meaning = Meaning(method, metadata, headers, refusal, counted, quick)
        return meaning

    def _unknown(self, path: bytes) -> StatusError:
        shown = path.decode("utf-8", "replace")
        service, slash, method = shown.removeprefix("/").rpartition("/")
        if not slash:
            return StatusError(RESOURCE_EXHAUSTED, f'malformed method name: "{shown}"')
        if path.rpartition(b"/")[0] in self._services:
            return StatusError(UNIMPLEMENTED, f"unknown method {method} for service {service}")
        return StatusError(UNIMPLEMENTED, f"unknown service {service}")


class Grpc(Successor):
    """One connection. What is read at once is answered in one write, as far as it can be.

    A client that does not read is not read from. One that gives no leave for more answers may give
    it, but its requests wait. What is kept for it counts in the crowd's memory.
    """

    def __init__(self, server: Server, crowd: Crowd) -> None:
        self.peer = "unix"
        self.names: tuple[bytes, ...] = ()
        self.kept = 0
        """Bytes of requests, whole or not, that are not answered."""
        self._crowd = crowd
        self._noted = False
        self._events: deque[Event] = deque()
        """What the client sent and is not seen to yet; nothing is read meanwhile."""
        self._scheduled = False
        """Whether the event loop will come back to them."""
        self._reads = True
        self._postponed: deque[GrpcCall] = deque()
        """Whole requests, until the client has taken more of the answers."""
        self.http2 = Connection((_CONTENT_TYPE, *OK), b"grpc-timeout", server.read_head)
        self.calls: dict[int, GrpcCall] = {}
        """By the number of their stream."""
        self.paused = False
        """Whether the client reads too slowly for more to be written."""
        self.server = server
        self.max_message = server.limits.message
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._flushing = False
        self.heard = self._loop.time()
        """When the client last sent something."""
        self.pinged = 0.0
        self._pings = Pings(server.limits.min_ping_time)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.server.connections.add(self)
        peer = transport.get_extra_info("peername")
        if peer:
            self.peer = f"[{peer[0]}]:{peer[1]}" if ":" in peer[0] else f"{peer[0]}:{peer[1]}"
        if self.server.limits.by_certificate:
            self.names = caller_names(transport)
        self.flush_soon()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._crowd.leave(self)
        self._crowd.memory.release(self)
        self.server.connections.discard(self)
        self._events.clear()
        for call in list(self.calls.values()):
            call.close()

    def abort(self) -> None:
        """Close at once."""
        if self._transport is not None:
            self._transport.abort()

    def pause_writing(self) -> None:
        self.paused = True
        self._note_kept()
        self._read_or_not()

    def resume_writing(self) -> None:
        self.paused = False
        for call in list(self.calls.values()):
            call.resume()
        self._work()

    def ping(self) -> None:
        """Have the client show that it is there."""
        self.pinged = self._loop.time()
        self.http2.output.add(PING, 0, 0, bytes(8))
        self.flush_soon()

    def data_received(self, data: bytes) -> None:
        self.heard = self._loop.time()
        try:
            self._events += self.http2.receive(data)
            if self.http2.pings != self._pings.seen and self._pings.are_too_many(
                self.http2, self.heard, idle=not self.calls
            ):
                self.http2.go_away(ENHANCE_YOUR_CALM, "too_many_pings")
                raise Http2Error("too many pings")
        except Http2Error as error:
            log.debug("a client was sent away", peer=self.peer, reason=str(error))
            self._events.clear()
            self.flush()
            if self._transport is not None:
                self._transport.close()
        else:
            self._work()

    def _work(self) -> None:
        """See to what the client sent, and to what was postponed."""
        self._flushing = True
        events = self._events
        try:
            until = monotonic() + BURST_SECONDS
            while events:
                event = events.popleft()
                if type(event) is Opened:
                    self._open(event)
                else:
                    self._go_on(event)
                if events and monotonic() > until:
                    break
            while self._postponed and not self.is_full:
                self._postponed.popleft().half_close()
        except Exception:
            log.exception("a connection failed", peer=self.peer)
            self.abort()
        self.flush()
        if not self._noted and (self.calls or self.http2.output.unsent):
            self._note_kept()
        if events or not self._reads:
            self._read_or_not()
        if events and not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._work_on)

    def _work_on(self) -> None:
        self._scheduled = False
        self._work()

    def _read_or_not(self) -> None:
        reads = not (self.paused or self._events)
        if reads != self._reads and self._transport is not None:
            self._reads = reads
            if reads:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()

    @property
    def is_full(self) -> bool:
        """Whether the client has to take answers before it gets more."""
        return self.paused or self.http2.output.unsent > MAX_UNSENT

    def come_back(self, stream: Stream) -> None:
        """Come back to the messages of a stream before anything else that its client sent."""
        self._events.appendleft(Received(stream, b""))

    def postpone(self, call: GrpcCall) -> None:
        """Have a whole request carried out later."""
        self._postponed.append(call)

    def make_room(self, size: int) -> bool:
        """Whether a large message may be sent; otherwise the connection ends."""
        self.flush()
        self._note_kept()
        if self._transport is None or self._transport.is_closing():
            return False
        if not self._crowd.memory.has_room(size):
            self.abort()
            return False
        return True

    def _note_kept(self) -> None:
        """Tell the crowd how much is kept for this client."""
        size = self.kept + self.http2.output.unsent + _CALL_BYTES * len(self.calls)
        if self.paused and self._transport is not None:
            size += self._transport.get_write_buffer_size()
        if size > _NOTED and self._transport is not None:
            self._noted = True
            self._crowd.memory.hold(self, size, None)
        elif self._noted:
            self._noted = False
            self._crowd.memory.release(self)

    def flush_soon(self) -> None:
        """Write what was sent, with all else that is sent in the same turn of the event loop."""
        if not self._flushing:
            self._flushing = True
            self._loop.call_soon(self.flush)

    def flush(self, *, pongs: bool = False) -> None:
        """Write what was sent; with `pongs`, answers to PINGs, too."""
        self._flushing = False
        output = self.http2.output
        if (output.frames or output.pongs) and self._transport is not None:
            if sent := output.take(due=pongs):
                self._transport.write(sent)
            if output.pongs:
                self.server.pong_soon(self)
        if self._noted:
            self._note_kept()

    def _go_on(self, event: Event) -> None:
        """What concerns a call that has begun."""
        call = self.calls.get(event.stream.id)
        if call is None:
            return
        if isinstance(event, Received):
            call.receive(event.data)
        elif isinstance(event, Ended):
            call.half_close()
        elif isinstance(event, Aborted):
            call.close()
        else:
            call.resume()

    def _open(self, event: Opened) -> None:
        stream, head, server = event.stream, event.head, self.server
        try:
            meaning = head.meaning or server.understand(head)
            deadline = 0.0 if event.apart is None else self.heard + read_timeout(event.apart)
        except ValueError:
            self.http2.output.reset(stream, PROTOCOL_ERROR)
            return
        call = self.calls[stream.id] = GrpcCall(self, stream, meaning)
        if meaning.refusal is not None:
            call.end(meaning.refusal)
            return
        if not call.begin(event.body):
            self._events.extendleft((Ended(stream), Received(stream, event.body or b"")))
        if deadline and not call.over:
            server.deadlines[call] = deadline
            server.sweep_soon()
