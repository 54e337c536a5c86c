"""Streams large responses on a gRPC call, and queues later responses behind them.

A large response is read from the store in slices, only as fast as the client receives it.
"""

from collections import deque
from collections.abc import Iterator
from typing import Protocol

from vard_http._api.v3.rpc.calls import status_of
from vard_http._api.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._replica.slices import SliceScheduler
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.readers import Pause


class Sink(Protocol):
    """Lists what the queue needs from the call whose responses it sends."""

    def can_write(self, size: int) -> bool:
        """Returns whether part of a message of `size` bytes may be written now.

        If not, the sink calls `ResponseQueue.resume` later.
        """

    def write(self, data: bytes) -> None:
        """Sends bytes of the response body."""

    def hold(self, size: int) -> None:
        """Adds `size`, which may be negative, to the bytes held in memory for the client."""

    def resume(self) -> None:
        """Continues the call, now that the queue has become empty."""

    def end(self, error: StatusError | None = None) -> None: ...


class ResponseQueue:
    """Sends responses in order, each as fast as the client reads it."""

    def __init__(self, sink: Sink, slices: SliceScheduler) -> None:
        self._sink = sink
        self._slices = slices
        self._waiting: deque[bytes | LargeResponse] = deque()
        self._parts: Iterator[bytes | Pause] | None = None
        """Yields the remaining parts of the first response, once sending it has begun."""
        self._ends_call = False
        self._scheduled = False

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, response: bytes | LargeResponse, *, last: bool = False) -> None:
        """Queues a large response or framed messages. With `last`, the call ends after it."""
        self._waiting.append(response)
        self._ends_call = last
        if isinstance(response, bytes):
            self._sink.hold(len(response))
        self.resume()

    def resume(self, pause: Pause = Pause.SLICE) -> None:
        """Schedules the next step, unless one is scheduled already."""
        if not self._scheduled:
            self._scheduled = True
            self._slices.schedule(self._step, pause)

    def close(self) -> None:
        """Discards all queued responses."""
        while self._waiting:
            self._remove_first()

    def _step(self) -> None:
        """Sends the next part of the first response, if the client can accept it."""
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
        first = self._waiting.popleft()
        self._parts = None
        if isinstance(first, bytes):
            self._sink.hold(-len(first))
        else:
            first.close()
