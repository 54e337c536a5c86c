"""`Watch` and `AsyncWatch`, the iterators over events.

They wrap any `EventSource`: a watcher of keys, an observer of an election, or a streamed body.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast

from vard_http.client.compat import renamed_keywords
from vard_http.client.runtime.methods import DualMethod, coroutine_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource, wait_for
from vard_http.client.transport.connections import Connections, Executor, run_operation
from vard_http.client.transport.exchange import Operation
from vard_http.client.watching import BaseWatcher

P = ParamSpec("P")
Item = TypeVar("Item")
Item_co = TypeVar("Item_co", covariant=True)


class EventSource(Protocol[Item_co]):
    """Produces items one at a time, each by an `Operation`."""

    def start(self) -> Operation[None]:
        """Prepares the source. It is called once, before `next`."""

    def next(self) -> Operation[Item_co]:
        """Returns the next item, however long that takes."""


class Stream(ClientResource, Generic[Item]):
    """Yields items until it is closed. Only one task or thread at a time may iterate."""

    @renamed_keywords(told="source")
    def __init__(self, source: EventSource[Item], connections: Connections) -> None:
        self._source = source
        self._executor = Executor(connections)
        self._loop: asyncio.AbstractEventLoop | None = None
        """The loop on which the source was started, or None before that."""
        self._closed = False
        self._waiter: asyncio.Task[Any] | None = None

    def __del__(self) -> None:
        # The garbage collector can run in any thread, but the connection belongs to the loop.
        if self._loop is not None and not (self._closed or self._loop.is_closed()):
            self._loop.call_soon_threadsafe(self._executor.close)

    @property
    def index(self) -> int:
        """Returns the etcd index or revision up to which a watch of keys has yielded all events."""
        return cast(BaseWatcher[Item], self._source).after

    @coroutine_method
    async def close(self) -> None:
        """Ends the iteration, even if another task or thread is waiting for the next item."""
        await self._end()

    async def _begin(self) -> None:
        if self._loop is None:
            await run_operation(self._source.start(), self._executor)
            self._loop = asyncio.get_running_loop()

    async def _next(self) -> Item:
        if self._closed:
            raise StopAsyncIteration
        self._waiter = asyncio.current_task()
        try:
            await self._begin()
            return await run_operation(self._source.next(), self._executor)
        except BaseException as error:
            self._executor.close()
            if not (self._closed and isinstance(error, asyncio.CancelledError)):
                raise
            # `close` cancelled this task only to wake it, so the task itself must carry on.
            assert self._waiter is not None
            self._waiter.uncancel()
            raise StopAsyncIteration from None
        finally:
            self._waiter = None

    async def _end(self) -> None:
        self._closed = True
        if self._waiter is not None:
            self._waiter.cancel()
        self._executor.close()


class Watch(Blocking, Stream[Item], Iterator[Item]):
    """An iterator that blocks until the next item. Any thread may `close` it."""

    @renamed_keywords(told="source")
    def __init__(self, source: EventSource[Item], connections: Connections) -> None:
        super().__init__(source, connections)
        wait_for(self._begin())

    def __next__(self) -> Item:
        try:
            return wait_for(self._next())
        except StopAsyncIteration:
            raise StopIteration from None


class AsyncWatch(Asynchronous, Stream[Item], AsyncIterator[Item]):
    """An async iterator. It starts at `async with`, or else when first awaited."""

    async def __anext__(self) -> Item:
        return await self._next()


@renamed_keywords(stated="function")
def stream_method(
    function: Callable[Concatenate[Any, P], EventSource[Item]],
) -> DualMethod[P, Watch[Item], AsyncWatch[Item]]:
    """Returns a method that wraps the source from `function` in a `Watch` or an `AsyncWatch`."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        watch_class = Watch if isinstance(self, Blocking) else AsyncWatch
        return watch_class(function(self, *args, **kwargs), self._connections)

    return DualMethod(method, function, "Watch")
