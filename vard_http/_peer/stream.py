"""Flow control and resumption for the bytes of a bulk connection. There is no I/O here.

TCP fills every queue on its path, in routers and in proxies, and heartbeats then wait in those
queues. So the receiver acknowledges the bytes that it has read, and the sender keeps only as many
in flight as the link delivers in a round trip plus TARGET_DELAY_SECONDS. The unit is the byte,
because a single entry can occupy a slow link for many election timeouts.

That window closes when there is nothing to send, and a large value would need several round trips
to open it again. So a stream may also send a *burst*: as much as its link has delivered in time
before. The link may have become slower since, so `Bursts` limits those of all streams together.

The sender retains what is unacknowledged. A new connection continues the stream at the offset that
the receiver names in the handshake, so that no frame is lost or repeated.
"""

from collections import deque
from collections.abc import Callable, Collection
from typing import Final

MIN_WINDOW_BYTES: Final = 16 << 10

TARGET_DELAY_SECONDS: Final = 0.1
"""The window makes queues on the path about this long, so that the link is never idle."""

MAX_FOREIGN_DELAY_SECONDS: Final = 0.2
"""Other traffic and busy event loops may add this much to the round trip that sizes the window.

Without a limit, two streams on one link would each allow for the other's queue, and both grow.
"""

MIN_ROUND_TRIP_DRIFT: Final = 0.01
"""Between transfers, the lowest round trip may rise by this much per second, as routes change."""

MEASURE_INTERVAL_SECONDS: Final = 5.0
"""A round trip is measured with nothing else in flight, so a busy stream drains this often."""

SLOWED_LINK_BYTES_PER_SECOND: Final = 1_250_000
"""Bursts cause no election if a link suddenly drops to this rate, which is 10 Mbit/s."""


class Bursts:
    """Limits what the streams of one member send beyond their windows.

    They may all share one link, on which heartbeats wait behind the bytes of every stream.
    """

    def __init__(self, streams: Callable[[], Collection[OutgoingStream]]) -> None:
        self._streams = streams
        self._max_bytes = 0

    def set_max_delay(self, seconds: float) -> None:
        """Sets for how long bursts may occupy a slowed link. Until then, there are none."""
        self._max_bytes = int(seconds * SLOWED_LINK_BYTES_PER_SECOND)

    @property
    def is_half_used(self) -> bool:
        """Returns whether a stream has more than half of the limit in flight."""
        half = MIN_WINDOW_BYTES + self._max_bytes // 2
        return any(stream.in_flight_bytes > half for stream in self._streams())

    def limit(self, sender: OutgoingStream, *, is_forwarding: bool) -> int:
        """Returns how many bytes `sender` may have in flight during a burst. It may be negative.

        Followers may all forward proposals at the same moment, so they divide the limit. Only if
        there are two does each get all of it, and Raft then waits longer (cycle/loop.py).
        """
        streams = self._streams()
        if is_forwarding:
            shares = len(streams) if len(streams) > 2 else 1
            return MIN_WINDOW_BYTES + self._max_bytes // shares
        claimed = sum(other.claimed_bytes for other in streams if other is not sender)
        return MIN_WINDOW_BYTES + self._max_bytes - claimed


class Window:
    """Derives how many bytes may be in flight from the times of the acknowledgements."""

    def __init__(self, round_trip: float) -> None:
        self.size = MIN_WINDOW_BYTES
        self.burst_size = 0
        """The largest size since an acknowledgement was last late."""
        self._round_trip = round_trip
        self._min_round_trip = round_trip
        self._started_at = 0.0
        self._is_measuring = False
        self._history: deque[tuple[float, int]] = deque()
        """Recent times, each with the offset that was acknowledged by then."""

    def record_start(self, offset: int, now: float) -> None:
        """Records that bytes are about to be sent while none are in flight."""
        if not self.must_drain(now):
            self._min_round_trip += MIN_ROUND_TRIP_DRIFT * (now - self._started_at)
        self._history.append((now, offset))
        self._started_at = now
        self._is_measuring = True

    def record_acknowledged(self, offset: int, sent_at: float, now: float) -> None:
        if self._is_measuring:
            self._is_measuring = False
            sample = now - self._started_at
            self._min_round_trip = min(self._min_round_trip, sample)
            self._round_trip = min(sample, self._min_round_trip + MAX_FOREIGN_DELAY_SECONDS)
        self._history.append((now, offset))
        allowed = self._round_trip + TARGET_DELAY_SECONDS
        # Over less than the actual round trip, a stream would miss the turns of other streams.
        period = max(allowed, now - sent_at)
        rate = (offset - self._offset_at(now - period)) / period
        self.size = MIN_WINDOW_BYTES + int(rate * allowed)
        is_late = now - sent_at > allowed
        self.burst_size = 0 if is_late else max(self.burst_size, self.size)

    def must_drain(self, now: float) -> bool:
        return now - self._started_at > MEASURE_INTERVAL_SECONDS

    def _offset_at(self, time: float) -> int:
        """Interpolates between acknowledgements, and forgets those that are no longer needed."""
        history = self._history
        while history[1][0] <= time:
            history.popleft()
        start, first = history[0]
        end, last = history[1]
        if time <= start:
            return first
        return first + int((last - first) * (time - start) / (end - start))


