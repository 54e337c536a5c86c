"""Implements locks and elections for both APIs, on the queue of queueing.py."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from vard_http._util import threads
from vard_http.client.recipes.own_key import now
from vard_http.client.recipes.queueing import (
    ELECTIONS,
    LOCKS,
    PROGRAM_HAS_ENDED,
    Leader,
    LeaderObserver,
    Queue,
    QueueEntry,
    owner,
)
from vard_http.client.runtime._tasks import BackgroundTasks, ExitCleanup
from vard_http.client.runtime.methods import acquiring_method, operation_method
from vard_http.client.runtime.streams import stream_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport.exchange import Operation


class BaseLock(ClientResource):
    """Provides a cluster-wide lock: `with client.lock("name", ttl=10) as lock:`, or `async with`.

    While the lock is held, its key is refreshed and watched in the background. If the key is
    deleted or cannot be refreshed for `ttl` seconds, the event `lost` is set and `reason` says why.
    The holder should check `lost` or `held`, and send `fencing_index` along with its writes to
    other systems. Threads or tasks that want to exclude each other each need their own lock object.
    After a fork, only the parent holds the lock.

    `text` identifies the holder to others; the default is the host name and process ID. With
    `prefix`, the keys are below `prefix`/`name`. In v3 the lock is compatible with `etcdctl lock`.
    """

    _new_event: Callable[[], Any]
    _kind = LOCKS

    def __init__(
        self,
        client: ClientResource,
        name: str,
        *,
        ttl: int,
        text: str | None = None,
        prefix: str | None = None,
    ) -> None:
        if not name.strip("/"):
            raise ValueError("a lock or election needs a name")
        super().__init__(client)
        kind = self._kind
        if prefix is not None:
            name = f"{prefix.rstrip('/')}/{name}"
            kind = ""
        key_api = self._key_api
        self._queue = Queue(key_api, key_api.prefix(name, kind), key_api.entry_prefix(name, kind))
        self._text = text or owner()
        self._entry = QueueEntry(self._queue, self._text, ttl, self._connections.timeout)
        self._tasks: BackgroundTasks | None = None
        """They exist from when the lock is acquired until it is released."""
        self._busy = False
        self._exit_cleanup: ExitCleanup
        self.lost = self._new_event()
        self.reason = ""

    @property
    def busy(self) -> bool:
        """Returns whether this object holds the lock or is waiting for it."""
        return self._busy

    @property
    def held(self) -> bool:
        """Returns whether this object holds the lock, judged without sending a request."""
        tasks = self._tasks  # read once, because another thread may release the lock
        is_ours = tasks is not None and not tasks.are_inherited
        return is_ours and self._entry.held and not self.lost.is_set()

    @property
    def fencing_index(self) -> int:
        """Returns the index or revision at which the lock's key was created. Raises NotHeld.

        It grows with every holder, so other systems can reject a holder that was suspended.
        """
        return self._entry.first.created_index

    @property
    def key(self) -> str:
        """Returns the lock's key. Raises NotHeld."""
        return self._entry.first.key

    @operation_method
    def holder(self) -> Operation[Leader | None]:
        """Returns the current holder with its `text`, or None. This does not acquire the lock."""
        return LeaderObserver(self._queue).next()

    @acquiring_method
    def acquire(self, timeout: float | None = None) -> Operation[bool]:
        """Waits for the lock. Returns False if it was not acquired within `timeout` seconds.

        If the wait is interrupted or cancelled, the caller leaves the queue. Raises EtcdError,
        ClusterUnavailable if no member responds at the start, and RuntimeError if `busy` is true.
        """
        return self._acquire(self._text, timeout)

    @operation_method
    def release(self) -> Operation[None]:
        """Releases the lock. If no member is reachable, the lock expires with its TTL.

        Afterwards `lost` is set unless the cluster has confirmed that the lock was held until now.
        """
        return self._release()

    async def _begin(self) -> None:
        await self._execute(self._acquire(self._text, None))

    async def _end(self) -> None:
        await self._execute(self._release())

    def _acquire(self, text: str, timeout: float | None) -> Operation[bool]:
        if self._busy:
            raise RuntimeError("the lock is already held or being acquired")
        self._busy = True
        self.lost = self._new_event()
        self.reason = ""
        entry = replace(self._entry, text=text)  # a new entry, with a new key
        self._entry = entry
        self._exit_cleanup = ExitCleanup(self._abandon)
        deadline = None if timeout is None else now() + timeout
        try:
            if (yield from entry.enter(deadline)):
                guards = (entry.keep(), entry.watch(), entry.expire())
                self._tasks = BackgroundTasks(*map(self._report_loss, guards))
        finally:
            if self._tasks is None:  # it timed out, failed or was interrupted
                yield from self._leave()
        return self._tasks is not None

    def _release(self) -> Operation[None]:
        tasks, self._tasks = self._tasks, None
        if tasks is None:
            return
        if tasks.are_inherited:
            self._busy = False
            return
        try:
            if not self.lost.is_set() and (reason := (yield from self._entry.confirm())):
                self._set_lost(reason)
        finally:
            tasks.cancel()  # The key is refreshed until now, because the confirmation may be slow.
            yield from self._leave()

    def _leave(self) -> Operation[None]:
        entry, exit_cleanup = self._entry, self._exit_cleanup
        self._busy = False
        try:
            yield from entry.leave()
        finally:
            exit_cleanup.cancel()

    async def _abandon(self) -> None:
        """Leaves the queue at the program's exit. A daemon thread may still use the lock."""
        if self._tasks is not None:
            self._tasks.cancel()
            self._set_lost(PROGRAM_HAS_ENDED)
        await self._execute(self._entry.leave())

    async def _report_loss(self, guard: Operation[str | None]) -> None:
        """Runs an operation, and ends the others if it returns why the lock is lost."""
        try:
            reason = await self._execute(guard)
        except Exception as error:
            reason = str(error)
        if reason is not None and self._tasks is not None:
            self._tasks.cancel()
            self._set_lost(reason)

    def _set_lost(self, reason: str) -> None:
        self.reason = reason
        self.lost.set()


