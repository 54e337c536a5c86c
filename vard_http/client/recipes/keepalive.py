"""`client.keep`, which refreshes a key's TTL in the background."""

from __future__ import annotations

import contextlib

from vard_http.client.errors import ClientError, KeyNotFound
from vard_http.client.key_api import Lease
from vard_http.client.recipes.queueing import REFRESHES_PER_TTL, retry_while_unavailable
from vard_http.client.requests import Data, raw
from vard_http.client.runtime._tasks import BackgroundTasks
from vard_http.client.runtime.methods import operation_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport.exchange import Operation, Pause


class BaseKeepAlive(ClientResource):
    """Keeps a key alive during a block: `with client.keep(key, value, ttl=10):`, or `async with`.

    If the process dies, the key expires after `ttl` seconds. If the key is lost, because no member
    was reachable for that long or another client deleted it, it is written again. After a fork,
    only the parent renews and deletes the key.
    """

    def __init__(self, client: ClientResource, key: Data, value: Data, ttl: int) -> None:
        super().__init__(client)
        self._key = _to_str(key)
        self._value = _to_str(value)
        self._lease = Lease(ttl)
        self._tasks: BackgroundTasks | None = None
        self._wanted_writes = 0
        """Counts the reasons to write the key: each new value, and each loss."""
        self._done_writes = 0
        """Is what `_wanted_writes` was when the latest successful write was sent."""
        self._created_index: int | None = None
        """The index at which the written key was created, if this user may read that."""

    @operation_method
    def set(self, value: Data) -> Operation[None]:
        """Changes the key's value. If that raises, the write is retried in the background."""
        self._value = _to_str(value)
        self._wanted_writes += 1
        yield from self._write()

    async def _begin(self) -> None:
        self._wanted_writes += 1
        await self._execute(self._write())
        self._tasks = BackgroundTasks(self._execute(self._refresh_forever()))

    async def _end(self) -> None:
        tasks, self._tasks = self._tasks, None
        if tasks is None or tasks.are_inherited:
            return
        tasks.cancel()
        with contextlib.suppress(ClientError):  # the key expires anyway
            await self._execute(self._key_api.remove(self._key, self._lease))

    def _write(self) -> Operation[None]:
        """Writes the latest value, unless that was done.

        Each write is conditional, so one that a member has delayed cannot replace a later value.
        """
        key_api = self._key_api
        while self._done_writes < self._wanted_writes:
            try:
                old = yield from key_api.get(self._key)
            except ClientError as error:
                if not key_api.is_denied(error):
                    raise
                yield from self._write_without_reading()
                continue
            wanted = self._wanted_writes  # `set` may raise it while the write is in flight
            created_index = yield from key_api.replace(self._key, self._value, self._lease, old)
            if created_index is not None and wanted > self._done_writes:
                self._done_writes = wanted
                self._created_index = created_index

    def _write_without_reading(self) -> Operation[None]:
        """Is for a user who may only write the key, and so cannot make that conditional."""
        wanted = self._wanted_writes
        yield from self._key_api.write(self._key, self._value, self._lease)
        self._done_writes = max(self._done_writes, wanted)
        self._created_index = None

    def _refresh_forever(self) -> Operation[None]:
        while True:
            yield Pause(self._lease.ttl / REFRESHES_PER_TTL)
            with contextlib.suppress(ClientError):
                yield from retry_while_unavailable(self._refresh)

    def _refresh(self) -> Operation[None]:
        timeout = self._lease.ttl / REFRESHES_PER_TTL
        try:
            created_index = yield from self._key_api.refresh(self._key, self._lease, timeout)
        except KeyNotFound:
            self._wanted_writes += 1
        except ClientError as error:
            if not self._key_api.is_denied(error):  # v3 renews the lease before it reads the key.
                raise
        else:
            if self._created_index not in (None, created_index):
                self._wanted_writes += 1  # A delayed write may have created it again.
        yield from self._write()


class KeepAlive(Blocking, BaseKeepAlive):
    __doc__ = BaseKeepAlive.__doc__


class AsyncKeepAlive(Asynchronous, BaseKeepAlive):
    """A `KeepAlive` for `async with`, whose methods are awaited."""


def _to_str(data: Data) -> str:
    return raw(data).decode(errors="surrogateescape")