class OutgoingStream:
    """Holds frames until the window admits them, and then until they are acknowledged.

    Offsets count the bytes since the start of the stream. The receiver has chosen its `id`.
    `round_trip` is the number of seconds that the handshake took. Without `bursts`, it sends none.
    """

    def __init__(self, id: str, round_trip: float, bursts: Bursts | None = None) -> None:
        self.id = id
        self.acknowledged = 0
        self._sent = 0
        self._end = 0
        self._window = Window(round_trip)
        self._bursts = bursts
        self._is_forwarding = False
        """True if the latest frame was not discardable, which means that it has proposals."""
        self._unsent: deque[tuple[memoryview, bool]] = deque()
        """Frames or their remainders, each with whether `discard_unsent` may drop it."""
        self._in_flight: deque[tuple[memoryview, float]] = deque()
        """The unacknowledged pieces, each with the time at which it was sent."""

    @property
    def backlog(self) -> int:
        """Returns the number of bytes that are unacknowledged, whether or not they were sent."""
        return self._end - self.acknowledged

    @property
    def in_flight_bytes(self) -> int:
        return self._sent - self.acknowledged

    @property
    def claimed_bytes(self) -> int:
        """Returns what is in flight or may be sent at any moment, beyond the smallest window."""
        return max(self.in_flight_bytes, self._window.size) - MIN_WINDOW_BYTES

    @property
    def is_limited(self) -> bool:
        """Returns whether bytes are waiting for the window."""
        return bool(self._unsent)

    @property
    def room(self) -> int:
        """Returns how many more bytes can be added without waiting longer than one window."""
        return self._window.size - (self._end - self._sent)

    def add(self, frame: bytes | bytearray, *, discardable: bool = False) -> None:
        self._unsent.append((memoryview(frame), discardable))
        self._end += len(frame)
        self._is_forwarding = not discardable

    def take(self, now: float) -> list[memoryview]:
        """Returns the bytes that the caller must write to the connection now."""
        unsent = self._unsent
        if not unsent:
            return []
        window = self._window
        if not self._in_flight:
            window.record_start(self._sent, now)
        elif window.must_drain(now) and self.backlog > window.size:
            return []
        limit = self.acknowledged + window.size
        if limit < self._end and self._bursts is not None:
            allowed = self._bursts.limit(self, is_forwarding=self._is_forwarding)
            limit = max(limit, self.acknowledged + min(window.burst_size, allowed))
        pieces = []
        while unsent and (free := limit - self._sent) > 0:
            piece, _ = unsent.popleft()
            if len(piece) > free:
                unsent.appendleft((piece[free:], False))
                piece = piece[:free]
            self._sent += len(piece)
            pieces.append(piece)
            self._in_flight.append((piece, now))
        return pieces

    def acknowledge(self, offset: int, now: float) -> None:
        """Records that the bytes before `offset` have arrived. Ignores an impossible offset."""
        if self.acknowledged < offset <= self._sent:
            _, sent_at = self._in_flight[0]
            self._release(offset)
            self._window.record_acknowledged(offset, sent_at, now)
            if self.backlog < MIN_WINDOW_BYTES:
                # Only heartbeats are left, which must not claim the room for another's burst.
                self._window.size = MIN_WINDOW_BYTES

    def rewind(self, offset: int, round_trip: float) -> bool:
        """Continues at `offset` on a new connection. Returns False if that is impossible."""
        if not self.acknowledged <= offset <= self._sent:
            return False
        self._release(offset)
        while self._in_flight:
            piece, _ = self._in_flight.pop()
            self._unsent.appendleft((piece, False))
        self._sent = offset
        self._window = Window(round_trip)
        return True

    def discard_unsent(self) -> None:
        """Drops the discardable frames of which no byte has been sent."""
        kept = [piece for piece, discardable in self._unsent if not discardable]
        self._unsent = deque((piece, False) for piece in kept)
        self._end = self._sent + sum(map(len, kept))

    def _release(self, offset: int) -> None:
        count = offset - self.acknowledged
        self.acknowledged = offset
        while count > 0:
            piece, sent_at = self._in_flight.popleft()
            if len(piece) > count:
                self._in_flight.appendleft((piece[count:], sent_at))
            count -= len(piece)
