"""The responses of one gRPC call that wait behind a large one, which is read as it is sent."""

from collections import deque
from collections.abc import Iterator
from typing import Final, Protocol

from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.readers import Pause
from vard_http.v3.rpc.calls import status_of
from vard_http.v3.rpc.slices import SliceScheduler
from vard_http.v3.rpc.streaming import LargeResponse

MESSAGE_PREFIX_BYTES: Final = 5
"""Bytes before each message: one that says whether it is compressed, and four of its length."""


class Sink(Protocol):
    """The call whose responses these are."""

    def can_write(self, size: int) -> bool:
        """Tell whether a part of a message of `size` bytes may be written now.

        If not, `ResponseQueue.resume` follows.
        """

    def write(self, data: bytes) -> None:
        """Send bytes of the response's body."""

    def hold(self, size: int) -> None:
        """Count `size` more bytes, or fewer, that are kept for the client."""

    def resume(self) -> None:
        """Go on sending: the queue is empty."""

    def end(self, error: StatusError | None = None) -> None:
        """End the call at once."""


class ResponseQueue:
    """Sends responses in order, each as fast as the client reads it."""

    def __init__(self, sink: Sink, slices: SliceScheduler) -> None:
        self._sink = sink
        self._slices = slices
        self._waiting: deque[bytes | LargeResponse] = deque()
        self._parts: Iterator[bytes | Pause] | None = None
        """Those of the first response, once it has begun."""
        self._ends_call = False
        self._scheduled = False

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, response: bytes | LargeResponse, *, last: bool = False) -> None:
        """Queue a large response, or encoded messages; the call ends behind the `last`."""
        self._waiting.append(response)
        self._ends_call = last
        if isinstance(response, bytes):
            self._sink.hold(len(response))
        self.resume()

    def resume(self, pause: Pause = Pause.SLICE) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._slices.schedule(self._step, pause)

    def close(self) -> None:
        """Give up all that waits."""
        while self._waiting:
            self._remove_first()

    def _step(self) -> None:
        self._scheduled = False
        if not self._waiting:
            return
        first = self._waiting[0]
        if isinstance(first, bytes):
            self._sink.write(first)
            self._finish_first()
        elif self._sink.can_write(first.size):
            try:
                self._send_part(first)
            except Exception as error:
                self._sink.end(status_of(error))

    def _send_part(self, response: LargeResponse) -> None:
        if self._parts is None:
            self._parts = response.protobuf(response.size.to_bytes(MESSAGE_PREFIX_BYTES))
        part = next(self._parts, None)
        if part is None:
            self._finish_first()
        elif isinstance(part, Pause):
            self.resume(part)
        else:
            self._sink.write(part)
            self.resume()

    def _finish_first(self) -> None:
        self._remove_first()
        if self._waiting:
            self.resume()
        elif self._ends_call:
            self._sink.end()
        else:
            self._sink.resume()

    def _remove_first(self) -> None:
        first, self._parts = self._waiting.popleft(), None
        if isinstance(first, bytes):
            self._sink.hold(-len(first))
        else:
            first.close()
