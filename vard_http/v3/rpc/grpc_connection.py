"""One client's connection of gRPC: what it sends becomes calls, and is bounded.

What is read at once is answered in one write, as far as it can be. While a client is behind with
reading, or has closed its flow control windows, its requests and large responses wait; if it is far
behind, it is not read from. What is kept for it counts in the memory of all (net/memory.py).

| a request | becomes | and is answered |
| --- | --- | --- |
| a serializable Range of one key, come whole | nothing | at once |
| a linearizable one | a `_PendingRange` | when those that came with it are confirmed |
| any other; one of these that needs a closer look | a `GrpcCall` | by its method |

What must never happen: that a linearizable Range is read from the store before it is confirmed.
"""

import asyncio
from collections import deque
from math import inf
from operator import attrgetter
from time import monotonic
from typing import Final, cast

import msgspec
import structlog

from vard_http.net.http2 import (
    Connection,
    DataReceived,
    Event,
    Http2Error,
    RequestReceived,
    StreamEnded,
    StreamReset,
)
from vard_http.net.http2_frames import ENHANCE_YOUR_CALM, PING, PROTOCOL_ERROR
from vard_http.net.http2_output import Stream
from vard_http.net.limits import ConnectionLimiter, UpgradedProtocol
from vard_http.net.tls import peer_common_names
from vard_http.v3.mvcc.errors import DEADLINE, StatusError
from vard_http.v3.rpc.calls import parse_grpc_timeout
from vard_http.v3.rpc.grpc import GrpcServer, PingPolicy
from vard_http.v3.rpc.grpc_call import LARGE_MESSAGE_BYTES, OK_TRAILERS, RESPONSE_HEADERS, GrpcCall
from vard_http.v3.rpc.grpc_queue import MESSAGE_PREFIX_BYTES
from vard_http.v3.services.fastpath import KEY_AT, LINEARIZABLE

log = structlog.get_logger("grpc")

MAX_UNSENT_BYTES: Final = 8 << 20
"""Bytes of answers that wait for a client before its next requests wait, too.

One stream whose client has stopped reading holds less, and so does not block the others.
"""

BURST_SECONDS: Final = 0.005
"""For so long one connection is seen to before others get their turn."""

_CALL_OVERHEAD_BYTES: Final = 2 << 10
"""About what a call takes beside its request and its answer."""

_MIN_ACCOUNTED_BYTES: Final = 16 << 10
"""What is kept for a connection counts from so many bytes on."""

_deadline: Final = attrgetter("deadline")


class _PendingRange(msgspec.Struct, gc=False):
    event: RequestReceived
    body: bytes
    deadline: float


class _RangeBatch(msgspec.Struct, eq=False):
    """Those that came together wait for their confirmation, or for the first of their deadlines."""

    connection: "GrpcConnection"
    waiting: list[_PendingRange]

    def end(self, error: StatusError | None = None) -> None:
        self.connection.confirmed(self, error)


