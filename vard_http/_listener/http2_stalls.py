"""Measures how long an HTTP/2 client has kept the server waiting, in either direction."""

from vard_http._listener.handler import BODY_TIMEOUT_SECONDS, HEAD_TIMEOUT_SECONDS
from vard_http._listener.http2 import Connection
from vard_http._listener.http2_output import Stream
from vard_http._listener.memory import STALL_TIMEOUT_SECONDS


class Stalls:
    """Adds up the seconds that the connection passes to `advance`.

    It omits those in which it did not read from the socket, which is not the client's fault.
    """

    def __init__(self, http2: Connection) -> None:
        self._http2 = http2
        self.bodies: dict[Stream, float] = {}
        """The streams in the middle of a request. A call sets 0 seconds for each part it gets."""
        self.silent_seconds = 0.0
        """The connection resets this on every read."""
        self._head: int | None = None
        self._head_seconds = 0.0

    def advance(self, seconds: float) -> None:
        self.silent_seconds += seconds
        head = self._http2.partial_head
        self._head_seconds = self._head_seconds + seconds if head == self._head else 0.0
        self._head = head
        for stream in self.bodies:
            self.bodies[stream] += seconds
        if self._http2.output.unsent_bytes:
            for stream in self._http2.output.streams.values():
                if stream.unsent_bytes and stream.window <= 0:
                    stream.unread_seconds += seconds

    @property
    def connection_timed_out(self) -> bool:
        """Returns whether an incomplete frame or header block has blocked all streams too long."""
        if self._head is not None:
            return self._head_seconds >= HEAD_TIMEOUT_SECONDS
        return self._http2.partial_bytes > 0 and self.silent_seconds >= BODY_TIMEOUT_SECONDS

    def timed_out_bodies(self) -> list[Stream]:
        return [stream for stream, waited in self.bodies.items() if waited >= BODY_TIMEOUT_SECONDS]

    def unread_streams(self) -> list[Stream]:
        streams = self._http2.output.streams.values()
        return [stream for stream in streams if stream.unread_seconds >= STALL_TIMEOUT_SECONDS]
