"""Connects to a peer, reconnects after failures, and sends it Raft messages.

As in etcd, there are two connections to each peer. The bulk connection carries entries, snapshot
chunks and proposals, in order and with one frame per message. Heartbeats, votes and replies use the
control connection, so that they never wait behind a large message. The bulk connection has the flow
control of stream.py, which costs an acknowledgement, so an idle leader's heartbeats avoid it.
"""

import asyncio
import contextlib
import math
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from vard_http._dial.errors import describe_error
from vard_http._peer import handshake as hs
from vard_http._peer import log_phrases
from vard_http._peer.codec import FrameDecoder, FrameError, Reply, SharedFrames, encode_frame
from vard_http._peer.connection import Connection
from vard_http._peer.dialer import CONNECT_ERRORS, Dialer, Route
from vard_http._peer.queries import OutgoingQueries
from vard_http._peer.stream import Bursts, OutgoingStream
from vard_http._util import clocks, system
from vard_http._util.backoff import Backoff
from vard_http._util.logger import Logger
from vard_http.raft.messages import AnyMessage, AppendEntries, InstallSnapshot, Propose

log = Logger("transport")

_MISMATCH_ADVICE = (
    "the two members were created or restored differently; restore all from the same backup, or"
    " replace the one that differs"
)

MIN_RETRY_SECONDS = 0.1
MAX_RETRY_SECONDS = 1.0
RESUME_SECONDS = 10.0
"""A stream is given up after this long without a connection, as its proposals have timed out."""
STALL_SECONDS = 30.0
"""A connection is closed if no byte is acknowledged for this long. A proxy hides that from TCP."""
IDLE_STREAM_SECONDS = 1.0
"""An idle stream gets a heartbeat this often, which shows a stall and measures the round trip."""
INBOUND_CHECK_SECONDS = 1.0
ONE_WAY_SECONDS = 4.0
"""Connections that work in only one direction are reported after this long."""
ONE_WAY_ADVICE = (
    "open the firewall or forward the port, correct the URL with `vardctl member update`, or use"
    " peer certificates (--peer-client-cert-auth), with which one direction suffices"
)
MAX_BUFFER_BYTES = 32 << 20
"""Messages are dropped while this many bytes wait in a connection's write buffer."""

GONE = 410
"""Peers reject the handshake of a removed member with this HTTP status."""


def _is_writable(transport: asyncio.Transport) -> bool:
    # uvloop raises on a transport that has closed before connection_lost was called.
    return not transport.is_closing() and transport.get_write_buffer_size() < MAX_BUFFER_BYTES


async def _until_stalled(stream: OutgoingStream) -> None:
    while True:
        awaited = stream.acknowledged if stream.backlog else None
        await asyncio.sleep(STALL_SECONDS)
        if stream.acknowledged == awaited:
            return


