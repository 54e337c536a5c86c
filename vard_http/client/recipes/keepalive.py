"""`client.keep`, which refreshes a key's TTL in the background."""

import contextlib
from functools import partial

from vard_http.client.errors import ClientError, KeyNotFound
from vard_http.client.key_api import Lease
from vard_http.client.recipes.own_key import OwnKey, now
from vard_http.client.recipes.queueing import retry_while_unavailable
from vard_http.client.requests import Data, raw
from vard_http.client.runtime._tasks import BackgroundTasks, ExitCleanup
from vard_http.client.runtime.methods import operation_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport.exchange import Operation, Pause
from vard_http.client.transport.scheduling import REFRESHES_PER_TTL


class BaseKeepAlive(ClientResource):
    """Keeps a key alive during a block: `with client.keep(key, value, ttl=10):`, or `async with`.

    If the process dies, the key expires after `ttl` seconds. If the key is lost, because no member
    was reachable for that long or another client deleted it, it is written again. After a fork,
    only the parent renews and deletes the key.
    """

    def __init__(self, client: ClientResource, key: Data, value: Data, ttl: int) -> None:
        super().__init__(client)
        self._key = OwnKey(self._key_api, _to_str(key), Lease(ttl), self._connections.timeout)
        self._value = _to_str(value)
        self._tasks: BackgroundTasks | None = None
        self._exit_cleanup: ExitCleanup
        self._wanted_writes = 0
        """Counts the reasons to write the key: each new value, and each loss."""
        self._done_writes = 0
        """Is what `_wanted_writes` was when the latest successful write was sent."""
        self._created_index: int | None = None
        """The index at which the written key was created, if this user may read that."""

    @operation_method
    def set(self, value: Data) -> Operation[None]:
        """Changes the key's value. If that raises, the write is retried in the background.

        After the block, it writes nothing.
        """
        self._value = _to_str(value)
        self._wanted_writes += 1
        yield from self._write()

    async def _begin(self) -> None:
        await self._execute(self._open())

    async def _end(self) -> None:
        tasks, self._tasks = self._tasks, None
        if tasks is not None and not tasks.are_inherited:
            tasks.cancel()
            await self._execute(self._remove())

    def _open(self) -> Operation[None]:
        key = self._key
        self._key = OwnKey(self._key_api, key.name, Lease(key.lease.ttl), self._connections.timeout)
        self._exit_cleanup = ExitCleanup(self._end)
        self._wanted_writes += 1
        try:
            yield from self._write()
            self._tasks = BackgroundTasks(self._execute(self._refresh_forever()))
        finally:
            if self._tasks is None:  # it failed or was interrupted
                yield from self._remove()

    def _remove(self) -> Operation[None]:
        self._exit_cleanup.cancel()
        return self._key.remove()

    def _write(self) -> Operation[None]:
        """Writes the latest value, unless that was done.

        Each write is conditional, so one that a member has delayed cannot replace a later value.
        A user who may only write the key cannot have that.
        """
        key_api, key = self._key_api, self._key
        while self._done_writes < self._wanted_writes and not key.is_removed:
            try:
                old = yield from key.ask(partial(key_api.get, key.name))
                write = partial(key_api.replace, old=old)
            except ClientError as error:
                if not key_api.is_denied(error):
                    raise
                write = None
            wanted = self._wanted_writes  # `set` may raise it while the write is in flight
            arguments = (key.name, self._value, key.lease)
            created_index = yield from key.write(partial(write or key_api.write, *arguments))
            if key.is_removed:  # The block has ended during another task's `set`.
                yield from key.remove()
            elif (created_index is not None or write is None) and wanted > self._done_writes:
                self._done_writes = wanted
                self._created_index = created_index

    def _refresh_forever(self) -> Operation[None]:
        interval = self._key.lease.ttl / REFRESHES_PER_TTL
        due = self._key.refresh_due
        while True:
            yield Pause(max(due - now(), 0.0))
            due = now() + interval
            with contextlib.suppress(ClientError):
                yield from retry_while_unavailable(self._refresh)

    def _refresh(self) -> Operation[None]:
        try:
            created_index = yield from self._key.refresh()
        except KeyNotFound:
            self._wanted_writes += 1
        except ClientError as error:
            if not self._key_api.is_denied(error):  # v3 renews the lease without reading the key.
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
