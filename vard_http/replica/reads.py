"""Linearizable reads of this member's clients: confirmed in batches, served once applied."""

from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from vard_http.raft import ReadState
from vard_http.replica.errors import ReplicaError

ReadCallback = Callable[[ReplicaError | None], None]

READ_BATCH_SECONDS: Final = 0.01
"""While a confirmation is under way, new reads wait and then share the next one.

If it takes longer than this, the next turn asks for them without waiting for it.
"""


class PendingRead(msgspec.Struct):
    """A read on its way; times are time.monotonic() seconds."""

    done: ReadCallback
    started: float
    needs_apply: bool = True
    """False for a caller that waits only for the quorum's confirmation."""


class ReadBatch(msgspec.Struct):
    """Reads that share one confirmation; `index` is None until that has come."""

    reads: list[PendingRead]
    requested_at: float
    index: int | None = None
    all_need_apply: bool = False
    """Whether the callers that need no apply have been taken out."""


class LinearizableReads:
    """Reads by the number (`context`) under which the core was asked for an index.

    Numbers begin at `first`, to be drawn anew at each start: an answer to a read of an earlier run
    may still be on its way, and must not let one of this run see the past.
    """

    def __init__(self, first: int) -> None:
        self._context = first
        self._new: list[PendingRead] = []
        self._batches: dict[int, ReadBatch] = {}
        self._batch_until = 0.0

    def __bool__(self) -> bool:
        return bool(self._new or self._batches)

    def add(self, done: ReadCallback, now: float, needs_apply: bool = True) -> None:
        self._new.append(PendingRead(done, now, needs_apply))

    def due(self, now: float) -> bool:
        """Whether there are new reads to ask for."""
        return bool(self._new) and now >= self._batch_until

    def contexts_to_request(self, now: float, retry_before: float) -> Iterator[int]:
        """The contexts to ask the core for: that of the new reads, and those asked too long ago."""
        for context, batch in self._batches.items():
            if batch.index is None and batch.requested_at <= retry_before:
                batch.requested_at = now
                yield context
        if self.due(now):
            self._batch_until = now + READ_BATCH_SECONDS
            self._context += 1
            self._batches[self._context] = ReadBatch(self._new, now)
            self._new = []
            yield self._context

    def confirm(self, state: ReadState) -> None:
        """From `state.index` on the batch may be served."""
        if state.context == self._context:
            self._batch_until = 0.0
        batch = self._batches.get(state.context)
        if batch is not None and batch.index is None:
            batch.index = state.index

    def pop_ready(self, applied: int) -> Iterator[PendingRead]:
        """Take the reads that may be served now that `applied` is."""
        for context, batch in list(self._batches.items()):
            if batch.index is None:
                continue
            if batch.index <= applied:
                yield from self._batches.pop(context).reads
            elif not batch.all_need_apply:
                reads, batch.all_need_apply = batch.reads, True
                batch.reads = [read for read in reads if read.needs_apply]
                if not batch.reads:
                    del self._batches[context]
                yield from (read for read in reads if not read.needs_apply)

    def pop_expired(self, before: float) -> Iterator[PendingRead]:
        """Take those that started before the given time."""
        for context, batch in list(self._batches.items()):
            late = [read for read in batch.reads if read.started <= before]
            if late:
                batch.reads = [read for read in batch.reads if read.started > before]
                if not batch.reads:
                    del self._batches[context]
                yield from late
        if self._new and self._new[0].started <= before:  # no turn runs while the disk hangs
            yield from (read for read in self._new if read.started <= before)
            self._new = [read for read in self._new if read.started > before]
