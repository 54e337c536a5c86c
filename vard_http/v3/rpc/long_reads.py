"""Sends a response whose values are still in the store (`mvcc.pending`).

It first selects the keys, in slices. A small result is then read and sent as an ordinary message,
and a large one is streamed as a `LargeResponse`.

A slice is a short step of work, after which the event loop can run other tasks.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

from vard_http.replica.slices import SliceScheduler
from vard_http.statemachine.mvcc.keys.readers import Pause
from vard_http.statemachine.mvcc.reads.pending import PendingResponse
from vard_http.v3.rpc.calls import Call, status_of
from vard_http.v3.rpc.large_response import LargeResponse, lay_out_in_slices

SMALL_RESPONSE_BYTES: Final = 64 << 10
SMALL_RESPONSE_VALUES: Final = 128
"""A response within both of these limits is sent in one piece."""


def send_deferred(call: Call, pending: PendingResponse, slices: SliceScheduler) -> None:
    """Responds to `call`. The first slice runs immediately, and most responses need no other."""
    pending.open()
    _step(call, pending, slices, _steps(call, pending, slices))


def _step(
    call: Call, pending: PendingResponse, slices: SliceScheduler, steps: Iterator[Pause]
) -> None:
    """Runs one slice of `steps`, and schedules the next."""
    if call.closed:
        pending.close()
        return
    try:
        pause = next(steps, None)
    except Exception as error:
        pending.close()
        call.end(status_of(error))
        return
    if pause is not None:
        slices.schedule(partial(_step, call, pending, slices, steps), pause)


def _steps(call: Call, pending: PendingResponse, slices: SliceScheduler) -> Iterator[Pause]:
    """Produces and sends the response, yielding between slices."""
    yield from pending.select()
    if (
        not pending.is_large_txn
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
    call.send_large(LargeResponse(pending, slices, laid_out), last=True)
