"""What goes on in the background for the length of a `with` block: kept keys and mirrors."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import ItemsView, Iterator, Mapping, ValuesView

from vard_http.client.errors import ClientError, KeyNotFound
from vard_http.client.exchange import Operation, Pause
from vard_http.client.key_api import Lease
from vard_http.client.queueing import retry_while_unavailable
from vard_http.client.requests import Data, raw
from vard_http.client.sync import (
    Asynchronous,
    Blocking,
    ClientResource,
    coroutine_method,
    operation_method,
)


class BaseKeepAlive(ClientResource):
    """A key that exists while we do: `with client.keep(key, value, ttl=10):`, or `async with`.

    When we die it goes after `ttl` seconds. If it was lost, because no member could be reached for
    so long or somebody deleted it, it is written again.
    """

    def __init__(self, client: ClientResource, key: Data, value: Data, ttl: int) -> None:
        super().__init__(client)
        self._key, self._value = _text(key), _text(value)
        self._lease = Lease(ttl)
        self._written: str | None = None

    @operation_method
    def set(self, value: Data) -> Operation[None]:
        """Give the key another value. If that raises, it is tried again in the background."""
        self._value = _text(value)
        return self._write()

    async def _begin(self) -> None:
        await self._execute(self._write())
        self._task = asyncio.create_task(self._execute(self._keep()))

    async def _end(self) -> None:
        self._task.cancel()
        with contextlib.suppress(ClientError):  # it goes with its time
            await self._execute(self._key_api.remove(self._key, self._lease))

    def _write(self) -> Operation[None]:
        self._written, value = None, self._value
        yield from self._key_api.write(self._key, value, self._lease)
        self._written = value

    def _keep(self) -> Operation[None]:
        while True:
            yield Pause(self._lease.ttl / 3)
            with contextlib.suppress(ClientError):
                yield from retry_while_unavailable(self._refresh)

    def _refresh(self) -> Operation[None]:
        try:
            yield from self._key_api.refresh(self._key, self._lease, self._lease.ttl / 3)
        except KeyNotFound:
            self._written = None
        if self._written != self._value:
            yield from self._write()


def _text(data: Data) -> str:
    return raw(data).decode(errors="surrogateescape")


class BaseMirror(ClientResource, Mapping[str, str]):
    """The keys below a directory as a mapping: `with client.mirror("/config") as config:`.

    `config["colour"]` is the value of `/config/colour`, as text. It follows the cluster, also over
    lost connections and lost events, and is read without asking anybody; `wait` for changes.
    """

    def __init__(self, client: ClientResource, directory: str) -> None:
        super().__init__(client)
        self._prefix = self._key_api.prefix(directory)
        self._values: dict[str, str] = {}
        self._changed = asyncio.Event()
        self.revision = 0
        """Up to which it shows all changes; of v2, an etcd index."""

    def __getitem__(self, key: str) -> str:
        return self._values[key]

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._values))  # others may go on meanwhile

    def __len__(self) -> int:
        return len(self._values)

    def items(self) -> ItemsView[str, str]:
        """Those of this moment, whatever changes while they are gone through."""
        return self._values.copy().items()

    def values(self) -> ValuesView[str]:
        """Those of this moment."""
        return self._values.copy().values()

    @coroutine_method
    async def wait(self) -> None:
        """Wait until something has changed since the last `wait`, or since the beginning.

        Raises what the cluster refuses with, such as when the right to read was taken away.
        """
        await self._changed.wait()
        if self._task.done():
            self._task.result()
        self._changed.clear()

    async def _begin(self) -> None:
        await self._execute(self._load())
        self._task = asyncio.create_task(self._execute(self._follow()))
        self._task.add_done_callback(lambda task: self._changed.set())

    async def _end(self) -> None:
        self._task.cancel()

    def _load(self) -> Operation[None]:
        nodes, revision = yield from self._key_api.read(self._prefix, deep=True)
        self._values = {node.key[len(self._prefix) :]: node.value or "" for node in nodes}
        self.revision = revision

    def _follow(self) -> Operation[None]:
        while True:
            watch = self._key_api.watch(self._prefix, self.revision)
            while (node := (yield from self._key_api.change(watch))) is not None:
                name = node.key[len(self._prefix) :]
                if node.value is None:
                    self._values.pop(name, None)
                elif node.key.startswith(self._prefix):  # not a file in place of the directory
                    self._values[name] = node.value
                self.revision = watch.after
                self._changed.set()
            yield from retry_while_unavailable(self._load)
            self._changed.set()


class Kept(Blocking, BaseKeepAlive): ...


class AsyncKept(Asynchronous, BaseKeepAlive): ...


class Mirror(Blocking, BaseMirror): ...


class AsyncMirror(Asynchronous, BaseMirror): ...