class BaseElection(BaseLock):
    """Elects a leader: the clients that `campaign` lead one at a time, while they hold a lock.

    `with client.election("name", ttl=10) as election:`, or `async with`, resigns at the end.
    """

    _kind = ELECTIONS

    @acquiring_method
    def campaign(self, value: str, timeout: float | None = None) -> Operation[bool]:
        """Waits to be elected; observers then see `value`. Returns False after `timeout` seconds.

        Raises the same errors as `acquire`.
        """
        return self._acquire(value, timeout)

    @operation_method
    def resign(self) -> Operation[None]:
        """Gives up the leadership, so that the next candidate is elected."""
        return self._release()

    @operation_method
    def leader(self) -> Operation[Leader | None]:
        """Returns the current leader, or None if there is none. Raises ClusterUnavailable."""
        return LeaderObserver(self._queue).next()

    @stream_method
    def observe(self) -> LeaderObserver:
        """Yields the current leader and then each new one, or None while there is no leader.

        A short-lived leader may be skipped. Only the first item can raise ClusterUnavailable.
        """
        return LeaderObserver(self._queue)

    async def _begin(self) -> None:
        """Does nothing: unlike a lock, an election is not entered until `campaign`."""


class Lock(Blocking, BaseLock):
    __doc__ = BaseLock.__doc__

    lost: threads.Event


class AsyncLock(Asynchronous, BaseLock):
    """A `Lock` for `async with`, whose methods are awaited."""

    lost: asyncio.Event


class Election(BaseElection, Lock):
    __doc__ = BaseElection.__doc__


class AsyncElection(BaseElection, AsyncLock):
    """An `Election` for `async with`, whose methods are awaited."""
