"""Questions about leases on their way to the leader, who alone knows when they end.

All that came while one request was under way go into the next. The leader answers on its peer port,
where members trust each other:

    POST /vard/leases   [[lease, whether to renew it], …]  ->  [seconds, …]; 409 if it does not lead
"""

import asyncio
from collections.abc import Callable
from ssl import SSLContext
from typing import Final, NamedTuple

import aiohttp
import msgspec
import structlog

from vard_http.mvcc.errors import NO_LEADER, TOO_MANY_REQUESTS, StatusError
from vard_http.node import ServerReplica

PATH: Final = b"/vard/leases"
RETRY_SECONDS: Final = 0.1
MAX_QUESTIONS: Final = 10_000
"""That go into one request."""
MAX_WAITING: Final = 100_000
"""Questions that wait for a leader; more are refused, as a flood of keepalives would bring."""

log = structlog.get_logger("leases")

Told = Callable[[int | StatusError], None]


class Question(NamedTuple):
    """How long a lease has left, or that it shall have its full time again."""

    lease: int
    renew: bool


class _Asked(NamedTuple):
    question: Question
    done: Told
    until: float


encode_answers: Final = msgspec.json.Encoder().encode
decode_questions: Final = msgspec.json.Decoder(list[Question]).decode
_decode_answers: Final = msgspec.json.Decoder(list[int]).decode


class Relay:
    """Asks the leader; `make_context` gives the TLS context for calls to members."""

    def __init__(self, node: ServerReplica, make_context: Callable[[], SSLContext]) -> None:
        self._node = node
        self._make_context = make_context
        self._waiting: list[_Asked] = []
        self._task: asyncio.Task[None] | None = None
        self._session = aiohttp.ClientSession()

    def ask(self, question: Question, done: Told) -> None:
        """`done` gets the seconds, 0 or less if there is no such lease, or an error."""
        if len(self._waiting) >= MAX_WAITING:
            done(TOO_MANY_REQUESTS.error())
            return
        until = self._node.clock.monotonic() + self._node.settings.request_timeout
        self._waiting.append(_Asked(question, done, until))
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._run())

    async def close(self) -> None:
        """Leave whoever waits without an answer."""
        if self._task is not None:
            self._task.cancel()
        await self._session.close()

    async def _run(self) -> None:
        """Ask until nobody waits."""
        while self._waiting:
            batch = self._waiting[:MAX_QUESTIONS]
            answers = await self._send([one.question for one in batch])
            if answers is None or len(answers) != len(batch):
                self._give_up()
                await asyncio.sleep(RETRY_SECONDS)
                continue
            del self._waiting[: len(batch)]
            for one, seconds in zip(batch, answers, strict=True):
                one.done(seconds)
        self._task = None

    async def _send(self, questions: list[Question]) -> list[int] | None:
        """The leader's answers, if there is one and it gives them."""
        leader = self._node.cluster.members.get(self._node.leader)
        if leader is None or not leader.peer_urls:
            return None
        url = leader.peer_urls[0]
        try:
            async with self._session.post(
                url + PATH.decode(),
                data=encode_answers(questions),
                ssl=self._make_context() if url.startswith("https") else True,
                timeout=aiohttp.ClientTimeout(self._node.settings.election_timeout),
            ) as response:
                return _decode_answers(await response.read()) if response.status == 200 else None
        except (aiohttp.ClientError, TimeoutError, msgspec.MsgspecError) as error:
            log.debug("the leader did not answer about leases", url=url, error=repr(error))
            return None

    def _give_up(self) -> None:
        """Tell those who have waited long enough."""
        now = self._node.clock.monotonic()
        late = [one for one in self._waiting if one.until <= now]
        self._waiting = [one for one in self._waiting if one.until > now]
        for one in late:
            one.done(NO_LEADER.error())