@dataclass(eq=False)
class Peer:
    """Sends messages to one other member. It may drop them, as Raft allows.

    `on_removed` is called if the peer reports that this member was removed, and `on_message` with
    each message that the peer sends back. A change of `urls` takes effect at the next connection
    attempt.
    """

    member_id: int
    urls: Sequence[str]
    dialer: Dialer
    on_removed: Callable[[], None]
    on_message: Callable[[AnyMessage], None]
    has_sent_withdrawn: Callable[[], bool] = lambda: False
    """If this returns true, a new connection does not resend what the last one has lost."""
    bursts: Bursts | None = None

    def __post_init__(self) -> None:
        self.active_since: float | None = None
        self.sent_bytes = 0
        self.lost_messages = 0
        self.disconnects = 0
        self._transports: tuple[asyncio.Transport, asyncio.Transport] | None = None
        """The control and the bulk connection. Either both are open, or neither."""
        self._stream: OutgoingStream | None = None
        self._acknowledged_at = -math.inf
        self.queries: OutgoingQueries | None = None
        """Is set while the connections are open, if the peer serves queries."""
        self.is_reverse = False
        """True if the latest connections were offered by the peer."""
        self._disconnected_at = clocks.monotonic()
        self._heard_at = self._heard_since = -math.inf
        """The peer's own connections showed activity at these times, while ours were down."""
        self._reported_one_way = False
        self._last_error = ""
        self._seen_alive = asyncio.Event()
        self._task = asyncio.get_running_loop().create_task(self._stay_connected())

    def send(self, messages: Sequence[AnyMessage], shared: SharedFrames | None = None) -> int:
        """Sends or drops `messages`, and returns the number of bytes that were not dropped."""
        control, _ = self._transports or (None, None)
        sent = 0
        small = []
        for message in messages:
            if not self._is_bulk(message):
                small.append(message)
            elif self._stream is None:
                self.lost_messages += 1
            else:
                sent += self._add_to_stream(self._stream, message, shared)
        if small:
            sent += self._write(control, small)
        return sent

    def _is_bulk(self, message: AnyMessage) -> bool:
        """Returns whether `message` must stay in order with entries, chunks and proposals."""
        if type(message) is not AppendEntries:
            return type(message) is InstallSnapshot or type(message) is Propose
        if message.entries:
            return True
        # An empty append with a log position must not overtake the entries before it.
        return bool(message.prev_log_index) and not self._may_skip_stream()

    def _may_skip_stream(self) -> bool:
        """Returns whether the peer has received the whole stream, and has done so recently."""
        stream = self.stream
        is_recent = clocks.monotonic() - self._acknowledged_at < IDLE_STREAM_SECONDS
        return stream is not None and not stream.backlog and is_recent

    def ping(self) -> None:
        """Sends an empty frame, by which the peer hears from this member if Raft is silent."""
        if self._transports is not None:
            self._write(self._transports[0], ())

    def _write(self, transport: asyncio.Transport | None, messages: Sequence[AnyMessage]) -> int:
        """Sends `messages` as one frame, and returns its size, or 0 if it was dropped."""
        if transport is None or not _is_writable(transport):
            self.lost_messages += len(messages)
            return 0
        frame = encode_frame(messages)
        transport.write(frame)
        self.sent_bytes += len(frame)
        return len(frame)

    def _add_to_stream(
        self, stream: OutgoingStream, message: AnyMessage, shared: SharedFrames | None
    ) -> int:
        """Adds a message even while disconnected, because a gap would waste all that follows it."""
        if stream.backlog >= MAX_BUFFER_BYTES:
            self.lost_messages += 1
            return 0
        frame = encode_frame((message,)) if shared is None else shared.frame_of(message)
        stream.add(frame, discardable=type(message) is not Propose)
        self._flush(stream)
        return len(frame)

    def _flush(self, stream: OutgoingStream) -> None:
        if self._transports is None:
            return
        bulk = self._transports[1]
        for piece in stream.take(clocks.monotonic()):
            if not bulk.is_closing():
                bulk.write(piece)
                self.sent_bytes += len(piece)

    def _on_acknowledged(self, offset: int) -> None:
        if self._stream is not None and self._transports is not None:
            self._acknowledged_at = clocks.monotonic()
            self._stream.acknowledge(offset, self._acknowledged_at)
            self._flush(self._stream)

    def _on_reply(self, reply: Reply) -> None:
        if self.queries is not None:
            self.queries.receive(reply)

    def discard_unsent(self) -> None:
        """Drops the entries and snapshot chunks that still wait for the link."""
        if self._stream is not None:
            self._stream.discard_unsent()

    @property
    def stream(self) -> OutgoingStream | None:
        """Returns the stream of the bulk connection, if that is open."""
        return None if self._transports is None else self._stream

    @property
    def room(self) -> int:
        """Returns how many bytes the bulk connection would send soon. It may be negative."""
        if self._stream is None or not (self._transports and _is_writable(self._transports[1])):
            return 0
        return min(self._stream.room, MAX_BUFFER_BYTES - self._stream.backlog)

    @property
    def is_transferring(self) -> bool:
        """Returns whether a working bulk connection has more to send than its link admits."""
        return self._transports is not None and self._stream is not None and self._stream.is_limited

    @property
    def is_one_way(self) -> bool:
        """Returns whether the peer keeps reaching this member, which cannot connect to it."""
        is_recent = clocks.monotonic() - self._heard_at < ONE_WAY_SECONDS
        return is_recent and self._heard_at - self._heard_since >= ONE_WAY_SECONDS

    @property
    def round_trip(self) -> float | None:
        """Returns the kernel's estimate of the round-trip time in seconds, if it has one."""
        if self._transports is None or self._transports[0].is_closing():
            return None
        return system.round_trip_seconds(self._transports[0].get_extra_info("socket"))

    def record_alive(self) -> None:
        """Records that the peer is running although it is not connected, and ends the backoff."""
        now = clocks.monotonic()
        if now - self._heard_at >= ONE_WAY_SECONDS:
            self._heard_since = now
        self._heard_at = now
        self._seen_alive.set()

    async def close(self) -> None:
        """Closes the connections and stops reconnecting."""
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task

    async def _stay_connected(self) -> None:
        """Reconnects forever, with exponential backoff, trying the URLs in rotation."""
        delay = Backoff(MIN_RETRY_SECONDS, MAX_RETRY_SECONDS)
        attempt = 0
        while True:
            url = self.urls[attempt % len(self.urls)]
            attempt += 1
            self._seen_alive.clear()
            was_connected = await self._try_route(Route(self.member_id, url))
            if not was_connected and self.dialer.reverse.has_offer(self.member_id):
                was_connected = await self._try_route(Route(self.member_id, url, is_reverse=True))
            self._report_one_way()
            self._expire_stream()
            if was_connected:
                delay.reset()
            await self._back_off(delay.increase())

    async def _back_off(self, seconds: float) -> None:
        """Waits for `seconds`, or until `record_alive`, but at least for MIN_RETRY_SECONDS."""
        await asyncio.sleep(MIN_RETRY_SECONDS)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds - MIN_RETRY_SECONDS):
                await self._seen_alive.wait()

    async def _try_route(self, route: Route) -> bool:
        """Opens both connections over `route`, and uses them until they end.

        Returns True after the connections have worked and closed, or False if they failed.
        """
        connect = self.dialer.connect
        try:
            async with connect(route, self._make_reader()) as control:
                self._expire_stream()
                stream_id = hs.NEW_STREAM if self._stream is None else self._stream.id
                async with connect(route, self._make_reader(), stream=stream_id) as bulk:
                    stream = self._continue_stream(bulk.accepted.result(), bulk.handshake_seconds)
                    await self._run_connections(route, control, bulk, stream)
        except CONNECT_ERRORS as error:
            cause = describe_error(error) if isinstance(error, ssl.SSLError) else str(error)
            text = f"{type(error).__name__}: {cause or 'timed out'}"
            advice = hs.proxy_advice(error) if isinstance(error, hs.HandshakeRejected) else None
            self._log_unreachable(text, route.url, advice)
            if isinstance(error, hs.HandshakeRejected) and error.status == GONE:
                self.on_removed()
            return False
        self._log_unreachable("connection lost", route.url)
        return True

    def _make_reader(self) -> Callable[[Connection, bytes], None]:
        frames = FrameDecoder({int: self._on_acknowledged, Reply: self._on_reply})

        def read(connection: Connection, data: bytes) -> None:
            try:
                for message in frames.feed(data):
                    self.on_message(message)
            except FrameError as error:
                log.warning("invalid peer response", error=str(error))
                connection.abort()

        return read

    def _expire_stream(self) -> None:
        """Gives up the stream if its proposals must no longer arrive."""
        is_overdue = clocks.monotonic() - self._disconnected_at > RESUME_SECONDS
        has_backlog = self._stream is not None and self._stream.backlog > 0
        if is_overdue or (has_backlog and self.has_sent_withdrawn()):
            self._stream = None

    def _continue_stream(self, acceptance: hs.Acceptance, round_trip: float) -> OutgoingStream:
        if not acceptance.stream:
            raise hs.too_old(self.member_id)
        if self._stream is None or self._stream.id != acceptance.stream:
            # Nothing is sent again: the peer may have handled a proposal before it restarted.
            self._stream = OutgoingStream(acceptance.stream, round_trip, self.bursts)
        elif not self._stream.rewind(acceptance.offset, round_trip):
            self._stream = None
            raise ConnectionError("the peer continues the stream at an impossible offset")
        return self._stream

    async def _run_connections(
        self, route: Route, control: Connection, bulk: Connection, stream: OutgoingStream
    ) -> None:
        """Uses both connections until one of them closes or stalls."""
        self._transports = control.transport, bulk.transport
        if control.accepted.result().serves_queries:
            self.queries = OutgoingQueries(control.transport)
        self.active_since = clocks.monotonic()
        self.is_reverse = route.is_reverse
        self._heard_at = -math.inf
        self._last_error = ""
        # Bitnami's start script waits for this text of etcd's.
        log.info(
            "established TCP streaming connection with remote peer",
            peer=f"{self.member_id:x}",
            url=route.url,
        )
        tasks = [asyncio.create_task(_until_stalled(stream))]
        if route.is_reverse:
            log.info("using connections that the peer has opened", peer=f"{self.member_id:x}")
        else:
            tasks.append(asyncio.create_task(self._watch_inbound(route, control)))
        self._flush(stream)
        try:
            await asyncio.wait((control.ended, bulk.ended, *tasks), return_when="FIRST_COMPLETED")
        finally:
            self._transports = None
            if self.queries is not None:
                self.queries.close()
                self.queries = None
            self.active_since = None
            self._disconnected_at = clocks.monotonic()
            self.disconnects += 1
            for task in tasks:
                task.cancel()

    async def _watch_inbound(self, route: Route, control: Connection) -> None:
        """While the peer does not connect to this member, offers connections or reports it."""
        has_direct = self.dialer.reverse.has_direct
        failed_checks = 0
        while True:
            await asyncio.sleep(INBOUND_CHECK_SECONDS)
            if control.accepted.result().accepts_offers:
                while not has_direct(route.member) and await self.dialer.offer(route):
                    failed_checks = 0
            if has_direct(route.member):
                failed_checks = 0
                continue
            self.ping()
            failed_checks += 1
            if failed_checks == math.ceil(ONE_WAY_SECONDS / INBOUND_CHECK_SECONDS):
                log.warning(
                    "this member can reach the peer, but the peer cannot reach this member's URL",
                    peer=f"{route.member:x}",
                    url=",".join(self.dialer.make_handshake(route.member).urls),
                    advice=ONE_WAY_ADVICE,
                )

    def _report_one_way(self) -> None:
        is_one_way = self.is_one_way
        if is_one_way and not self._reported_one_way:
            log.warning(
                "the peer can reach this member, but this member cannot reach the peer's URL",
                peer=f"{self.member_id:x}",
                url=",".join(self.urls),
                advice=ONE_WAY_ADVICE,
            )
        self._reported_one_way = is_one_way

    def _log_unreachable(self, error: str, url: str, advice: str | None = None) -> None:
        """Logs `error` unless it repeats the previous one."""
        if error != self._last_error:
            self._last_error = error
            fields = {"error": log_phrases.for_sender(error)}
            if advice is not None:
                fields["advice"] = advice
            if hs.CLUSTER_MISMATCH in error:  # Bitnami's start script waits for exactly this field.
                detail = error.replace(f"{hs.CLUSTER_MISMATCH} ", "")
                fields = {
                    "error": hs.CLUSTER_MISMATCH,
                    "detail": detail,
                    "advice": _MISMATCH_ADVICE,
                }
            log.warning("peer not reachable", peer=f"{self.member_id:x}", url=url, **fields)
