"""Locks and elections of both APIs: a place in a queue that is kept in the background."""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from vard_http.client.exchange import Operation
from vard_http.client.queueing import Leader, LeaderObserver, Queue, QueueEntry, now
from vard_http.client.sync import (
    Asynchronous,
    Blocking,
    ClientResource,
    operation_method,
    stream_method,
)


class BaseLock(ClientResource):
    """A lock of the cluster: `with client.lock("name", ttl=10) as lock:`, or `async with`.

    While it is held its key is refreshed. `lost` is set when the lock is lost before it was
    released: its key is gone, or could not be refreshed for `ttl` seconds; `reason` says why.
    Whoever works under it should look at `lost` or `held`, and give `fencing_index` along with what
    it changes elsewhere. Threads or tasks that want to exclude each other need a lock each.

    `text` is what others see of the holder; the default is host name and process number. With v3
    it is the lock of `etcdctl lock`, too. With `prefix`, its keys are below `prefix`/`name`.
    """

    _new_event: Callable[[], Any]
    _kind = "_locks"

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
        if prefix is None:
            self._queue = Queue(self._key_api, self._key_api.prefix(name, self._kind))
        else:
            self._queue = Queue(self._key_api, self._key_api.prefix(f"{prefix.rstrip('/')}/{name}"))
        self._text = text or f"{socket.gethostname()}:{os.getpid()}"
        self._place = QueueEntry(self._queue, self._text, ttl, self._connections.timeout)
        self._keeping: asyncio.Task[None] | None = None
        self._busy = False
        self.lost = self._new_event()
        self.reason = ""

    @property
    def busy(self) -> bool:
        """Whether the lock is held, or waited for."""
        return self._busy

    @property
    def held(self) -> bool:
        """Whether the lock is ours, as far as can be known here and now."""
        return self._place.held and not self.lost.is_set()

    @property
    def fencing_index(self) -> int:
        """The index, or revision, at which the lock's key was created. Raises NotHeld.

        It is higher with every holder, so that one that was suspended can be turned away.
        """
        return self._place.first.created_index

    @property
    def key(self) -> str:
        """The lock's key. Raises NotHeld."""
        return self._place.first.key

    @operation_method
    def holder(self) -> Operation[Leader | None]:
        """Who holds it now, by its `text`; None if nobody does. It need not be acquired."""
        return LeaderObserver(self._queue).next()

    @operation_method
    def acquire(self, timeout: float | None = None) -> Operation[bool]:
        """Wait for the lock; False if `timeout` seconds were not enough.

        Raises ClusterUnavailable if no member can be asked at the start; EtcdError; RuntimeError
        if it is held already. Who is interrupted here, or cancelled, gives the place up.
        """
        return self._acquire(self._text, timeout)

    @operation_method
    def release(self) -> Operation[None]:
        """Give the lock to the next. If no member can be reached it goes with its TTL."""
        return self._release()

    async def _begin(self) -> None:
        await self._execute(self._acquire(self._text, None))

    async def _end(self) -> None:
        await self._execute(self._release())

    def _acquire(self, text: str, timeout: float | None) -> Operation[bool]:
        if self._busy:
            raise RuntimeError("the lock is held, or waited for, already")
        self._busy, self.lost, self.reason = True, self._new_event(), ""
        self._place = place = replace(self._place, text=text)
        try:
            if (yield from place.enter(None if timeout is None else now() + timeout)):
                self._keeping = asyncio.create_task(self._execute(self._keep(place)))
        finally:
            if self._keeping is None:
                self._busy = False
                yield from place.leave()
        return self._busy

    def _release(self) -> Operation[None]:
        if self._keeping is not None:
            self._keeping.cancel()
            self._keeping, self._busy = None, False
            yield from self._place.leave()

    def _keep(self, place: QueueEntry) -> Operation[None]:
        """Refresh the lock's key until the lock is lost, and tell that."""
        try:
            self.reason = yield from place.keep()
        except Exception as error:
            self.reason = str(error)
        self.lost.set()


class BaseElection(BaseLock):
    """An election: those who `campaign` lead one after the other, each while it holds the lock.

    `with client.election("name", ttl=10) as election:`, or `async with`, resigns at the end.
    """

    _kind = "_elections"

    @operation_method
    def campaign(self, value: str, timeout: float | None = None) -> Operation[bool]:
        """Wait to be elected; observers see `value`. False after `timeout` seconds.

        Raises as `acquire` does.
        """
        return self._acquire(value, timeout)

    @operation_method
    def resign(self) -> Operation[None]:
        """Let the next one lead."""
        return self._release()

    @operation_method
    def leader(self) -> Operation[Leader | None]:
        """The leader now, None without one. Raises ClusterUnavailable."""
        return LeaderObserver(self._queue).next()

    @stream_method
    def observe(self) -> LeaderObserver:
        """The leader now, and then whenever it changes; None stands for nobody.

        One that leads only for a moment may be left out. Raises ClusterUnavailable at first only.
        """
        return LeaderObserver(self._queue)

    async def _begin(self) -> None: ...


class Lock(Blocking, BaseLock):
    lost: threading.Event


class AsyncLock(Asynchronous, BaseLock):
    lost: asyncio.Event


class Election(BaseElection, Lock): ...


class AsyncElection(BaseElection, AsyncLock): ...
