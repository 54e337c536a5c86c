"""The KV service (v3 contract 2.3).

Each method validates its request and passes it to `executor`.
"""

from functools import partial
from operator import attrgetter
from typing import Final

from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.executor import RequestExecutor
from vard_http._api.v3.backend.proposals import ETCD_PROPOSAL_OVERHEAD_BYTES
from vard_http._api.v3.rpc.calls import Call, OnLearner, call_locally
from vard_http._api.v3.rpc.long_reads import SMALL_RESPONSE_BYTES
from vard_http._api.v3.rpc.request_worker import RequestWorker
from vard_http._api.v3.services.declaration import Allow, OnStandby, Rpc, RpcService, Shape
from vard_http._api.v3.services.limits import ServiceLimits
from vard_http._api.v3.services.range_stream import RangeStreamCall
from vard_http._listener.addresses import host_of
from vard_http._listener.fairness import costs
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message, encode
from vard_http._statemachine.mvcc import validation
from vard_http._statemachine.mvcc.errors import TOO_LARGE, TOO_MANY_REQUESTS, StatusError
from vard_http._statemachine.mvcc.log.sliced_txn import parts_of
from vard_http._statemachine.mvcc.reads.pending import UncachedKey
from vard_http._util import clocks

_range_of: Final = attrgetter("request_range")


