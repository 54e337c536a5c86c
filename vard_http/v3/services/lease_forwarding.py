"""Carries questions about leases to the leader, which may be this member, and retries them.

Questions that arrive while a batch is under way form the next batch, and share its quorum round.
If rounds are slow, batches overlap. A batch without an answer is sent again after an election
timeout or a change of leader, and whichever answer comes first counts.

Another member answers on its peer port, where members trust each other:

    POST /vard/leases   [[lease, whether to renew it, user], …]  ->  [answer, …]

The answers are those of `Lessor.resolve`; the status is 409 if the member does not lead. Members
before version 0.6.0 send no user, refuse one with 400, and know only answers in seconds.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from ssl import SSLContext
from typing import Final

import aiohttp
import msgspec
import structlog

from vard_http.replica import ServerReplica, await_callback
from vard_http.replica.callbacks import run_callback
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.services.lessor import DENIED, UNDECIDED, LeaseQuery, Lessor

PATH: Final = b"/vard/leases"
RETRY_SECONDS: Final = 0.1
OVERLAP_SECONDS: Final = 0.25
"""The next batch waits at most this long for the answers to the one before."""
MAX_BATCH_BYTES: Final = 128 << 10
MAX_PENDING_QUERIES: Final = 100_000
"""Questions without an answer; more are refused."""

_QUERY_BYTES: Final = 32
"""An upper bound for a question in JSON, without the name of its user."""

log = structlog.get_logger("leases")

ResultCallback = Callable[[int | StatusError], None]
SendQueries = Callable[[int, Sequence[LeaseQuery]], Awaitable[list[int] | None]]
"""Sends questions to the member with the given id; the result is None if it does not answer."""

encode_results: Final = msgspec.json.Encoder().encode
decode_queries: Final = msgspec.json.Decoder(list[LeaseQuery]).decode
_decode_results: Final = msgspec.json.Decoder(list[int]).decode


@dataclass(slots=True)
class _PendingQuery:
    """A question that times out at `until`, in monotonic seconds."""

    query: LeaseQuery
    done: ResultCallback
    deadline: float
    finished: bool = False


class LeaseForwarder:
    """Queues this member's questions until the leader answers or they time out."""

    def __init__(self, node: ServerReplica, lessor: Lessor, send_queries: SendQueries) -> None:
        self._node = node
        self._lessor = lessor
        self._send_queries = send_queries
        self._queue: deque[_PendingQuery] = deque()
        self._pending_count = 0
        self._task: asyncio.Task[None] | None = None
        self._attempts: set[asyncio.Task[bool]] = set()
        self._in_flight: dict[int, Sequence[_PendingQuery]] = {}
        """The batches under way that were not queued again, by the number of their attempt."""
        self._numbers = itertools.count()
        self._closed = False
        self._loop = asyncio.get_running_loop()
        node.leadership.add_observer(self._leader_changed)

    def submit(self, question: LeaseQuery, done: ResultCallback) -> None:
        """Call `done` with the seconds, 0 or less if there is no such lease, or with an error."""
        if self._pending_count >= MAX_PENDING_QUERIES:
            done(errors.TOO_MANY_REQUESTS.error())
            return
        self._pending_count += 1
        until = self._node.clock.monotonic() + self._node.settings.request_timeout
        self._queue.append(_PendingQuery(question, done, until))
        self._start()

    async def serve_peer(self, questions: Sequence[LeaseQuery]) -> list[int] | None:
        """Answer another member's questions; None makes it ask again."""
        answers = await self._query_lessor(questions)
        if answers is None or (UNDECIDED in answers and questions[0].user is None):
            return None  # a member before 0.6.0 would pass UNDECIDED to its client as a TTL
        return answers

    def close(self) -> None:
        """Stop asking; waiting callers get no answer."""
        self._closed = True
        if self._task is not None:
            self._task.cancel()
        for attempt in self._attempts:
            attempt.cancel()

    def _start(self) -> None:
        if self._task is None and not self._closed:
            self._task = self._loop.create_task(self._run())

    async def _run(self) -> None:
        try:
            while batch := self._take_batch():
                attempt = self._loop.create_task(self._attempt(batch))
                self._attempts.add(attempt)
                attempt.add_done_callback(self._attempts.discard)
                await asyncio.wait([attempt], timeout=OVERLAP_SECONDS)
                if attempt.done() and not attempt.result():
                    await asyncio.sleep(RETRY_SECONDS)
        finally:
            self._task = None

    async def _attempt(self, batch: Sequence[_PendingQuery]) -> bool:
        """Send a batch once, queue what needs asking again, and return whether it was answered."""
        self._in_flight[number := next(self._numbers)] = batch
        timer = self._loop.call_later(
            self._node.settings.election_timeout, self._requeue_attempt, number
        )
        answers = await self._query_leader([asked.query for asked in batch])
        timer.cancel()
        if answers is None or len(answers) != len(batch):
            self._requeue_attempt(number)
            return False
        repeated = self._in_flight.pop(number, None) is None
        undecided = self._deliver(batch, answers)
        if undecided and not repeated:
            # They wait aside, so that they delay no others.
            self._loop.call_later(RETRY_SECONDS, self._requeue, undecided, errors.TIMED_OUT)
        return True

    def _requeue_attempt(self, attempt: int) -> None:
        """Queue the batch of an attempt again, at most once."""
        if (batch := self._in_flight.pop(attempt, None)) is not None:
            self._requeue(batch, errors.NO_LEADER)

    def _leader_changed(self) -> None:
        """Ask the new leader without waiting for the old one, which may be paused."""
        for attempt in self._in_flight:
            self._loop.call_soon(self._requeue_attempt, attempt)

    def _take_batch(self) -> list[_PendingQuery]:
        batch, size = [], 0
        while self._queue and size < MAX_BATCH_BYTES:
            if (asked := self._queue.popleft()).finished:
                continue
            batch.append(asked)
            size += _QUERY_BYTES + 2 * len(asked.query.user or b"")  # generous for base64
        return batch

    async def _query_leader(self, questions: Sequence[LeaseQuery]) -> list[int] | None:
        node = self._node
        try:
            async with asyncio.timeout(node.settings.request_timeout):
                if node.is_leader:
                    return await self._query_lessor(questions)
                return await self._send_queries(node.leader, questions)
        except TimeoutError:
            return None

    async def _query_lessor(self, questions: Sequence[LeaseQuery]) -> list[int] | None:
        answers: list[int] | None = await await_callback(partial(self._lessor.resolve, questions))
        return answers

    def _deliver(
        self, batch: Sequence[_PendingQuery], answers: Sequence[int]
    ) -> list[_PendingQuery]:
        """Pass the answers on, and return the undecided questions."""
        undecided = []
        for asked, seconds in zip(batch, answers, strict=True):
            if seconds == UNDECIDED:
                undecided.append(asked)
            elif seconds == DENIED:
                status = errors.DENIED if asked.query.user else errors.USER_EMPTY
                self._finish(asked, status.error())
            else:
                self._finish(asked, seconds)
        return undecided

    def _requeue(self, waiting: Sequence[_PendingQuery], status: errors.Status) -> None:
        """Queue questions again; those that have waited too long fail with `status`."""
        if self._closed:
            return
        now = self._node.clock.monotonic()
        for asked in waiting:
            if asked.deadline <= now:
                self._finish(asked, status.error())
            else:
                self._queue.append(asked)
        self._start()

    def _finish(self, asked: _PendingQuery, outcome: int | StatusError) -> None:
        if not asked.finished:
            asked.finished = True
            self._pending_count -= 1
            run_callback(asked.done, outcome)


