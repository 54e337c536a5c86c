"""Connects to the upstream v3 API and keeps the mirror up to date.

The upstream is the v3 store that holds the v2 keys, and the mirror is their copy in memory.

It reads all keys below the prefix once and then watches them. It also sends the planned
transactions, and waits until the mirror has applied them.

An upstream that is restored from a backup reuses revisions under the same cluster ID. So before
each new watch, the mirror is compared with the upstream at the mirror's revision, and until then
nothing that must be current relies on it. A lost machine closes no watch, so the comparison is also
repeated while a watch is silent, and before a linearizable read that has used a new connection.
markers.py makes it fast for a large mirror.
"""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from heapq import heappop, heappush
from itertools import count
from typing import Any, Final

import msgspec

from vard_http._api.v2_gateway.layout import LAST_ACTION_KEY, SYNC_KEY, subtree_end
from vard_http._api.v2_gateway.leases import FileLeases, UnusedLease
from vard_http._api.v2_gateway.markers import MarkedChanges, replays
from vard_http._api.v2_gateway.mirror import ReloadRequired, TreeMirror, build_content
from vard_http._api.v2_gateway.protocol import Changes, Unavailable, Upstream, WatchCompacted
from vard_http._api.v2_gateway.remote import read_header
from vard_http._protobuf.messages import ResponseHeader, TxnRequest
from vard_http._statemachine.v2 import Event
from vard_http._util import clocks
from vard_http._util.futures import shielded
from vard_http._util.logger import Logger
from vard_http._util.randomness import secure_rng
from vard_http.client import ClientError
from vard_http.client._error_texts import ErrorText
from vard_http.client.v3 import messages as v3
from vard_http.client.v3._paging import Pager

log = Logger("gateway")

REPLAYED_REVISIONS: Final = 1000
"""The mirror starts this far in the past, so a client can resume a watch from another gateway."""

MAX_IDLE_LAG_REVISIONS: Final = REPLAYED_REVISIONS // 2
"""The index of an idle mirror may lag this far, and is still valid on a gateway that just started.
"""

SYNC_PUT_DELAY_SECONDS: Final = 0.02
"""A change normally arrives within this time. After it, a put of SYNC_KEY forces an event."""

CATCH_UP_TIMEOUT_SECONDS: Final = 5.0

WATCH_SILENCE_SECONDS: Final = 1.0
"""A member that sends nothing for this long while a change is due may be partitioned."""

PROBE_INTERVAL_SECONDS: Final = 2.0
RETRY_INTERVAL_SECONDS: Final = 0.3

MARKED_FROM_BYTES: Final = 1 << 18
"""A smaller mirror is compared key by key so quickly that it is not worth a marker."""

_AUDIT_PAUSE_FACTOR: Final = 20
"""`audit` pauses this many times as long as it has worked, which bounds its cost to about 5%."""

_MARKER_BYTES: Final = 8
"""A marker has this many random bytes, so that no other history has the same."""

_HEALTH_WAIT_SECONDS: Final = 0.2
_MAX_EXTRA_SILENCE_SECONDS: Final = 60
_CHANGES_PER_SLICE: Final = 2000


class _Effect(msgspec.Struct, gc=False):
    """Holds what the writer of a revision needs to know once the mirror has it."""

    event: Event | None = None
    unused_leases: Sequence[UnusedLease] = ()