class KvService(RpcService):
    name = "etcdserverpb.KV"

    def __init__(
        self,
        member: V3Backend,
        authorizer: Authorizer,
        executor: RequestExecutor,
        limits: ServiceLimits,
    ) -> None:
        self._backend = member
        self._authorizer = authorizer
        self._executor = executor
        self._limits = limits
        self._offload = RequestWorker().run

    @Rpc(
        "Range",
        pb.RangeRequest,
        "kv/range",
        Allow.PER_REQUEST,
        on_standby=OnStandby.SERVE_IF_STALE,
        on_learner=OnLearner.SERVE_IF_SERIALIZABLE,
    )
    def range(self, call: Call, request: pb.RangeRequest) -> None:
        validation.check_range(request)
        if self._backend.claim.rejects_unknown_sort_order:
            validation.check_sort_orders(request)
        if request.serializable:
            self._finish_range(call, request, None)
        else:
            self._backend.read(partial(self._finish_range, call, request))

    def _finish_range(
        self, call: Call, request: pb.RangeRequest, error: StatusError | None
    ) -> None:
        """Responds immediately if the result is small, and otherwise reads it in slices."""
        call.trace.decided_at = clocks.monotonic()
        response = None
        if error is None and self._authorizer.rejection(call, request) is None and not call.busy:
            response = self._backend.applier.store.try_read_key(request, SMALL_RESPONSE_BYTES)
        if response is None:
            self._read_in_slices(call, request, error)
        elif type(response) is UncachedKey:
            self._backend.slices.schedule(partial(self._fetched, call, request, response), response)
        else:
            self._backend.respond(call, response)

    def _fetched(self, call: Call, request: pb.RangeRequest, key: UncachedKey) -> None:
        """Responds with a key that was read from the disk, or else starts the read again."""
        if call.closed:
            return
        response = key.finish(self._backend.store.revisions)
        if response is None or call.busy:
            self._read_in_slices(call, request, None)
        else:
            self._backend.respond(call, response)

    def _read_in_slices(
        self, call: Call, request: pb.RangeRequest, error: StatusError | None
    ) -> None:
        self._executor.finish_read(call, request, lambda store: store.range(request), error)

    @Rpc(
        "RangeStream",
        pb.RangeRequest,
        None,
        Allow.PER_REQUEST,
        shape=Shape.STREAM_HANDLER,
        on_learner=OnLearner.SERVE,
    )
    def range_stream(self, call: Call) -> RangeStreamCall:
        """Returns the handler of a RangeStream call.

        On a learner the handler rejects a linearizable request, which arrives only later.
        """
        return RangeStreamCall(self._backend, self._authorizer, call)

    @Rpc("Put", pb.PutRequest, "kv/put", Allow.PER_REQUEST)
    def put(self, call: Call, request: pb.PutRequest) -> None:
        if not self._backend.has_space(request):
            self._executor.retry_if_space(call, request, self.put)
            return
        validation.check_put(request)
        self._executor.propose(call, request)

    @Rpc("DeleteRange", pb.DeleteRangeRequest, "kv/deleterange", Allow.PER_REQUEST)
    def delete_range(self, call: Call, request: pb.DeleteRangeRequest) -> None:
        validation.check_delete(request)
        self._executor.propose(call, request)

    @Rpc("Txn", pb.TxnRequest, "kv/txn", Allow.PER_REQUEST, may_be_large=True)
    def txn(self, call: Call, request: pb.TxnRequest) -> None:
        """Proposes a Txn, unless it consists of Ranges only and can be served as a read."""
        operations = validation.count_operations(request)
        if call.trace.ticket is not None:
            call.trace.ticket.add_cost(operations * costs.PER_TXN_OPERATION)
        if operations > validation.LARGE_TXN_OPERATIONS:
            self._offload(call, partial(self._check_large_txn, request), self._execute_large_txn)
            return
        if not self._backend.has_space(request):
            self._executor.retry_if_space(call, request, self.txn)
            return
        self._check_txn(request)
        if _is_read_only(request):
            self._read_txn(call, request)
            return
        if call.trace.ticket is not None and (keys := self._compared_keys(request)):
            call.trace.ticket.add_cost(keys * costs.PER_COMPARED_KEY)
        self._executor.propose(call, request)

    def _compared_keys(self, request: pb.TxnRequest) -> int:
        """Counts the keys in compared ranges, which make a short request take long to apply."""
        count = 0
        for compare in request.compare:
            if compare.range_end:
                count += self._backend.store.revisions.count(compare.key, compare.range_end)
        for operation in (*request.success, *request.failure):
            if operation.request_txn is not None:
                count += self._compared_keys(operation.request_txn)
        return count

    def _check_txn(self, request: pb.TxnRequest) -> None:
        validation.check_txn(request, self._limits.txn_ops)
        if self._backend.claim.rejects_unknown_sort_order:
            validation.check_sort_orders(request)

    def _check_large_txn(self, request: pb.TxnRequest) -> pb.TxnRequest:
        """Runs in the worker's thread, so it must not use the store."""
        self._check_txn(request)
        limit = self._limits.request_bytes - ETCD_PROPOSAL_OVERHEAD_BYTES
        if not _is_read_only(request) and len(encode(request)) > limit:
            raise TOO_LARGE.error()
        return request

    def _execute_large_txn(self, call: Call, request: pb.TxnRequest) -> None:
        if self._backend.store.revisions.readers.rejects(host_of(call.peer)):
            raise TOO_MANY_REQUESTS.error()
        if _is_read_only(request):
            self._read_txn(call, request)
        else:
            propose = partial(self._executor.propose_if_space, call, request)
            # All parts are authorized when the entry is applied, which happens in slices.
            self._authorizer.admit(call, next(parts_of(request)), propose)

    def _read_txn(self, call: Call, request: pb.TxnRequest) -> None:
        ranges = (operation.request_range for operation in (*request.success, *request.failure))
        # A Txn that only compares has no Ranges, so it counts as serializable too.
        serializable = all(read is not None and read.serializable for read in ranges)
        self._executor.read(
            call, request, lambda store: store.read_only_txn(request), serializable=serializable
        )

    @Rpc("Compact", pb.CompactionRequest, "kv/compaction", Allow.PER_REQUEST)
    async def compact(self, call: Call, request: pb.CompactionRequest) -> Message:
        """Proposes a compaction and returns its response.

        With `physical`, it responds once the rows are deleted locally.
        """
        response: Message = await call_locally(call, self._executor.propose, request)
        if request.physical:
            await self._backend.wait_until_compacted()
            call.trace.decided_at = clocks.monotonic()
        return response


def _is_read_only(request: pb.TxnRequest) -> bool:
    return all(map(_range_of, request.success)) and all(map(_range_of, request.failure))