class GrpcConnection(UpgradedProtocol):
    """One connection; times are seconds of the event loop's clock."""

    def __init__(self, server: GrpcServer, crowd: ConnectionLimiter) -> None:
        self.peer = "unix"
        self.certificate_names: tuple[bytes, ...] = ()
        self.held_bytes = 0
        """Bytes of requests, whole or not, that are not answered."""
        self.incomplete_bytes = 0
        """Of these, the bytes of requests whose end the client has still to send."""
        self.memory = crowd.memory
        self._crowd = crowd
        self._unflushed = 0
        self._progress_bytes = 0
        """Bytes that were received or written since progress was last reported."""
        self._blocked: dict[int, None] = {}
        """The streams that wait until the connection is not full, in the order they came to."""
        self._waits_for_memory = False
        self._accounted = False
        self._events: deque[Event | _PendingRange] = deque()
        """What the client sent and is not seen to yet; nothing is read meanwhile."""
        self._scheduled = False
        """Whether the event loop will come back to them."""
        self._reading = True
        self._ranges = server.ranges
        self._linearizable_ranges: list[_PendingRange] = []
        """Linearizable Ranges among the events that are being seen to."""
        self._unconfirmed: set[_RangeBatch] = set()
        self._postponed: deque[GrpcCall] = deque()
        """Whole requests, until the client has taken more of the answers."""
        self.http2 = Connection((RESPONSE_HEADERS, OK_TRAILERS), b"grpc-timeout", server.read_head)
        self.calls: dict[int, GrpcCall] = {}
        """By the number of their stream."""
        self.paused = False
        """Whether the client reads too slowly for more to be written."""
        self.server = server
        self.max_message_bytes = server.limits.max_message_bytes
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._flushing = False
        self.last_received_at = self._loop.time()
        """When the client last sent something."""
        self.last_pinged_at = 0.0
        self._pings = PingPolicy(server.limits.min_ping_time)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self.server.connections.add(self)
        peer = transport.get_extra_info("peername")
        if peer:
            self.peer = f"[{peer[0]}]:{peer[1]}" if ":" in peer[0] else f"{peer[0]}:{peer[1]}"
        if self.server.limits.by_certificate:
            self.certificate_names = peer_common_names(transport)
        self.flush_soon()

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._crowd.remove(self)
        self.memory.release(self)
        self.server.connections.discard(self)
        self._events.clear()
        for reads in list(self._unconfirmed):
            reads.end()
        for call in list(self.calls.values()):
            call.close()

    def abort(self) -> None:
        """Close at once."""
        if self._transport is not None:
            self._transport.abort()

    def pause_writing(self) -> None:
        self.paused = True
        self._account_memory()
        self._update_reading()

    def resume_writing(self) -> None:
        self.paused = False
        self._process_events()

    def ping(self) -> None:
        """Have the client show that it is there."""
        self.last_pinged_at = self._loop.time()
        self.http2.output.add(PING, 0, 0, bytes(8))
        self.flush_soon()

    def data_received(self, data: bytes) -> None:
        self.last_received_at = self._loop.time()
        self._progress_bytes += len(data)
        idle = not self.http2.output.streams
        try:
            self._events += self.http2.receive(data)
            if self.http2.pings != self._pings.seen and self._pings.is_violated(
                self.http2, self.last_received_at, idle=idle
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
            self._process_events()

    def _process_events(self) -> None:
        """See to what the client sent, and to what was postponed."""
        self._flushing = True
        events = self._events
        try:
            until = monotonic() + BURST_SECONDS
            while events:
                event = events.popleft()
                if type(event) is RequestReceived:
                    self._open(event)
                elif type(event) is _PendingRange:
                    self._serve_range(event.event, event.body, event.deadline)
                else:
                    self._dispatch_to_call(cast(Event, event))
                if events and monotonic() > until:
                    break
            if self._linearizable_ranges:
                self._confirm_ranges()
            while self._postponed and not self.is_full:
                self._postponed.popleft().half_close()
            if self._blocked and not self.is_full:
                self._unblock()
            if self._postponed or self._blocked:
                self._wait_for_memory()
        except Exception:
            log.exception("a connection failed", peer=self.peer)
            self.abort()
        self.flush()
        if not self._accounted and (self.http2.output.streams or self.held_bytes):
            self._account_memory()
        if events or self.paused or not self._reading:
            self._update_reading()
        if events and not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._process_scheduled)

    def _process_scheduled(self) -> None:
        self._scheduled = False
        self._process_events()

    def _update_reading(self) -> None:
        # A large response keeps the transport paused; other calls must get through meanwhile.
        reads = not self._events and self._buffered() <= MAX_UNSENT_BYTES
        if reads != self._reading and self._transport is not None:
            self._reading = reads
            if reads:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()

    @property
    def is_full(self) -> bool:
        """Whether the client has to take answers before it gets more."""
        unsent = self.http2.output.unsent_bytes
        return self.paused or (
            unsent > LARGE_MESSAGE_BYTES and (unsent > MAX_UNSENT_BYTES or self.memory.congested)
        )

    @property
    def is_overloaded(self) -> bool:
        """Whether no further request of this client may be kept in memory."""
        return self.held_bytes > LARGE_MESSAGE_BYTES and self.memory.under_pressure

    def blocks(self, stream: Stream) -> bool:
        """Tell whether the connection is full; if so, the stream's call is resumed afterwards."""
        if full := self.is_full:
            self._blocked[stream.id] = None
            self._wait_for_memory()
        return full

    def _wait_for_memory(self) -> None:
        """Go on when congestion ends: other clients can end it while this one sends nothing."""
        if self.memory.congested and not self._waits_for_memory:
            self._waits_for_memory = True
            self.memory.when_uncongested(self._memory_freed)

    def _memory_freed(self) -> None:
        self._waits_for_memory = False
        if self._transport is not None:
            self._process_events()

    def _unblock(self) -> None:
        blocked, self._blocked = self._blocked, {}
        for number in blocked:
            if (call := self.calls.get(number)) is not None:
                call.resume()

    def _buffered(self) -> int:
        """Return the bytes in the transport, if they are many."""
        if self.paused and self._transport is not None:
            return self._transport.get_write_buffer_size()
        return 0

    def requeue_stream(self, stream: Stream) -> None:
        """Come back to the messages of a stream before anything else that its client sent."""
        self._events.appendleft(DataReceived(stream, b""))

    def resume_requests(self, stream: Stream) -> None:
        """Go on with the buffered messages of a stream whose receiver had paused."""
        self._events.append(DataReceived(stream, b""))
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._process_scheduled)

    def postpone(self, call: GrpcCall) -> None:
        """Have a whole request carried out later."""
        self._postponed.append(call)

    def _account_memory(self) -> None:
        """Report how much is kept for this client."""
        backlog = self.incomplete_bytes + self.http2.output.unsent_bytes + self._buffered()
        own = self.held_bytes - self.incomplete_bytes + _CALL_OVERHEAD_BYTES * len(self.calls)
        if backlog + own > _MIN_ACCOUNTED_BYTES and self._transport is not None:
            self._accounted = True
            if progressed := self._progress_bytes >= LARGE_MESSAGE_BYTES:
                self._progress_bytes = 0
            self.memory.reserve(self, backlog + own, None, server_bytes=own, progressed=progressed)
        elif self._accounted:
            self._accounted = False
            self.memory.release(self)

    def flush_soon(self, size: int = 0) -> None:
        """Write what was sent, with all else that is sent in the same turn of the event loop.

        `size` is its bytes. Many are written at once: only then does backpressure show.
        """
        self._unflushed += size
        if self._unflushed > LARGE_MESSAGE_BYTES:
            self.flush()
            self._account_memory()
        elif not self._flushing:
            self._flushing = True
            self._loop.call_soon(self.flush)

    def flush(self, *, pongs: bool = False) -> None:
        """Write what was sent; with `pongs`, answers to PINGs, too."""
        self._flushing, self._unflushed = False, 0
        output = self.http2.output
        if (output.frames or output.pongs) and self._transport is not None:
            if sent := output.take(with_pongs=pongs):
                self._progress_bytes += len(sent)
                self._transport.write(sent)
            if output.pongs:
                self.server.pong_soon(self)
        if self._accounted:
            self._account_memory()

    def _dispatch_to_call(self, event: Event) -> None:
        """What concerns a call that has begun."""
        call = self.calls.get(event.stream.id)
        if call is None:
            return
        if isinstance(event, DataReceived):
            call.receive(event.data)
        elif isinstance(event, StreamEnded):
            call.half_close()
        elif isinstance(event, StreamReset):
            call.close()
        else:
            call.resume()

    def _open(self, event: RequestReceived) -> None:
        try:
            meaning = event.head.route or self.server.resolve(event.head)
            deadline = (
                inf
                if event.varying_value is None
                else self.last_received_at + parse_grpc_timeout(event.varying_value)
            )
        except ValueError:
            self.http2.output.reset(event.stream, PROTOCOL_ERROR)
            return
        if not meaning.is_fast_range or (body := event.body) is None:
            self._begin(event, deadline)
        elif LINEARIZABLE.get(body[:KEY_AT]) == len(body):
            self._linearizable_ranges.append(_PendingRange(event, body, deadline))
        else:
            self._serve_range(event, body, deadline)

    def _begin(self, event: RequestReceived, deadline: float) -> None:
        call = self._new_call(event)
        if (refusal := event.head.route.error) is not None:
            call.end(refusal)
        elif not call.begin(event.body):
            stream = event.stream
            self._events.extendleft((StreamEnded(stream), DataReceived(stream, event.body or b"")))
        if deadline < inf and not call.closed:
            self.server.set_deadline(call, deadline)

    def _new_call(self, event: RequestReceived) -> GrpcCall:
        meaning = event.head.route
        meaning.counters.started += 1
        call = self.calls[event.stream.id] = GrpcCall(self, event.stream, meaning)
        return call

    # Ranges of one key.

    def _serve_range(self, event: RequestReceived, body: bytes, deadline: float) -> None:
        """Answer by what the store has now, or leave it to the method."""
        if self.is_full or (answer := self._ranges.range_response(body)) is None:
            self._begin(event, deadline)
            return
        counted = event.head.route.counters
        counted.received_bytes += len(body) - MESSAGE_PREFIX_BYTES
        if self.http2.output.send_unary_response(event.stream, answer):
            counted.started += 1
            counted.sent_bytes += len(answer) - MESSAGE_PREFIX_BYTES
            counted.handled[0] += 1
        else:
            self._new_call(event).respond_encoded(answer[MESSAGE_PREFIX_BYTES:])

    def _confirm_ranges(self) -> None:
        """Have those that were gathered confirmed, all at once."""
        reads, self._linearizable_ranges = _RangeBatch(self, self._linearizable_ranges), []
        self._unconfirmed.add(reads)
        self.held_bytes += _CALL_OVERHEAD_BYTES * len(reads.waiting)
        if (deadline := min(map(_deadline, reads.waiting))) < inf:
            self.server.set_deadline(reads, deadline)
        self._ranges.confirm(reads.end)

    def confirmed(self, reads: _RangeBatch, error: StatusError | None) -> None:
        """Go on with them. Past the deadline of one, the others wait as calls of their own."""
        waiting, reads.waiting = reads.waiting, []
        self.held_bytes -= _CALL_OVERHEAD_BYTES * len(waiting)
        self._unconfirmed.discard(reads)
        self.server.deadlines.pop(reads, None)
        if self._transport is None:
            return
        if error is None:
            self._events.extendleft(reversed(waiting))
        else:
            for read in waiting:
                if error.status == DEADLINE and read.deadline > self._loop.time():
                    self._begin(read.event, read.deadline)
                else:
                    self._new_call(read.event).end(error)
        if not self._scheduled:
            self._process_events()
