"""This module connects to the upstream v3 API and keeps the mirror up to date.

The upstream is the v3 store that holds the v2 keys, and the mirror is their copy in memory.

It reads all keys below the prefix once and then watches them. It also sends the planned
transactions, and waits until the mirror has applied them.
"""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from heapq import heappop, heappush
from itertools import count
from typing import Any, Final, Protocol, TypeVar

import msgspec

from vard_http.client import ClientError
from vard_http.client.requests import Call, Request, json_request
from vard_http.client.v3 import messages as v3
from vard_http.client.v3.keys import read_page
from vard_http.logger import Logger
from vard_http.v2.on_v3.layout import LAST_ACTION_KEY, SYNC_KEY, subtree_end
from vard_http.v2.on_v3.mirror import KeyChange, ReloadRequired, TreeMirror, build_content
from vard_http.v2.store import Event

T = TypeVar("T")

log = Logger("gateway")

REPLAYED_REVISIONS: Final = 1000
"""The mirror starts this far in the past, so a client can resume a watch from another gateway."""

SYNC_PUT_DELAY_SECONDS: Final = 0.02
"""A change normally arrives within this time. After it, a put of SYNC_KEY forces an event."""

CATCH_UP_TIMEOUT_SECONDS: Final = 5.0

WATCH_SILENCE_SECONDS: Final = 1.0
"""A member that sends nothing for this long while a change is due may be partitioned."""

PROBE_INTERVAL_SECONDS: Final = 2.0
RETRY_INTERVAL_SECONDS: Final = 0.3

_MAX_EXTRA_SILENCE_SECONDS: Final = 60
_CHANGES_PER_SLICE: Final = 2000
_LARGE_RESPONSE_BYTES: Final = 1 << 17
"""A larger watch response is decoded in a thread and applied in slices."""


class V3Client(Protocol):
    """A V3Client calls a v3 JSON API and manages auth tokens, as v3.AsyncClient does."""

    async def call(self, call: Call[T]) -> T:
        """Executes a call and returns its result, or raises its error."""

    def stream(self, request: Request) -> AsyncIterator[bytes]:
        """Yields the response body in pieces. Raises ClientError, also if it is truncated."""


class Unavailable(ClientError):
    """Raised when the mirror does not receive the upstream's changes."""


class _KeyValue(msgspec.Struct, gc=False):
    key: bytes
    mod_revision: int
    value: bytes = b""
    lease: int = 0
    create_revision: int = 0


class _WatchEvent(msgspec.Struct, gc=False):
    kv: _KeyValue
    type: str = ""


class _WatchResponse(msgspec.Struct):
    events: Sequence[_WatchEvent] = ()
    canceled: bool = False
    compact_revision: int = 0


