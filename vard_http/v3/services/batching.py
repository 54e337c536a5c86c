"""This module combines concurrent Puts into shared log entries.

Simple Puts and compare-and-swap Txns ("swaps") that arrive between two Ready cycles are proposed
together, which spreads the cost of an entry over many writes. Each still gets its own revision.
`mvcc.put_batches` defines which requests qualify and how an entry is encoded. Both the fast path
and the general path (`proposals`) add requests here.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from vard_http.replica import ReplicaError, ServerReplica
from vard_http.replica.callbacks import Callback, run_callback
from vard_http.statemachine import ApplierCommand
from vard_http.v3.mvcc import commands, put_batches
from vard_http.v3.mvcc.revisions import Put
from vard_http.v3.services.eligibility import Eligibility
from vard_http.v3.services.write_errors import not_capable, status_of_failed_write

_KEY_OVERHEAD_BYTES: Final = 256
"""The quota check adds this much to the size of each write, like `validation.added_bytes`."""

_Batch = tuple[list[Put], dict[int, put_batches.Condition], list[Callback]]
"""A batch has its Puts, the conditions of the swaps by position, and a callback for each Put."""


class PutBatcher:
    """Collects Puts and swaps until the replica's next Ready cycle proposes them."""

    def __init__(
        self,
        replica: ServerReplica,
        eligibility: Eligibility,
        quota_bytes: int,
        max_request_bytes: int,
    ) -> None:
        """`quota_bytes` limits the store. A request above `max_request_bytes` is not batched."""
        self.max_request_bytes = max_request_bytes
        self._replica = replica
        self._applier = replica.v3
        self._eligibility = eligibility
        self._quota_bytes = quota_bytes
        self._batches: list[_Batch] = []
        replica.proposals.register_batch_source(self._take_batches)

    def add(self, request: bytes, peer: str, done: Callback, *, swap: bool = False) -> bool:
        """Adds an encoded PutRequest, or with `swap` a TxnRequest, from the client at `peer`.

        Returns False if the request cannot be batched. Otherwise `done` later receives its
        revision, the response of a swap whose comparison failed, or a StatusError.
        """
        size = len(request) + _KEY_OVERHEAD_BYTES
        if size > self.max_request_bytes or not self._eligibility.holds():
            return False
        condition = None
        if swap:
            parsed_swap = put_batches.parse_swap(request)
            if parsed_swap is None:
                return False
            request, condition = parsed_swap
        put = put_batches.parse_simple_put(request)
        if put is None:
            return False
        # When space is short, `quota.SpaceQuota` on the general path rejects and raises the alarm.
        if self._applier.store.size + size > self._quota_bytes or self._replica.quota.rejects(size):
            return False
        batches = self._batches
        if not batches or len(batches[-1][0]) == put_batches.MAX_PUTS_PER_ENTRY:
            batches.append(([], {}, []))
            self._replica.schedule()
        puts, conditions, callbacks = batches[-1]
        if condition is not None:
            conditions[len(puts)] = condition
        key, kv_suffix = put
        puts.append((peer, key, kv_suffix))
        callbacks.append(done)
        return True

    def _take_batches(self) -> Iterator[tuple[ApplierCommand, Callback]]:
        """Yields a command for each batch, with the callback for its outcome."""
        while self._batches:
            puts, conditions, callbacks = self._batches.pop(0)
            if not self._eligibility.cluster_qualifies():
                # A member of an older version has joined since these requests were accepted.
                self._complete(callbacks, not_capable(self._replica))
                continue
            kind = commands.KIND_SWAPS if conditions else commands.KIND_PUTS
            body = put_batches.encode_puts(puts, self._replica.clock.time_ns(), conditions)
            yield ApplierCommand(kind, body), partial(self._complete, callbacks)

    def _complete(self, callbacks: list[Callback], outcome: Any) -> None:
        """Runs a batch's callbacks. `outcome` is a list of results, or one error for all."""
        if isinstance(outcome, ReplicaError):
            outcome = status_of_failed_write(self._replica, outcome)
        results = outcome if type(outcome) is list else [outcome] * len(callbacks)
        for done, result in zip(callbacks, results, strict=True):
            run_callback(done, result)
