"""One client's connection of gRPC: what it sends becomes calls, and is bounded.

What is read at once is answered in one write, as far as it can be. While a client is behind with
reading, or has closed its flow control windows, its requests and large responses wait; if it is far
behind, it is not read from. What is kept for it counts in the memory of all (net/memory.py).

| a request | becomes | and is answered |
| --- | --- | --- |
| a serializable Range of one key, come whole | nothing | at once |
| a linearizable one | a `_Read` | when those that came with it are confirmed |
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

from vard_http.net.http2 import Aborted, Connection, Ended, Event, Http2Error, Opened, Received
from vard_http.net.http2_frames import ENHANCE_YOUR_CALM, PING, PROTOCOL_ERROR
from vard_http.net.http2_output import Stream
from vard_http.net.limits import Crowd, Successor
from vard_http.net.tls import caller_names
from vard_http.v3.mvcc.errors import DEADLINE, StatusError
from vard_http.v3.rpc.calls import read_timeout
from vard_http.v3.rpc.grpc import Pings, Server
from vard_http.v3.rpc.grpc_call import HEADERS, LARGE, OK, GrpcCall
from vard_http.v3.rpc.grpc_queue import PREFIX
from vard_http.v3.services.fastpath import KEY_AT, LINEARIZABLE

log = structlog.get_logger("grpc")

MAX_UNSENT: Final = 8 << 20
"""Bytes of answers that wait for a client before its next requests wait, too.

