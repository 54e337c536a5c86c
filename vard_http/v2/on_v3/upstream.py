"""A connection to an etcd's v3 API that keeps a mirror of the keys below a prefix."""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from heapq import heappop, heappush
from itertools import count
from typing import Any, Final, Protocol, TypeVar

import msgspec
import structlog

from vard_http.client import ClientError
from vard_http.client.requests import Call, Request, json_request
from vard_http.client.v3 import messages as v3
from vard_http.client.v3.keys import read_page
from vard_http.v2.on_v3.layout import LAST_ACTION_KEY, SYNC_KEY
from vard_http.v2.on_v3.mirror import KeyChange, ReloadRequired, TreeMirror, build_content
from vard_http.v2.store import Event

T = TypeVar("T")

log = structlog.get_logger("gateway")

REPLAYED_REVISIONS: Final = 1000
"""Revisions before the present that are read, too: who has seen them elsewhere can go on here."""

SYNC_PUT_DELAY_SECONDS: Final = 0.02
"""Seconds in which a change that has happened usually comes; after that it is asked for."""

CATCH_UP_TIMEOUT_SECONDS: Final = 5.0

WATCH_SILENCE_SECONDS: Final = 1.0
"""A member that should tell of changes and says nothing for so long may be cut off."""

PROBE_INTERVAL_SECONDS: Final = 2.0
RETRY_INTERVAL_SECONDS: Final = 0.3

_CHANGES_PER_SLICE: Final = 2000
_LARGE_RESPONSE_BYTES: Final = 1 << 17
"""Bytes of an answer from which it is read beside the event loop."""


class V3Client(Protocol):
    """An etcd's v3 API, such as v3.AsyncClient, which sees to tokens."""

    async def call(self, call: Call[T]) -> T:
        """Make a call; raises what it raises."""

    def stream(self, request: Request) -> AsyncIterator[bytes]:
        """What is answered, piece by piece. Raises ClientError, also when it ends too soon."""


class Unavailable(ClientError):
    """The mirror does not follow."""


class _Key(msgspec.Struct, gc=False):
    key: bytes
    mod_revision: int
    value: bytes = b""
    lease: int = 0
    create_revision: int = 0


class _Changed(msgspec.Struct, gc=False):
    kv: _Key
    type: str = ""


class _Watched(msgspec.Struct):
    events: Sequence[_Changed] = ()
    canceled: bool = False
    compact_revision: int = 0


