"""Forwards lease queries to the leader, which may be this member, and retries them.

Queries that arrive while a batch is in flight form the next batch, and share its quorum round. If
rounds are slow, batches overlap. A batch without a response is sent again after an election timeout
or a leader change, and the first response counts.

Members send queries to each other's peer port, where they trust each other:

    POST /vard/leases   [[lease, whether to renew it, user], …]  ->  [result, …]

The results are those of `Lessor.resolve`. A member that is not the leader responds with 409.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from vard_http._api.v3.backend.withdrawal import WITHDRAWN
from vard_http._api.v3.leases.lessor import DENIED, UNDECIDED, LeaseQuery, Lessor
from vard_http._listener.fairness.shares import Budget, SharePolicy, Shares
from vard_http._replica import ServerReplica, await_callback
from vard_http._replica.callbacks import run_callback
from vard_http._replica.peer_calls import CallFailed, PeerMethod
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._util.logger import Logger

PATH: Final = b"/vard/leases"

RETRY_SECONDS: Final = 0.1
"""A failed batch or an undecided query is retried after this delay."""

OVERLAP_SECONDS: Final = 0.25
"""The next batch waits at most this long for the results of the previous one."""

MAX_BATCH_BYTES: Final = 128 << 10

_MAX_RESPONSE_BYTES: Final = 1 << 20
"""The results of the largest batch are shorter than this."""

MAX_PENDING_QUERIES: Final = 100_000
"""New queries are rejected while this many are waiting for a result."""

_QUERY_BYTES: Final = 32
"""A query takes at most this many bytes as JSON, not counting its user name."""

log = Logger("leases")

ResultCallback = Callable[[int | StatusError], None]
SendQueries = Callable[[int, Sequence[LeaseQuery]], Coroutine[Any, Any, list[int] | None]]
"""Sends queries to the member with the given id. It returns None if there is no valid response."""

encode_results: Final = msgspec.json.Encoder().encode
decode_queries: Final = msgspec.json.Decoder(list[LeaseQuery]).decode

LEASES: Final = PeerMethod(PATH, list[LeaseQuery], list[int], _MAX_RESPONSE_BYTES, is_frequent=True)


class _PendingQuery(msgspec.Struct):
    """Holds a query until its result arrives or `deadline` (in monotonic seconds) passes."""

    query: LeaseQuery
    done: ResultCallback
    deadline: float
    address: str
    is_withdrawn: Callable[[], bool] | None = None
    finished: bool = False


class _Attempt(msgspec.Struct, eq=False):
    """Holds a batch that was sent once. Only an attempt at another member needs a task."""

    batch: Sequence[_PendingQuery]
    timer: asyncio.TimerHandle | None = None
    task: asyncio.Task[list[int] | None] | None = None
    requeued: bool = False


class LeaseForwarder:
    """Queues this member's lease queries until the leader responds or they time out."""

    def __init__(
        self,
        replica: ServerReplica,
        lessor: Lessor,
        send_queries: SendQueries,
        shares: SharePolicy | None = None,
    ) -> None:
        self._replica = replica
        self._lessor = lessor
        self._send_queries = send_queries
        self._queue: deque[_PendingQuery] = deque()
        self._shares = Shares(Budget.LEASE_QUERIES, MAX_PENDING_QUERIES, shares)
        self._attempts: dict[_Attempt, None] = {}
        """This ordered set has the attempts that wait for their results."""
        self._next_batch: asyncio.Handle | None = None
        """This will send the next batch. It is None while the forwarder is idle."""
        self._latest: _Attempt | None = None
        """The next batch is sent early if this attempt succeeds."""
        self._closed = False
        self._loop = asyncio.get_running_loop()
        replica.leadership.add_observer(self._leader_changed)

    def submit(
        self,
        query: LeaseQuery,
        done: ResultCallback,
        address: str = "",
        is_withdrawn: Callable[[], bool] | None = None,
    ) -> None:
        """Calls `done` with the seconds (0 or less for a missing lease) or with an error.

        The query is not sent once `is_withdrawn` returns true.
        """
        if not self._shares.take(address):
            done(errors.TOO_MANY_REQUESTS.error())
            return
        deadline = self._replica.clock.monotonic() + self._replica.settings.request_timeout
        self._queue.append(_PendingQuery(query, done, deadline, address, is_withdrawn))
        if self._next_batch is None:
            self._start()

    async def serve_peer(self, queries: Sequence[LeaseQuery]) -> list[int] | None:
        """Returns the results for another member's queries, or None to make it retry."""
        results: list[int] | None = await await_callback(partial(self._lessor.resolve, queries))
        return results

    def close(self) -> None:
        """Stops forwarding. The callbacks of pending queries are never called."""
        self._closed = True
        if self._next_batch is not None:
            self._next_batch.cancel()
        for attempt in list(self._attempts):
            self._abandon(attempt)

    def _start(self) -> None:
        if self._next_batch is None:
            self._schedule_batch(0)

    def _schedule_batch(self, delay: float) -> None:
        if self._next_batch is not None:
            self._next_batch.cancel()
        if not self._closed:
            self._next_batch = self._loop.call_later(delay, self._send_batch)

    def _send_batch(self) -> None:
        """Sends the queued queries, if there are any."""
        self._next_batch = self._latest = None
        batch = self._take_batch()
        if not batch:
            return
        replica = self._replica
        attempt = self._latest = _Attempt(batch)
        self._attempts[attempt] = None
        self._schedule_batch(OVERLAP_SECONDS)
        timeout = replica.settings.election_timeout
        attempt.timer = self._loop.call_later(timeout, self._on_overdue, attempt)
        queries = [pending.query for pending in batch]
        if replica.is_leader:
            self._lessor.resolve(queries, partial(self._on_results, attempt))
        else:
            attempt.task = self._loop.create_task(self._send_queries(replica.leader, queries))
            attempt.task.add_done_callback(partial(self._on_sent, attempt))

    def _on_sent(self, attempt: _Attempt, task: asyncio.Task[list[int] | None]) -> None:
        if not task.cancelled():
            self._on_results(attempt, task.result())

    def _on_results(self, attempt: _Attempt, results: Sequence[int] | None) -> None:
        """Delivers the results of an attempt, and requeues what must be retried."""
        if attempt not in self._attempts:
            return
        self._abandon(attempt)
        failed = results is None or len(results) != len(attempt.batch)
        if attempt is self._latest:
            self._schedule_batch(RETRY_SECONDS if failed else 0)
        if results is None or failed:
            self._requeue_attempt(attempt)
        elif (undecided := self._deliver(attempt.batch, results)) and not attempt.requeued:
            # These wait outside the queue, so that they do not delay other queries.
            self._loop.call_later(RETRY_SECONDS, self._requeue, undecided, errors.TIMED_OUT)

    def _on_overdue(self, attempt: _Attempt) -> None:
        """Requeues a batch without results. They still count until the request timeout."""
        timeout = self._replica.settings.request_timeout
        attempt.timer = self._loop.call_later(timeout, self._abandon, attempt)
        self._requeue_attempt(attempt)

    def _abandon(self, attempt: _Attempt) -> None:
        """Stops waiting for the results of an attempt."""
        self._attempts.pop(attempt, None)
        for pending in (attempt.timer, attempt.task):
            if pending is not None:
                pending.cancel()
        attempt.timer = attempt.task = None

    def _requeue_attempt(self, attempt: _Attempt) -> None:
        """Requeues the batch of an attempt, at most once."""
        if not attempt.requeued:
            attempt.requeued = True
            self._requeue(attempt.batch, errors.NO_LEADER)

    def _leader_changed(self) -> None:
        """Retries with the new leader without waiting for the old one, which may be paused."""
        for attempt in self._attempts:
            self._loop.call_soon(self._requeue_attempt, attempt)

    def _take_batch(self) -> list[_PendingQuery]:
        batch = []
        size = 0
        while self._queue and size < MAX_BATCH_BYTES:
            pending = self._queue.popleft()
            if pending.finished:
                continue  # An earlier attempt has delivered its result.
            if pending.is_withdrawn is not None and pending.is_withdrawn():
                self._finish(pending, WITHDRAWN.error())
                continue
            batch.append(pending)
            size += _QUERY_BYTES + 2 * len(pending.query.user or b"")  # Base64 needs less than 2x.
        return batch

    def _deliver(
        self, batch: Sequence[_PendingQuery], results: Sequence[int]
    ) -> list[_PendingQuery]:
        """Runs the callbacks of the decided queries, and returns the undecided ones."""
        undecided = []
        for pending, seconds in zip(batch, results, strict=True):
            if seconds == UNDECIDED:
                undecided.append(pending)
            elif seconds == DENIED:
                status = errors.DENIED if pending.query.user else errors.USER_EMPTY
                self._finish(pending, status.error())
            else:
                self._finish(pending, seconds)
        return undecided

    def _requeue(self, waiting: Sequence[_PendingQuery], status: errors.Status) -> None:
        """Queues queries again. Those that are past their deadline fail with `status`."""
        if self._closed:
            return
        now = self._replica.clock.monotonic()
        for pending in waiting:
            if pending.deadline <= now:
                self._finish(pending, status.error())
            else:
                self._queue.append(pending)
        self._start()

    def _finish(self, pending: _PendingQuery, outcome: int | StatusError) -> None:
        if not pending.finished:
            pending.finished = True
            self._shares.give_back(pending.address)
            run_callback(pending.done, outcome)


class PeerClient:
    """Posts lease queries to other members."""

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica

    async def send_queries(self, member_id: int, queries: Sequence[LeaseQuery]) -> list[int] | None:
        """Returns the member's results, or None if there is no valid response."""
        try:
            return await self._replica.calls.call(member_id, LEASES, list(queries))
        except CallFailed as error:
            log.debug("lease query to the leader failed", error=str(error))
            return None