class PeerClient:
    """Posts questions to another member; `make_context` gives the TLS context for that."""

    def __init__(self, node: ServerReplica, make_context: Callable[[], SSLContext]) -> None:
        self._node = node
        self._make_context = make_context
        self._session = aiohttp.ClientSession()

    async def close(self) -> None:
        await self._session.close()

    async def send_queries(
        self, member_id: int, questions: Sequence[LeaseQuery]
    ) -> list[int] | None:
        """See AskMember."""
        member = self._node.cluster.members.get(member_id)
        if member is None or not member.peer_urls:
            return None
        url = member.peer_urls[0]
        try:
            status, body = await self._post(url, questions)
            if status == 400:  # it runs a version before 0.6.0
                status, body = await self._post(url, [(q.lease, q.renew) for q in questions])
            return _decode_results(body) if status == 200 else None
        except (aiohttp.ClientError, msgspec.MsgspecError) as error:
            log.debug("the leader did not answer about leases", url=url, error=repr(error))
            return None

    async def _post(self, url: str, questions: Sequence[object]) -> tuple[int, bytes]:
        async with self._session.post(
            url + PATH.decode(),
            data=msgspec.json.encode(questions),
            ssl=self._make_context() if url.startswith("https") else True,
        ) as response:
            return response.status, await response.read()