class UpstreamWatcher:
    """Asks and follows an etcd; `prefix` has no final slash."""

    def __init__(self, client: V3Client, prefix: bytes, *, can_fail_over: bool = True) -> None:
        """Unless the client `can_fail_over` to ask, a silent member is not left."""
        self._has_others = can_fail_over
        self.mirror = TreeMirror(prefix)
        self.ready = asyncio.Event()
        self.header: Mapping[str, str] = {}
        self.requires_auth: Callable[[], bool] = lambda: self._has_users
        """Whether the etcd has users, and tells nobody anything."""
        self._has_users = False
        self._client = client
        self.prefix = prefix
        self._fresh = False
        """Whether the mirror is to be filled with the keys of this moment."""
        self._watch: asyncio.Task[None] | None = None
        self._heard = 0.0
        self._grace = 0.0
        """Further seconds of silence, more for each member in a row: a large change takes long."""
        self._asking = asyncio.Lock()
        self._next: asyncio.Future[None] | None = None
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._numbers = count()
        self._asked: dict[int, int] = {}
        """By the number of a write that is under way: the index at which it began."""
        self._told: dict[int, Event] = {}
        """By revision: the events since the oldest of them."""

    async def call(
        self, path: str, token: str | None = None, /, *, repeatable: bool = True, **message: Any
    ) -> Mapping[str, Any]:
        """The answer of a method to who has `token`, None: to the gateway. Raises ClientError."""
        answer = await self._client.call(v3.rpc_call(path, message, token, repeatable=repeatable))
        self.header = answer.get("header", self.header)
        return answer

    async def write(self, message: Mapping[str, Any]) -> tuple[int, Event | None]:
        """The revision of a transaction, 0 if it failed, and the event that it was, if known.

        The mirror has then reached it, or what kept it from succeeding. Raises ClientError.
        """
        number = next(self._numbers)
        self._asked[number] = self.mirror.index
        try:
            answer = await self.call("kv/txn", repeatable=False, **message)
            revision = int(answer["header"]["revision"])
            if not answer.get("succeeded"):
                await self.wait_for_revision(revision)
                return 0, None
            await self._reached(revision, CATCH_UP_TIMEOUT_SECONDS)
            return revision, self._told.get(revision)
        finally:
            del self._asked[number]

    async def catch_up(self) -> None:
        """Have the mirror show all that was acknowledged anywhere. Raises ClientError.

        Who comes while etcd is asked shares the next question with all others who do.
        """
        if self._next is None:
            self._next = asyncio.ensure_future(self._ask_next())
            # Who asked may have gone when it fails.
            self._next.add_done_callback(lambda next: next.cancelled() or next.exception())
        await asyncio.shield(self._next)

    async def _ask_next(self) -> None:
        async with self._asking:
            self._next = None
            newest = await self.current_revision()
        await self.wait_for_revision(newest)

    async def current_revision(self) -> int:
        """The revision of this moment."""
        answer = await self.call(
            "kv/range", key=v3.to_base64(self.prefix + SYNC_KEY), count_only=True
        )
        return int(answer["header"]["revision"])

    async def wait_for_revision(self, revision: int) -> None:
        """Wait for a revision that may be of keys that are not followed. Raises ClientError."""
        try:
            await self._reached(revision, SYNC_PUT_DELAY_SECONDS)
        except Unavailable:
            answer = await self.call("kv/put", key=v3.to_base64(self.prefix + SYNC_KEY))
            await self._reached(int(answer["header"]["revision"]), CATCH_UP_TIMEOUT_SECONDS)

    async def _reached(self, revision: int, seconds: float) -> None:
        if self.mirror.index >= revision:
            return
        loop = asyncio.get_running_loop()
        reached = loop.create_future()
        heappush(self._waiting, (revision, next(self._numbers), reached))
        silent = loop.call_later(WATCH_SILENCE_SECONDS, self._watch_another, loop.time())
        try:
            async with asyncio.timeout(seconds):
                await reached
        except TimeoutError:
            raise Unavailable("the changes of etcd do not come") from None
        finally:
            silent.cancel()

    def _watch_another(self, since: float) -> None:
        """Go on at another member, unless this one has said something since then."""
        if self._has_others and self._watch and self._heard + self._grace < since:
            self._heard = since + WATCH_SILENCE_SECONDS
            self._grace = min(2 * self._grace + WATCH_SILENCE_SECONDS, 60)
            self._watch.cancel()

    async def start(self) -> None:
        """Wait until the mirror shows the present. `run` has to be at work."""
        await self.ready.wait()
        while True:
            if await self._look():
                return
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    async def run(self) -> None:
        """Follow until cancelled."""
        while True:
            try:
                newest = await self.current_revision()  # without it a token could be old
                # An etcd that was restored from a backup has gone back.
                if not self.ready.is_set() or self._fresh or newest < self.mirror.index:
                    await self._fill(newest)
                self._watch = asyncio.create_task(self._follow())
                await asyncio.wait((self._watch,))
                if not self._watch.cancelled():
                    self._watch.result()
            except ReloadRequired:
                self._fresh = True
                continue
            except (ClientError, KeyError, ValueError, msgspec.DecodeError) as error:
                log.warning("following etcd failed, and is begun again", error=str(error))
            finally:
                if self._watch is not None:
                    self._watch.cancel()
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    async def probe(self) -> None:
        """Notice, until cancelled, users and, in quiet times, too, a member that is cut off."""
        while True:
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)
            await self._look()

    async def _look(self) -> bool:
        """Find out if the etcd has users, and catch up; whether it has answered."""
        try:
            self._has_users = await self._refuses_strangers()
            await self.catch_up()
        except ClientError as error:
            log.warning("etcd is out of reach", error=str(error))
            return False
        return True

    async def _refuses_strangers(self) -> bool:
        try:
            await self.call(
                "kv/range", "", key=v3.to_base64(self.prefix + SYNC_KEY), serializable=True
            )
        except v3.Refused as refusal:
            if "user name is empty" not in str(refusal):
                raise
            return True
        return False

    async def _fill(self, now: int) -> None:
        for revision in (now,) if self._fresh else (max(1, now - REPLAYED_REVISIONS), now):
            try:
                keys = await self._all_keys(revision)
                break
            except v3.Refused as refusal:
                if refusal.code != v3.COMPACTED or revision == now:
                    raise
        self.mirror.load(await asyncio.to_thread(build_content, revision, keys))
        self._fresh = False

    async def _all_keys(self, revision: int) -> Sequence[v3.KeyValue]:
        first: bytes | None = self.prefix + b"/"
        keys: list[v3.KeyValue] = []
        while first is not None:
            page = await self._client.call(read_page(first, self.prefix + b"0", revision))
            keys += (kv._replace(key=kv.key[len(self.prefix) :]) for kv in page.keys)
            first = page.next
        return keys

    async def _follow(self) -> None:
        """Take over changes as they come. Raises ClientError, FileInTheWay."""
        wanted = {
            "key": v3.to_base64(self.prefix + b"/"),
            "range_end": v3.to_base64(self.prefix + b"0"),
            "start_revision": self.mirror.index + 1,
        }
        request = json_request("POST", "/v3/watch", {"create_request": wanted})
        lines = v3.LineSplitter()
        loop = asyncio.get_running_loop()
        self._heard = min(self._heard, loop.time())
        async for piece in self._client.stream(request):
            self._heard = loop.time()
            for line in lines.feed(piece):
                if len(line) > _LARGE_RESPONSE_BYTES:
                    await self._take_slowly(await asyncio.to_thread(self._read, line))
                else:
                    self._take(self._read(line))
                self.ready.set()
        raise Unavailable("the connection was closed")

    def _read(self, line: bytes) -> Mapping[int, Sequence[KeyChange]]:
        """By revision; its changes are never in two answers. Raises Unavailable."""
        result = msgspec.json.decode(line, type=dict[str, _Watched], strict=False).get("result")
        if result is None or result.canceled:
            self._fresh = bool(result and result.compact_revision)
            raise Unavailable(line.decode())
        changes: dict[int, list[KeyChange]] = {}
        for event in result.events:
            kv, key = event.kv, event.kv.key[len(self.prefix) :]
            found = v3.KeyValue(key, kv.value, kv.lease, kv.mod_revision, kv.create_revision)
            changes.setdefault(found.revision, []).append(KeyChange(found, event.type == "DELETE"))
        return changes

    async def _take_slowly(self, changes: Mapping[int, Sequence[KeyChange]]) -> None:
        """With turns for others; also within a large change by v3, which is many events to v2."""
        self._heard = math.inf  # to leave the member now would have events told twice
        for revision, group in changes.items():
            last = (
                0
                if group[-1].kv.key == LAST_ACTION_KEY
                else (len(group) - 1) // _CHANGES_PER_SLICE * _CHANGES_PER_SLICE
            )
            for first in range(0, last, _CHANGES_PER_SLICE):
                self.mirror.apply_revision(
                    revision, group[first : first + _CHANGES_PER_SLICE], time.time_ns()
                )
                self.mirror.index = revision - 1
                await asyncio.sleep(0)
            self._take({revision: group[last:]})
            await asyncio.sleep(0)
        self._heard = asyncio.get_running_loop().time()

    def _take(self, changes: Mapping[int, Sequence[KeyChange]]) -> None:
        now = time.time_ns()
        for revision, group in changes.items():
            self._grace = 0.0
            told = self.mirror.apply_revision(revision, group, now)
            if self._asked and told is not None:
                self._told[revision] = told
        oldest = next(iter(self._asked.values()), self.mirror.index)
        while self._told and (first := next(iter(self._told))) <= oldest:
            del self._told[first]
        while self._waiting and self._waiting[0][0] <= self.mirror.index:
            reached = heappop(self._waiting)[2]
            if not reached.done():
                reached.set_result(None)
