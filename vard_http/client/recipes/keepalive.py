"""`client.keep`, which refreshes a key's TTL in the background."""

from __future__ import annotations

import asyncio
import contextlib

from vard_http.client.errors import ClientError, KeyNotFound
from vard_http.client.key_api import Lease
from vard_http.client.recipes.queueing import REFRESHES_PER_TTL, retry_while_unavailable
from vard_http.client.requests import Data, raw
from vard_http.client.runtime.methods import operation_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport.exchange import Operation, Pause


class BaseKeepAlive(ClientResource):
    """Keeps a key alive during a block: `with client.keep(key, value, ttl=10):`, or `async with`.

    If the process dies, the key expires after `ttl` seconds. If the key is lost, because no member
    was reachable for that long or another client deleted it, it is written again.
    """

    def __init__(self, client: ClientResource, key: Data, value: Data, ttl: int) -> None:
        super().__init__(client)
        self._key = _to_str(key)
        self._value = _to_str(value)
        self._lease = Lease(ttl)
        self._written: str | None = None
        """The value that the cluster is known to have, or None if that is uncertain."""

    @operation_method
    def set(self, value: Data) -> Operation[None]:
        """Changes the key's value. If that raises, the write is retried in the background."""
        self._value = _to_str(value)
        return self._write()

    async def _begin(self) -> None:
        await self._execute(self._write())
        self._task = asyncio.create_task(self._execute(self._refresh_forever()))

    async def _end(self) -> None:
        self._task.cancel()
        with contextlib.suppress(ClientError):  # the key expires anyway
            await self._execute(self._key_api.remove(self._key, self._lease))

    def _write(self) -> Operation[None]:
        self._written = None
        value = self._value  # `set` may change it while the write is in flight
        yield from self._key_api.write(self._key, value, self._lease)
        self._written = value

    def _refresh_forever(self) -> Operation[None]:
        while True:
            yield Pause(self._lease.ttl / REFRESHES_PER_TTL)
            with contextlib.suppress(ClientError):
                yield from retry_while_unavailable(self._refresh)

    def _refresh(self) -> Operation[None]:
        timeout = self._lease.ttl / REFRESHES_PER_TTL
        try:
            yield from self._key_api.refresh(self._key, self._lease, timeout)
        except KeyNotFound:
            self._written = None
        if self._written != self._value:
            yield from self._write()


class KeepAlive(Blocking, BaseKeepAlive):
    __doc__ = BaseKeepAlive.__doc__


class AsyncKeepAlive(Asynchronous, BaseKeepAlive):
    """A `KeepAlive` for `async with`, whose methods are awaited."""


def _to_str(data: Data) -> str:
    return raw(data).decode(errors="surrogateescape")
