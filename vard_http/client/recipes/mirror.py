"""`client.mirror`, a local copy of a directory that a watch updates."""

from __future__ import annotations

import asyncio
from collections.abc import ItemsView, Iterator, Mapping, ValuesView

from vard_http.client.recipes.queueing import retry_while_unavailable
from vard_http.client.runtime.methods import coroutine_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport.exchange import Operation


class BaseMirror(ClientResource, Mapping[str, str]):
    """Presents the keys below a directory as a mapping: `with client.mirror("/config") as config:`.

    `config["colour"]` is the value of `/config/colour`, as a string. Reading it sends no request.
    The mirror follows the cluster, also across lost connections and lost events; `wait` waits for
    a change.
    """

    def __init__(self, client: ClientResource, directory: str) -> None:
        super().__init__(client)
        self._prefix = self._key_api.prefix(directory)
        self._values: dict[str, str] = {}
        self._changed = asyncio.Event()
        self.revision = 0
        """The mirror reflects all changes up to this revision (in v2, this etcd index)."""

    def __getitem__(self, key: str) -> str:
        return self._values[key]

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._values))  # a copy, because the watch updates the dict concurrently

    def __len__(self) -> int:
        return len(self._values)

    def items(self) -> ItemsView[str, str]:
        """Returns a snapshot of the keys and values, which later changes do not affect."""
        return self._values.copy().items()

    def values(self) -> ValuesView[str]:
        """Returns a snapshot of the values, which later changes do not affect."""
        return self._values.copy().values()

    @coroutine_method
    async def wait(self) -> None:
        """Waits until something has changed since the last `wait`, or since the mirror started.

        Raises the cluster's error if the watch has failed, as when read permission was revoked.
        """
        await self._changed.wait()
        if self._task.done():
            self._task.result()  # raises the error that ended the task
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
        """Applies events one by one, and reloads everything when one does not describe a key."""
        while True:
            watch = self._key_api.watch(self._prefix, self.revision)
            while (node := (yield from self._key_api.change(watch))) is not None:
                name = node.key[len(self._prefix) :]
                if node.value is None:
                    self._values.pop(name, None)
                elif node.key.startswith(self._prefix):  # false if a file replaced the directory
                    self._values[name] = node.value
                self.revision = watch.after
                self._changed.set()
            yield from retry_while_unavailable(self._load)
            self._changed.set()


class Mirror(Blocking, BaseMirror):
    __doc__ = BaseMirror.__doc__


class AsyncMirror(Asynchronous, BaseMirror):
    """A `Mirror` for `async with`, whose `wait` is awaited."""