One stream whose client has stopped reading holds less, and so does not block the others.
"""

BURST_SECONDS: Final = 0.005
"""For so long one connection is seen to before others get their turn."""

_CALL_BYTES: Final = 2 << 10
"""About what a call takes beside its request and its answer."""

_NOTED: Final = 16 << 10
"""What is kept for a connection counts from so many bytes on."""

_deadline: Final = attrgetter("deadline")


class _Read(msgspec.Struct, gc=False):
    event: Opened
    body: bytes
    deadline: float


class _Reads(msgspec.Struct, eq=False):
    """Those that came together wait for their confirmation, or for the first of their deadlines."""

    connection: "Grpc"
    waiting: list[_Read]

    def end(self, error: StatusError | None = None) -> None:
        self.connection.confirmed(self, error)


class Grpc(Successor):
    """One connection; times are seconds of the event loop's clock."""

    def __init__(self, server: Server, crowd: Crowd) -> None:
        self.peer = "unix"
        self.names: tuple[bytes, ...] = ()
        self.kept = 0
        """Bytes of requests, whole or not, that are not answered."""
        self.unfinished = 0
        """Of these, the bytes of requests whose end the client has still to send."""
        self.memory = crowd.memory
        self._crowd = crowd
        self._unflushed = 0
        self._moved = 0
        """Bytes that were received or written since progress was last reported."""
        self._blocked: dict[int, None] = {}
        """The streams that wait until the connection is not full, in the order they came to."""
        self._waits_for_memory = False
        self._noted = False
        self._events: deque[Event | _Read] = deque()
        """What the client sent and is not seen to yet; nothing is read meanwhile."""
        self._scheduled = False
        """Whether the event loop will come back to them."""
        self._reads = True
        self._ranges = server.ranges
        self._gathered: list[_Read] = []
        """Linearizable Ranges among the events that are being seen to."""
        self._unconfirmed: set[_Reads] = set()
        self._postponed: deque[GrpcCall] = deque()
        """Whole requests, until the client has taken more of the answers."""
        self.http2 = Connection((HEADERS, OK), b"grpc-timeout", server.read_head)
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
        self._note_kept()
        self._read_or_not()

    def resume_writing(self) -> None:
        self.paused = False
        self._work()

    def ping(self) -> None:
        """Have the client show that it is there."""
        self.pinged = self._loop.time()
        self.http2.output.add(PING, 0, 0, bytes(8))
        self.flush_soon()

    def data_received(self, data: bytes) -> None:
        self.heard = self._loop.time()
        self._moved += len(data)
        idle = not self.http2.output.streams
        try:
            self._events += self.http2.receive(data)
            if self.http2.pings != self._pings.seen and self._pings.are_too_many(
                self.http2, self.heard, idle=idle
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
                elif type(event) is _Read:
                    self._read(event.event, event.body, event.deadline)
                else:
                    self._go_on(cast(Event, event))
                if events and monotonic() > until:
                    break
            if self._gathered:
                self._confirm()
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
        if not self._noted and (self.http2.output.streams or self.kept):
            self._note_kept()
        if events or self.paused or not self._reads:
            self._read_or_not()
        if events and not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._work_on)

    def _work_on(self) -> None:
        self._scheduled = False
        self._work()

    def _read_or_not(self) -> None:
        # A large response keeps the transport paused; other calls must get through meanwhile.
        reads = not self._events and self._buffered() <= MAX_UNSENT
        if reads != self._reads and self._transport is not None:
            self._reads = reads
            if reads:
                self._transport.resume_reading()
            else:
                self._transport.pause_reading()

    @property
    def is_full(self) -> bool:
        """Whether the client has to take answers before it gets more."""
        unsent = self.http2.output.unsent
        return self.paused or (unsent > LARGE and (unsent > MAX_UNSENT or self.memory.congested))

    @property
    def is_overloaded(self) -> bool:
        """Whether no further request of this client may be kept in memory."""
        return self.kept > LARGE and self.memory.crowded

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
            self._work()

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

    def come_back(self, stream: Stream) -> None:
        """Come back to the messages of a stream before anything else that its client sent."""
        self._events.appendleft(Received(stream, b""))

    def resume_requests(self, stream: Stream) -> None:
        """Go on with the buffered messages of a stream whose receiver had paused."""
        self._events.append(Received(stream, b""))
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._work_on)

    def postpone(self, call: GrpcCall) -> None:
        """Have a whole request carried out later."""
        self._postponed.append(call)

    def _note_kept(self) -> None:
        """Report how much is kept for this client."""
        backlog = self.unfinished + self.http2.output.unsent + self._buffered()
        own = self.kept - self.unfinished + _CALL_BYTES * len(self.calls)
        if backlog + own > _NOTED and self._transport is not None:
            self._noted = True
            if progressed := self._moved >= LARGE:
                self._moved = 0
            self.memory.hold(self, backlog + own, None, own=own, progressed=progressed)
        elif self._noted:
            self._noted = False
            self.memory.release(self)

    def flush_soon(self, size: int = 0) -> None:
        """Write what was sent, with all else that is sent in the same turn of the event loop.

        `size` is its bytes. Many are written at once: only then does backpressure show.
        """
        self._unflushed += size
        if self._unflushed > LARGE:
            self.flush()
            self._note_kept()
        elif not self._flushing:
            self._flushing = True
            self._loop.call_soon(self.flush)

    def flush(self, *, pongs: bool = False) -> None:
        """Write what was sent; with `pongs`, answers to PINGs, too."""
        self._flushing, self._unflushed = False, 0
        output = self.http2.output
        if (output.frames or output.pongs) and self._transport is not None:
            if sent := output.take(due=pongs):
                self._moved += len(sent)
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
        try:
            meaning = event.head.meaning or self.server.understand(event.head)
            deadline = inf if event.apart is None else self.heard + read_timeout(event.apart)
        except ValueError:
            self.http2.output.reset(event.stream, PROTOCOL_ERROR)
            return
        if not meaning.reads or (body := event.body) is None:
            self._begin(event, deadline)
        elif LINEARIZABLE.get(body[:KEY_AT]) == len(body):
            self._gathered.append(_Read(event, body, deadline))
        else:
            self._read(event, body, deadline)

    def _begin(self, event: Opened, deadline: float) -> None:
        call = self._call(event)
        if (refusal := event.head.meaning.refusal) is not None:
            call.end(refusal)
        elif not call.begin(event.body):
            stream = event.stream
            self._events.extendleft((Ended(stream), Received(stream, event.body or b"")))
        if deadline < inf and not call.over:
            self.server.limit(call, deadline)

    def _call(self, event: Opened) -> GrpcCall:
        meaning = event.head.meaning
        meaning.counted.started += 1
        call = self.calls[event.stream.id] = GrpcCall(self, event.stream, meaning)
        return call

    # Ranges of one key.

    def _read(self, event: Opened, body: bytes, deadline: float) -> None:
        """Answer by what the store has now, or leave it to the method."""
        if self.is_full or (answer := self._ranges.answer(body)) is None:
            self._begin(event, deadline)
            return
        counted = event.head.meaning.counted
        counted.received_bytes += len(body) - PREFIX
        if self.http2.output.send_usual(event.stream, answer):
            counted.started += 1
            counted.sent_bytes += len(answer) - PREFIX
            counted.handled[0] += 1
        else:
            self._call(event).answer_encoded(answer[PREFIX:])

    def _confirm(self) -> None:
        """Have those that were gathered confirmed, all at once."""
        reads, self._gathered = _Reads(self, self._gathered), []
        self._unconfirmed.add(reads)
        self.kept += _CALL_BYTES * len(reads.waiting)
        if (deadline := min(map(_deadline, reads.waiting))) < inf:
            self.server.limit(reads, deadline)
        self._ranges.confirm(reads.end)

    def confirmed(self, reads: _Reads, error: StatusError | None) -> None:
        """Go on with them. Past the deadline of one, the others wait as calls of their own."""
        waiting, reads.waiting = reads.waiting, []
        self.kept -= _CALL_BYTES * len(waiting)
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
                    self._call(read.event).end(error)
        if not self._scheduled:
            self._work()
