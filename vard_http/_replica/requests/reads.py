"""Batches linearizable reads, using Raft's ReadIndex protocol.

All reads of a batch share one ReadIndex request. Once the leader has confirmed an index for the
batch and this member has applied that index, the reads may be served.
"""

import math
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final

import msgspec

from vard_http._replica.errors import ReplicaError
from vard_http.raft import ReadState

ReadCallback = Callable[[ReplicaError | None], None]

READ_BATCH_SECONDS: Final = 0.01
"""Until the latest batch is served, new reads wait so that they can share the next request.

If that takes longer than this, the next cycle sends a request for them anyway.
"""


class PendingRead(msgspec.Struct):
    """Waits to be served. `started` is in monotonic() seconds."""

    done: ReadCallback
    started: float
    needs_apply: bool = True
    """False if the caller waits only for the quorum's confirmation of the leader."""
    fail_on_leader_change: bool = False
    has_failed: bool = False
    """The leader has changed, and the caller receives an error once the read is confirmed."""


class ReadBatch(msgspec.Struct):
    """Holds reads that share a ReadIndex request. `index` is None until the reply."""

    reads: list[PendingRead]
    requested_at: float
    index: int | None = None
    all_need_apply: bool = False
    """True once the reads that wait only for the confirmation have been removed."""


class LinearizableReads:
    """Tracks batches of reads by their context, the number that identifies a ReadIndex request.

    Contexts start after `first`, which must be chosen at random on every start. A reply to a
    request of the previous run may still arrive, and it must not confirm a new read with a stale
    index.
    """

    def __init__(self, first: int) -> None:
        self._next_context = first + 1
        """A read that is added now will be in the batch with this context."""
        self._new: list[PendingRead] = []
        self._batches: dict[int, ReadBatch] = {}
        self._batch_until = 0.0
        self.retries = 0
        """Counts the ReadIndex requests that were repeated for lack of a reply."""

    def __bool__(self) -> bool:
        return self.are_waiting()

    def are_waiting(self) -> bool:
        """Returns whether any read is waiting.

        Every cycle asks, and a method costs half as much as `__bool__`.
        """
        return len(self._new) + len(self._batches) > 0

    def add(
        self,
        done: ReadCallback,
        now: float,
        needs_apply: bool = True,
        fail_on_leader_change: bool = False,
    ) -> bool:
        """Queues a read for the next batch, and returns whether that is `due`."""
        self._new.append(PendingRead(done, now, needs_apply, fail_on_leader_change))
        return now >= self._batch_until

    def can_join(self, done: ReadCallback, now: float) -> bool:
        """Returns whether a read that arrives `now` may share the outcome of the one with `done`.

        That one's ReadIndex request must still be unsent, and its timeout nearly the same.
        """
        if not self._new:
            return False
        last = self._new[-1]
        return last.done is done and not last.has_failed and now - last.started < READ_BATCH_SECONDS

    def record_new_leader(self) -> None:
        for read in chain(self._new, *(batch.reads for batch in self._batches.values())):
            read.has_failed = read.fail_on_leader_change

    def request_again(self) -> None:
        """Makes `contexts_to_request` repeat all unconfirmed requests without further delay."""
        self._batch_until = 0.0
        for batch in self._batches.values():
            batch.requested_at = -math.inf

    def due(self, now: float) -> bool:
        """Returns whether new reads are waiting and their ReadIndex request should be sent now."""
        return bool(self._new) and now >= self._batch_until

    def contexts_to_request(self, now: float, retry_before: float) -> Iterator[int]:
        """Yields the contexts for which the caller must send a ReadIndex request now.

        These are the unconfirmed batches that were last requested no later than `retry_before`,
        followed by a new batch if one is due.
        """
        for context, batch in self._batches.items():
            if batch.index is None and batch.requested_at <= retry_before:
                batch.requested_at = now
                self.retries += 1
                yield context
        if self.due(now):
            self._batch_until = now + READ_BATCH_SECONDS
            context = self._next_context
            self._next_context += 1
            self._batches[context] = ReadBatch(self._new, now)
            self._new = []
            yield context

    def confirm(self, state: ReadState) -> None:
        """Records that a batch may be served once `state.index` is applied."""
        batch = self._batches.get(state.context)
        if batch is not None and batch.index is None:
            batch.index = state.index

    def pop_ready(self, applied: int) -> list[PendingRead]:
        """Removes and returns the reads that may be served at the applied index `applied`."""
        ready: list[PendingRead] = []
        for context, batch in list(self._batches.items()):
            if batch.index is None:
                continue
            if batch.index <= applied:
                ready += self._batches.pop(context).reads
            elif not batch.all_need_apply:
                # The batch is confirmed but not applied: release the reads that need no more.
                reads = batch.reads
                batch.all_need_apply = True
                batch.reads = [read for read in reads if read.needs_apply]
                if not batch.reads:
                    del self._batches[context]
                ready += [read for read in reads if not read.needs_apply]
        if self._next_context - 1 not in self._batches:
            self._batch_until = 0.0
        return ready

    def pop_expired(self, before: float) -> Iterator[PendingRead]:
        """Removes and yields the reads that started no later than `before`."""
        for context, batch in list(self._batches.items()):
            expired = [read for read in batch.reads if read.started <= before]
            if expired:
                batch.reads = [read for read in batch.reads if read.started > before]
                if not batch.reads:
                    del self._batches[context]
                yield from expired
        # Reads stay unbatched while the disk is full, because the core is not stepped.
        if self._new and self._new[0].started <= before:
            yield from (read for read in self._new if read.started <= before)
            self._new = [read for read in self._new if read.started > before]
