"""Implements KV/RangeStream, which sends a Range in pieces (3.5-3.7 contract 4).

The keys are selected once, as for a Range, so all pieces show the same revision. Their values are
read one batch at a time, and only while the client keeps up. A stream that waits holds no values.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, cast

import msgspec

from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.rpc.calls import Call
from vard_http._api.v3.rpc.long_reads import LongRead
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc import errors, validation
from vard_http._statemachine.mvcc.errors import UNIMPLEMENTED, Status, StatusError
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http._statemachine.mvcc.reads.deferred import BATCH_BYTES, Deferred
from vard_http._statemachine.mvcc.reads.pending import PendingResponse

FIRST_PIECE_KEYS: Final = 10
"""As in etcd, the pieces start this small and then double. None is larger than a batch."""

_CUSTOM_ORDER: Final = Status(UNIMPLEMENTED, "RangeStream does not support custom sort orders")
_FILTERS: Final = Status(UNIMPLEMENTED, "RangeStream does not support revision filters")


def _validate(request: pb.RangeRequest) -> None:
    """Raises StatusError unless the request is a valid Range without a custom order or filter."""
    validation.check_range(request)
    validation.check_sort_orders(request)
    is_by_key = (request.sort_order, request.sort_target) == (
        pb.SortOrder.ASCEND,
        pb.SortTarget.KEY,
    )
    if request.sort_order != pb.SortOrder.NONE and not is_by_key:
        raise _CUSTOM_ORDER.error()
    if (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    ):
        raise _FILTERS.error()


class RangeStreamCall:
    """Implements `StreamHandler` for one RangeStream call."""

    request_type = pb.RangeRequest

    def __init__(self, member: V3Backend, authorizer: Authorizer, call: Call) -> None:
        self._backend = member
        self._authorizer = authorizer
        self._call = call
        self._has_request = False
        self._read: LongRead | None = None
        self._piece_keys = FIRST_PIECE_KEYS
        self._unsent_keys = 0

    # The transport calls these methods.

    def receive(self, request: pb.RangeRequest) -> None:
        if self._has_request:
            return
        self._has_request = True
        if not request.serializable and self._backend.is_learner():
            raise errors.NOT_FOR_LEARNERS.error_with_code(self._backend.claim.unsupported_code)
        _validate(request)
        if request.serializable:
            self._confirmed(request, None)
        else:
            self._backend.read(partial(self._confirmed, request))

    def half_close(self) -> None:
        if not self._has_request:
            raise StatusError(errors.INTERNAL, "unexpected EOF")

    def resume(self) -> None:
        if self._read is not None:
            self._read.resume()

    def close(self) -> None:
        if self._read is not None:
            self._read.close()

    # These are the stages of the call, in order.

    def _confirmed(self, request: pb.RangeRequest, error: StatusError | None) -> None:
        if error is None:
            self._authorizer.admit(self._call, request, partial(self._start, request))
        else:
            self._call.end(error)

    def _start(self, request: pb.RangeRequest) -> None:
        """Fixes the revision, in the same state in which the request was authorized."""
        if self._call.closed:
            return
        result = self._backend.store.range(request)
        if isinstance(result, PendingResponse):
            steps = self._select_and_send(result)
            self._read = LongRead(self._call, result, self._backend.slices, steps)
            self._read.start()
        else:
            self._send_last(result, result.kvs)

    def _select_and_send(self, pending: PendingResponse) -> Iterator[Pause | None]:
        """Yields a Pause between slices, and None for backpressure."""
        yield from pending.select()
        response = cast(pb.RangeResponse, pending.message)
        kvs: object = response.kvs
        if not isinstance(kvs, Deferred):
            self._send_last(response, ())
            return
        self._unsent_keys = kvs.count
        batches = pending.batches(kvs)
        while self._unsent_keys:
            has_space = self._call.can_send(min(kvs.size, BATCH_BYTES))
            yield self._send_next_batch(response, batches) if has_space else None

    def _send_next_batch(
        self, response: pb.RangeResponse, batches: Iterator[list[bytes] | Pause]
    ) -> Pause:
        """Reads a batch and sends all of it. Returns the pause that must follow."""
        batch = next(batches)
        if isinstance(batch, Pause):
            return batch
        while len(batch) > self._piece_keys:
            self._send_piece(batch[: self._piece_keys])
            batch = batch[self._piece_keys :]
            self._piece_keys *= 2
        if len(batch) < self._unsent_keys:
            self._send_piece(batch)
        else:
            self._send_last(response, batch)
        return Pause.SLICE

    def _send_piece(self, kvs: Sequence[bytes]) -> None:
        self._unsent_keys -= len(kvs)
        self._call.send(pb.RangeStreamResponse(range_response=pb.RangeResponse(kvs=kvs)))

    def _send_last(self, response: pb.RangeResponse, kvs: Sequence[bytes]) -> None:
        """Sends the only piece that has `header`, `more` and `count`, and ends the call."""
        self._unsent_keys = 0
        self._backend.fill_header(response)
        last = msgspec.structs.replace(response, kvs=kvs)
        self._call.send(pb.RangeStreamResponse(range_response=last))
        self._call.end()