class UpstreamWatcher:
    """Owns the mirror and makes all calls to the upstream.

    `prefix` has no final slash. With `can_fail_over`, the watch moves to another member if its
    current one stays silent.
    """

    def __init__(
        self,
        client: Upstream,
        prefix: bytes,
        *,
        can_fail_over: bool = True,
        requires_auth: Callable[[], bool] | None = None,
    ) -> None:
        self._can_fail_over = can_fail_over
        self.mirror = TreeMirror(prefix)
        self.leases = FileLeases(client, prefix)
        self.ready = asyncio.Event()
        self.header = ResponseHeader()
        self.has_one_history = True
        """False once the mirror could not be shown to belong to the upstream's history."""
        self._auth_enabled = False
        self.requires_auth = requires_auth or (lambda: self._auth_enabled)
        """Returns whether v2 clients must authenticate. By default, `probe` finds that out."""
        self._client = client
        self.prefix = prefix
        self._needs_reload = False
        """This flag makes `run` reload the mirror from the current revision."""
        self._watch: asyncio.Task[None] | None = None
        self._is_following = False
        """True while a watch is open, and the mirror is known to be of the upstream's history."""
        self._compared_responder = (0, 0, 0)
        self._marked = MarkedChanges()
        self._last_received = 0.0
        self._extra_silence_seconds = 0.0
        """Each failover in a row tolerates more silence, because a large change is slow."""
        self._checked_revision = 0
        """`check_watch` has looked for changes up to this revision."""
        self._expected_revision = 0
        """`check_watch` has seen a change at this revision, so the mirror must reach it."""
        self._revision_lock = asyncio.Lock()
        self._next_catch_up: asyncio.Future[None] | None = None
        self._revision_waiters: list[tuple[int, int, asyncio.Future[None]]] = []
        self._ids = count()
        self._writes_in_flight: dict[int, int] = {}
        """Maps the ID of each pending write to the mirror's index when it began."""
        self._effects: dict[int, _Effect] = {}
        """Holds the effect of each revision since the oldest pending write began."""

    async def call(
        self, path: str, token: str | None = None, /, **message: Any
    ) -> Mapping[str, Any]:
        """Calls a v3 method with `token`, or as the gateway if it is None. Raises ClientError."""
        response = await self._client.call(v3.rpc_call(path, message, token))
        if "header" in response:
            self.header = read_header(response)
        return response

    async def write(self, request: TxnRequest) -> tuple[int, Event | None]:
        """Sends a transaction and returns its revision and, if known, its v2 event.

        The revision is 0 if a compare failed. On return the mirror contains either the write or the
        change that made it fail. It is also 0, and nothing is sent, if the transaction was planned
        on a mirror that had yet to be checked. Raises ClientError.
        """
        if not self._is_following:
            await self._await_mirror(0, CATCH_UP_TIMEOUT_SECONDS)
            return 0, None
        number = next(self._ids)
        self._writes_in_flight[number] = self.mirror.index
        try:
            response = await self._client.txn(request)
            assert response.header is not None
            self.header = response.header
            revision = response.header.revision
            if not response.succeeded:
                await self.wait_for_revision(revision)
                return 0, None
            await self._await_mirror(revision, CATCH_UP_TIMEOUT_SECONDS)
            effect = self._effects.get(revision) or _Effect()
            self.leases.release(effect.unused_leases)
            return revision, effect.event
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
        await shielded(self._next_catch_up)

    async def _catch_up_once(self) -> None:
        async with self._revision_lock:
            self._next_catch_up = None
            newest = await self.current_revision()
            if self._is_following and self._responder() != self._compared_responder:
                # After a compaction the mirror is behind, so it has to wait for its watch anyway.
                with contextlib.suppress(WatchCompacted):
                    await self._end_watch_if_replaced()
                # A comparison may use up a connection, whose successor must not cause the next.
                newest = await self.current_revision()
                self._compared_responder = self._responder()
        await self.wait_for_revision(newest)

    def _responder(self) -> tuple[int, int, int]:
        """Returns what changes if another store than the watch's may have answered the last call.

        That store may be at the mirror's revision, while the watch of a lost machine stays open.
        """
        return self._client.count_connections(), self.header.cluster_id, self.header.raft_term

    async def _end_watch_if_replaced(self) -> None:
        """Ends a silent watch unless the upstream has the mirror's history. Raises ClientError."""
        watch = self._watch
        before = (self._last_received, self.mirror.index)
        is_same = await self._has_same_history()
        if (
            not is_same
            and before == (self._last_received, self.mirror.index)
            and watch
            and watch.cancel()
        ):
            self._is_following = False

    async def current_revision(self) -> int:
        """Returns the upstream's revision. Ends a watch that is ahead of it. Raises ClientError."""
        watch = self._watch
        reached = self.mirror.index
        response = await self.call(
            "kv/range", key=v3.to_base64(self.prefix + SYNC_KEY), count_only=True
        )
        revision = int(response["header"]["revision"])
        # The read is linearizable, so another history has answered. A lost machine closes no watch.
        if revision < reached and watch is not None and watch.cancel():
            self._is_following = False
        return revision

    async def wait_for_revision(self, revision: int) -> None:
        """Waits until the mirror has reached `revision`. Raises ClientError.

        A revision that changed only keys outside the prefix produces no event. If none arrives, a
        put of SYNC_KEY creates a later one.
        """
        try:
            await self._await_mirror(revision, SYNC_PUT_DELAY_SECONDS)
        except Unavailable:
            await self._await_mirror(await self._put_marker(), CATCH_UP_TIMEOUT_SECONDS)

    async def _put_marker(self) -> int:
        """Puts SYNC_KEY with a random value, and returns the revision. Raises ClientError."""
        key = v3.to_base64(self.prefix + SYNC_KEY)
        value = v3.to_base64(secure_rng.randbytes(_MARKER_BYTES).hex().encode())
        response = await self.call("kv/put", key=key, value=value)
        return int(response["header"]["revision"])

    async def _await_mirror(self, revision: int, seconds: float) -> None:
        """Waits up to `seconds` for the watch to deliver `revision`. Raises Unavailable."""
        if self.mirror.index >= revision and self._is_following:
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
            # An idle mirror may never reach the revision, which would leave the entry forever.
            while self._revision_waiters and self._revision_waiters[0][2].done():
                heappop(self._revision_waiters)
            raise Unavailable("timed out waiting for changes from etcd") from None
        finally:
            fail_over_timer.cancel()

    def _fail_over_if_silent(self, since: float) -> None:
        """Restarts the watch on another member unless this one has sent something since `since`."""
        if (
            self._can_fail_over
            and self._watch
            and not self._watch.done()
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
            if await self._probe_once(self.catch_up):
                return
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    async def run(self) -> None:
        """Keeps the mirror up to date until cancelled, and reconnects after errors."""
        while True:
            try:
                # This call also renews an expired auth token before the watch uses it.
                newest = await self.current_revision()
                if not self.ready.is_set() or self._needs_reload:
                    await self._reload(newest)
                elif not await self._may_continue(newest):
                    log.warning(
                        "etcd was restored or compacted; reloading",
                        revision=self.mirror.index,
                    )
                    self._needs_reload = True
                    continue
                self._watch = asyncio.create_task(self._watch_changes())
                await asyncio.wait((self._watch,))
                if not self._watch.cancelled():
                    self._watch.result()
            except ReloadRequired, WatchCompacted:
                self._needs_reload = True
                continue
            except (ClientError, KeyError, ValueError) as error:
                log.warning("watching etcd failed; retrying", error=str(error))
            finally:
                if self._watch is not None:
                    self._watch.cancel()
            await asyncio.sleep(RETRY_INTERVAL_SECONDS)

    async def _may_continue(self, newest: int) -> bool:
        """Returns whether a new watch may continue the mirror. Raises ClientError."""
        with contextlib.suppress(WatchCompacted):
            if newest >= self.mirror.index and await self._has_same_history():
                return True
        self.has_one_history = False
        return False

    async def probe(self) -> None:
        """Checks periodically whether auth is enabled. This also detects a partition while idle."""
        while True:
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)
            await self._probe_once(self.check_watch)

    async def audit(self) -> None:
        """Calls `audit_once` until cancelled. `probe` reports an unreachable upstream."""
        loop = asyncio.get_running_loop()
        spent_seconds = 0.0
        while True:
            await asyncio.sleep(max(PROBE_INTERVAL_SECONDS, _AUDIT_PAUSE_FACTOR * spent_seconds))
            began = loop.time()
            try:
                await self.audit_once()
                spent_seconds = loop.time() - began
            except ClientError:
                spent_seconds = 0.0

    async def audit_once(self) -> None:
        """Marks a large mirror that has changed, or else checks the history behind a silent watch.

        A watch is ended if the upstream has another history. Raises ClientError.
        """
        if self._watch is None or not self._is_following:
            return
        if self.mirror.size >= MARKED_FROM_BYTES and not self._marked.ends_with_marker:
            # An upstream that is full rejects the put, and is then compared key by key.
            with contextlib.suppress(v3.Refused):
                await self._await_mirror(await self._put_marker(), CATCH_UP_TIMEOUT_SECONDS)
                return
        if asyncio.get_running_loop().time() - self._last_received >= WATCH_SILENCE_SECONDS:
            await self._end_watch_if_replaced()

    async def _probe_once(self, check: Callable[[], Awaitable[None]]) -> bool:
        """Finds out whether auth is enabled, and runs `check`. Returns whether both succeeded."""
        try:
            self._auth_enabled = await self.rejects_anonymous_clients()
            await check()
        except ClientError as error:
            log.warning("etcd is unreachable", error=str(error))
            return False
        return True

    async def check_health(self) -> None:
        """Raises ClientError unless the upstream has a quorum and the watch works."""
        newest = await self.current_revision()
        if self._watch is None or self._watch.done():
            raise Unavailable("the watch is not running")
        if newest > self._checked_revision:
            # Changes may be in flight. If none arrives, `check_watch` finds out whether one is due.
            with contextlib.suppress(Unavailable):
                await self._await_mirror(newest, _HEALTH_WAIT_SECONDS)
        await self._await_mirror(self._expected_revision, CATCH_UP_TIMEOUT_SECONDS)

    async def check_watch(self) -> None:
        """Fails over if the watch has missed a change. Raises ClientError.

        Unlike `catch_up`, this normally writes nothing. Gateways with different prefixes would
        otherwise react to each other's puts of SYNC_KEY forever. A second watch shows instead
        whether the new revisions concern this prefix.
        """
        newest = await self.current_revision()
        lag = newest - self.mirror.index
        silent_seconds = asyncio.get_running_loop().time() - self._last_received
        if lag <= 0 or silent_seconds < WATCH_SILENCE_SECONDS:
            return
        if lag > MAX_IDLE_LAG_REVISIONS or await self._is_compacted():
            await self.wait_for_revision(newest)
            return
        after = max(self.mirror.index, self._checked_revision)
        if newest > after:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WATCH_SILENCE_SECONDS):
                    self._expected_revision = await self._first_change(after)
            self._checked_revision = newest
        await self._await_mirror(self._expected_revision, CATCH_UP_TIMEOUT_SECONDS)

    async def _first_change(self, after: int) -> int:
        """Waits for the first change after a revision, and returns the revision of that change."""
        updates = self._client.watch(self.prefix, after, on_data=lambda: None)
        async with contextlib.aclosing(updates):
            async for changes, _ in updates:
                if changes:
                    return min(changes)
        raise Unavailable("the connection was closed")

    async def _is_compacted(self) -> bool:
        """Returns whether the mirror could no longer be compared with the upstream."""
        key = v3.to_base64(self.prefix + SYNC_KEY)
        try:
            await self.call("kv/range", key=key, count_only=True, revision=self.mirror.index)
        except v3.Refused as error:
            if error.code != v3.COMPACTED:
                raise
            return ErrorText.COMPACTED.matches(error)  # A future revision has the same code.
        return False

    async def rejects_anonymous_clients(self) -> bool:
        key = v3.to_base64(self.prefix + SYNC_KEY)
        call = v3.rpc_call("kv/range", {"key": key, "serializable": True}, "")
        try:
            # Over gRPC the gateway's certificate would name a user, and auth would seem disabled.
            await self._client.call(replace(call, request=replace(call.request, json_only=True)))
        except v3.CommonNameRejected:
            return True
        except v3.Refused as error:
            if not ErrorText.NO_USER.matches(error):
                raise
            return True
        return False

    async def _has_same_history(self) -> bool:
        """Returns whether the upstream had the mirror's keys at the mirror's revision.

        Raises WatchCompacted if it cannot show that revision, and other ClientErrors.
        """
        revision = self.mirror.index
        if self._marked.last == revision and await replays(
            self._client, self.prefix, self._marked, CATCH_UP_TIMEOUT_SECONDS
        ):
            return True
        try:
            keys = await self.all_keys(revision)
        except v3.Refused as error:
            if error.code != v3.COMPACTED:
                raise
            raise WatchCompacted(str(error)) from error
        content = await asyncio.to_thread(build_content, revision, keys)
        return await asyncio.to_thread(self.mirror.has_content, content)

    async def _reload(self, current: int) -> None:
        """Loads all keys, if possible at an earlier revision, so the watch fills the history."""
        earlier = max(1, current - REPLAYED_REVISIONS)
        candidates = (current,) if self._needs_reload else (earlier, current)
        for revision in candidates:
            try:
                keys = await self.all_keys(revision)
                break
            except v3.Refused as error:
                if error.code != v3.COMPACTED or revision == current:
                    raise
        self.mirror.load(await asyncio.to_thread(build_content, revision, keys))
        self.leases.load(keys)
        self._needs_reload = False
        self._marked = MarkedChanges()
        self._effects.clear()
        self._checked_revision = 0
        self._expected_revision = 0

    async def all_keys(self, revision: int = 0) -> Sequence[v3.KeyValue]:
        """Reads the keys at `revision`, or the current ones, without their prefix."""
        keys: list[v3.KeyValue] = []
        pager = Pager(self.prefix + b"/", subtree_end(self.prefix), revision)
        while pager.start is not None:
            with pager.shrinking():
                page = pager.accept(await self._client.call(pager.next_call()))
                keys += (kv._replace(key=kv.key[len(self.prefix) :]) for kv in page)
        return keys

    async def _watch_changes(self) -> None:
        """Opens a watch and applies its changes. Raises ClientError, ReloadRequired."""
        loop = asyncio.get_running_loop()
        self._last_received = min(self._last_received, loop.time())

        def on_data() -> None:
            self._last_received = loop.time()

        updates = self._client.watch(self.prefix, self.mirror.index, on_data)
        async with contextlib.aclosing(updates):
            try:
                async for changes, is_large in updates:
                    self._is_following = True
                    self._marked = self._marked.followed_by(changes)
                    if is_large:
                        await self._apply_in_slices(changes)
                    else:
                        self._apply(changes)
                    self.ready.set()
            finally:
                self._is_following = False
        raise Unavailable("the connection was closed")

    async def _apply_in_slices(self, changes: Changes) -> None:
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
                part = group[first : first + _CHANGES_PER_SLICE]
                self.mirror.apply_revision(revision, part, clocks.time_ns())
                self.leases.track(part)
                # The revision is incomplete, so the mirror must not report it as reached yet.
                self.mirror.index = revision - 1
                await asyncio.sleep(0)
            self._apply({revision: group[last_slice_start:]})
            await asyncio.sleep(0)
        self._last_received = asyncio.get_running_loop().time()

    def _apply(self, changes: Changes) -> None:
        """Applies changes to the mirror and wakes the callers that wait for their revisions."""
        now = clocks.time_ns()
        for revision, group in changes.items():
            self._extra_silence_seconds = 0.0
            event = self.mirror.apply_revision(revision, group, now)
            unused_leases = self.leases.track(group)
            if self._writes_in_flight:
                self._effects[revision] = _Effect(event, unused_leases)
        oldest = next(iter(self._writes_in_flight.values()), self.mirror.index)
        while self._effects and (first := next(iter(self._effects))) <= oldest:
            del self._effects[first]
        while self._revision_waiters and self._revision_waiters[0][0] <= self.mirror.index:
            reached = heappop(self._revision_waiters)[2]
            if not reached.done():
                reached.set_result(None)