class UpstreamWatcher:
    """An UpstreamWatcher owns the mirror and makes all calls to the upstream.

    `prefix` has no final slash. With `can_fail_over`, the watch moves to another member if its
    current one stays silent.
    """

    def __init__(
        self,
        client: V3Client,
        prefix: bytes,
        *,
        can_fail_over: bool = True,
        requires_auth: Callable[[], bool] | None = None,
    ) -> None:
        self._can_fail_over = can_fail_over
        self.mirror = TreeMirror(prefix)
        self.ready = asyncio.Event()
        self.header: Mapping[str, str] = {}
        self._auth_enabled = False
        self.requires_auth = requires_auth or (lambda: self._auth_enabled)
        """Returns whether v2 clients must authenticate. By default, `probe` finds that out."""
        self._client = client
        self.prefix = prefix
        self._needs_reload = False
        """This flag makes `run` reload the mirror from the current revision."""
        self._watch: asyncio.Task[None] | None = None
        self._last_received = 0.0
        self._extra_silence_seconds = 0.0
        """Each failover in a row tolerates more silence, because a large change is slow."""
        self._revision_lock = asyncio.Lock()
        self._next_catch_up: asyncio.Future[None] | None = None
        self._revision_waiters: list[tuple[int, int, asyncio.Future[None]]] = []
        self._ids = count()
        self._writes_in_flight: dict[int, int] = {}
        """Maps the ID of each pending write to the mirror's index when it began."""
        self._events: dict[int, Event] = {}
        """Holds the v2 event of each revision since the oldest pending write began."""

    async def call(
        self, path: str, token: str | None = None, /, *, repeatable: bool = True, **message: Any
    ) -> Mapping[str, Any]:
        """Calls a v3 method with `token`, or as the gateway if it is None. Raises ClientError."""
        response = await self._client.call(v3.rpc_call(path, message, token, repeatable=repeatable))
        self.header = response.get("header", self.header)
        return response

    async def write(self, message: Mapping[str, Any]) -> tuple[int, Event | None]:
        """Sends a transaction and returns its revision and, if known, its v2 event.

        The revision is 0 if a compare failed. On return the mirror contains either the write or the
        change that made it fail. Raises ClientError.
        """
        number = next(self._ids)
        self._writes_in_flight[number] = self.mirror.index
        try:
            response = await self.call("kv/txn", repeatable=False, **message)
            revision = int(response["header"]["revision"])
            if not response.get("succeeded"):
                await self.wait_for_revision(revision)
                return 0, None
            await self._await_mirror(revision, CATCH_UP_TIMEOUT_SECONDS)
            return revision, self._events.get(revision)
        finally:
            del self._writes_in_flight[number]

    async def catch_up(self) -> None:
        """Waits until the mirror has every write acknowledged so far. Raises ClientError.

        Callers that arrive while a revision request is in flight share the next one.
        """
        if self._next_catch_up is None:
            self._next_catch_up = asyncio.ensure_future(self._catch_up_once())
            # Retrieve the exception, because all callers may be cancelled before it is raised.
            self._next_catch_up.add_done_callback(lambda task: task.cancelled() or task.exception())
        await asyncio.shield(self._next_catch_up)

    async def _catch_up_once(self) -> None:
        async with self._revision_lock:
            self._next_catch_up = None
            newest = await self.current_revision()
        await self.wait_for_revision(newest)

    async def current_revision(self) -> int:
        """Returns the upstream's current revision."""
        response = await self.call(
            "kv/range", key=v3.to_base64(self.prefix + SYNC_KEY), count_only=True
        )
        return int(response["header"]["revision"])

    async def wait_for_revision(self, revision: int) -> None:
        """Waits until the mirror has reached `revision`. Raises ClientError.

        A revision that changed only keys outside the prefix produces no event. If none arrives, a
        put of SYNC_KEY creates a later one.
        """
        try:
            await self._await_mirror(revision, SYNC_PUT_DELAY_SECONDS)
        except Unavailable:
            response = await self.call("kv/put", key=v3.to_base64(self.prefix + SYNC_KEY))
            await self._await_mirror(int(response["header"]["revision"]), CATCH_UP_TIMEOUT_SECONDS)

    async def _await_mirror(self, revision: int, seconds: float) -> None:
        """Waits up to `seconds` for the watch to deliver `revision`. Raises Unavailable."""
        if self.mirror.index >= revision:
            return
        loop = asyncio.get_running_loop()
        reached = loop.create_future()
        heappush(self._revision_waiters, (revision, next(self._ids), reached))
        fail_over_timer = loop.call_later(
            WATCH_SILENCE_SECONDS, self._fail_over_if_silent, loop.time()
        )
        try:
            async with asyncio.timeout(seconds):
                await reached
        except TimeoutError:
            raise Unavailable("timed out waiting for changes from etcd") from None
        finally:
            fail_over_timer.cancel()

    def _fail_over_if_silent(self, since: float) -> None:
        """Restarts the watch on another member unless this one has sent something since `since`."""
        if (
            self._can_fail_over
            and self._watch
            and self._last_received + self._extra_silence_seconds < since
        ):
            self._last_received = since + WATCH_SILENCE_SECONDS
            self._extra_silence_seconds = min(
                2 * self._extra_silence_seconds + WATCH_SILENCE_SECONDS, _MAX_EXTRA_SILENCE_SECONDS
            )
            self._watch.cancel()

    async def start(self) -> None:
        """Waits until the mirror is up to date. `run` must be running."""
        await self.ready.wait()
        while True:
            if await self._probe_once():
                return
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    async def run(self) -> None:
        """Keeps the mirror up to date until cancelled, and reconnects after errors."""
        while True:
            try:
                # This call also renews an expired auth token before the watch uses it.
                newest = await self.current_revision()
                # The revision goes backward if the upstream was restored from a backup.
                if not self.ready.is_set() or self._needs_reload or newest < self.mirror.index:
                    await self._reload(newest)
                self._watch = asyncio.create_task(self._watch_changes())
                await asyncio.wait((self._watch,))
                if not self._watch.cancelled():
                    self._watch.result()
            except ReloadRequired:
                self._needs_reload = True
                continue
            except (ClientError, KeyError, ValueError, msgspec.DecodeError) as error:
                log.warning("watching etcd failed; retrying", error=str(error))
            finally:
                if self._watch is not None:
                    self._watch.cancel()
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    async def probe(self) -> None:
        """Checks periodically whether auth is enabled. This also detects a partition while idle."""
        while True:
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)
            await self._probe_once()

    async def _probe_once(self) -> bool:
        """Checks whether auth is enabled and catches up. Returns whether the upstream responded."""
        try:
            self._auth_enabled = await self._rejects_anonymous_clients()
            await self.catch_up()
        except ClientError as error:
            log.warning("etcd is unreachable", error=str(error))
            return False
        return True

    async def _rejects_anonymous_clients(self) -> bool:
        try:
            await self.call(
                "kv/range", "", key=v3.to_base64(self.prefix + SYNC_KEY), serializable=True
            )
        except v3.Refused as error:
            if "user name is empty" not in str(error):
                raise
            return True
        return False

    async def _reload(self, current: int) -> None:
        """Loads all keys, if possible at an earlier revision, so the watch fills the history."""
        earlier = max(1, current - REPLAYED_REVISIONS)
        candidates = (current,) if self._needs_reload else (earlier, current)
        for revision in candidates:
            try:
                keys = await self._all_keys(revision)
                break
            except v3.Refused as error:
                if error.code != v3.COMPACTED or revision == current:
                    raise
        self.mirror.load(await asyncio.to_thread(build_content, revision, keys))
        self._needs_reload = False

    async def _all_keys(self, revision: int) -> Sequence[v3.KeyValue]:
        first: bytes | None = self.prefix + b"/"
        keys: list[v3.KeyValue] = []
        while first is not None:
            page = await self._client.call(read_page(first, subtree_end(self.prefix), revision))
            keys += (kv._replace(key=kv.key[len(self.prefix) :]) for kv in page.keys)
            first = page.next
        return keys

    async def _watch_changes(self) -> None:
        """Opens a watch and applies its changes. Raises ClientError, ReloadRequired."""
        create_request = {
            "key": v3.to_base64(self.prefix + b"/"),
            "range_end": v3.to_base64(subtree_end(self.prefix)),
            "start_revision": self.mirror.index + 1,
        }
        request = json_request("POST", "/v3/watch", {"create_request": create_request})
        lines = v3.LineSplitter()
        loop = asyncio.get_running_loop()
        self._last_received = min(self._last_received, loop.time())
        async for piece in self._client.stream(request):
            self._last_received = loop.time()
            for line in lines.feed(piece):
                if len(line) > _LARGE_RESPONSE_BYTES:
                    await self._apply_in_slices(await asyncio.to_thread(self._decode_changes, line))
                else:
                    self._apply(self._decode_changes(line))
                self.ready.set()
        raise Unavailable("the connection was closed")

    def _decode_changes(self, line: bytes) -> Mapping[int, Sequence[KeyChange]]:
        """Decodes a watch response into changes by revision. Raises Unavailable.

        The changes of one revision never span two responses.
        """
        result = msgspec.json.decode(line, type=dict[str, _WatchResponse], strict=False).get(
            "result"
        )
        if result is None or result.canceled:
            self._needs_reload = bool(result and result.compact_revision)
            raise Unavailable(line.decode())
        changes: dict[int, list[KeyChange]] = {}
        for event in result.events:
            kv = event.kv
            key = kv.key[len(self.prefix) :]
            relative = v3.KeyValue(key, kv.value, kv.lease, kv.mod_revision, kv.create_revision)
            changes.setdefault(relative.revision, []).append(
                KeyChange(relative, event.type == "DELETE")
            )
        return changes

    async def _apply_in_slices(self, changes: Mapping[int, Sequence[KeyChange]]) -> None:
        """Applies changes in steps, and yields to the event loop between them.

        A large revision that a v3 client wrote is split into several steps too.
        """
        # Prevent a failover, which would deliver the events of a partial revision twice.
        self._last_received = math.inf
        for revision, group in changes.items():
            # A revision with an action record is a single v2 event and cannot be split.
            last_slice_start = (
                0
                if group[-1].kv.key == LAST_ACTION_KEY
                else (len(group) - 1) // _CHANGES_PER_SLICE * _CHANGES_PER_SLICE
            )
            for first in range(0, last_slice_start, _CHANGES_PER_SLICE):
                self.mirror.apply_revision(
                    revision, group[first : first + _CHANGES_PER_SLICE], time.time_ns()
                )
                # The revision is incomplete, so the mirror must not report it as reached yet.
                self.mirror.index = revision - 1
                await asyncio.sleep(0)
            self._apply({revision: group[last_slice_start:]})
            await asyncio.sleep(0)
        self._last_received = asyncio.get_running_loop().time()

    def _apply(self, changes: Mapping[int, Sequence[KeyChange]]) -> None:
        """Applies changes to the mirror and wakes the callers that wait for their revisions."""
        now = time.time_ns()
        for revision, group in changes.items():
            self._extra_silence_seconds = 0.0
            event = self.mirror.apply_revision(revision, group, now)
            if self._writes_in_flight and event is not None:
                self._events[revision] = event
        oldest = next(iter(self._writes_in_flight.values()), self.mirror.index)
        while self._events and (first := next(iter(self._events))) <= oldest:
            del self._events[first]
        while self._revision_waiters and self._revision_waiters[0][0] <= self.mirror.index:
            reached = heappop(self._revision_waiters)[2]
            if not reached.done():
                reached.set_result(None)
