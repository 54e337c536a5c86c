"""Sends a response whose values are still in the store (`mvcc.reads.pending`).

It first selects the keys, in slices. A small result is then read and sent as an ordinary message,
and a large one is streamed as a `LargeResponse`.
"""

from collections.abc import Iterator
from typing import Final

from vard_http._api.v3.rpc.calls import Call, status_of
from vard_http._api.v3.rpc.large_response import LargeResponse, lay_out_in_slices
from vard_http._listener.addresses import host_of
from vard_http._replica.slices import SliceScheduler
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http._statemachine.mvcc.reads.pending import PendingResponse

SMALL_RESPONSE_BYTES: Final = 64 << 10
SMALL_RESPONSE_VALUES: Final = 128
"""A response within both of these limits is sent in one piece."""


class LongRead:
    """Runs the slices of a call's read, and keeps its revision readable meanwhile.

    `steps` yields a Pause between two slices, or None to wait for `resume` (backpressure). If it
    reaches its end, it must have closed `pending` or passed that duty on.
    """

    __slots__ = ("_call", "_pending", "_slices", "_steps", "_waits_for_client")

    def __init__(
        self,
        call: Call,
        pending: PendingResponse,
        slices: SliceScheduler,
        steps: Iterator[Pause | None],
    ) -> None:
        pending.open(host_of(call.peer))
        self._call = call
        self._pending = pending
        self._slices = slices
        self._steps = steps
        self._waits_for_client = False

    def start(self) -> None:
        """Runs the first slice immediately, unless it would overtake others of the same client."""
        if self._slices.is_waiting(host_of(self._call.peer)):
            self._schedule(Pause.SLICE)
        else:
            self.step()

    def step(self) -> None:
        """Runs one slice, and schedules the next."""
        if self._call.closed:
            self.close()
            return
        try:
            pause = next(self._steps, None)
        except Exception as error:
            self.close()
            self._call.end(status_of(error))
            return
        if pause is None:
            self._waits_for_client = True
        else:
            self._schedule(pause)

    def resume(self) -> None:
        if self._waits_for_client:
            self._waits_for_client = False
            self._schedule(Pause.SLICE)

    def _schedule(self, pause: Pause) -> None:
        self._slices.for_client(host_of(self._call.peer)).schedule(self.step, pause)

    def close(self) -> None:
        self._steps = iter(())  # The generator may refer back to the owner of this read.
        self._pending.close()


def send_deferred(call: Call, pending: PendingResponse, slices: SliceScheduler) -> None:
    """Responds to `call`. Most responses need only one slice."""
    LongRead(call, pending, slices, _steps(call, pending, slices)).start()


def _steps(call: Call, pending: PendingResponse, slices: SliceScheduler) -> Iterator[Pause]:
    """Produces and sends the response, yielding between slices."""
    yield from pending.select()
    if (
        not pending.prefers_streaming
        and pending.size <= SMALL_RESPONSE_BYTES
        and pending.count <= SMALL_RESPONSE_VALUES
    ):
        # Small responses add up too, so under backpressure even these are streamed.
        reading = pending.read()
        while not call.busy:
            pause = next(reading, None)
            if pause is None:
                pending.close()
                call.respond(pending.message)
                return
            yield pause
    laid_out = yield from lay_out_in_slices(pending.message)
    own_slices = slices.for_client(host_of(call.peer))
    call.send_large(LargeResponse(pending, own_slices, laid_out), last=True)
