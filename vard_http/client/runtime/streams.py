"""`Watch` and `AsyncWatch`, the iterators over events.

They wrap any `EventSource`: a watcher of keys, an observer of an election, or a streamed body.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from typing import Any, Concatenate, Protocol, cast

from vard_http.client.runtime.methods import DualMethod, coroutine_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource, wait_for
from vard_http.client.transport.connections import Connections, Executor, run_operation
from vard_http.client.transport.exchange import Operation
from vard_http.client.watching import BaseWatcher


class EventSource[Item](Protocol):
    """Produces items one at a time, each by an `Operation`."""

    def start(self) -> Operation[None]:
        """Prepares the source. It is called once, before `next`."""

    def next(self) -> Operation[Item]:
        """Returns the next item, however long that takes."""


class _Reader[Item]:
    """Runs a source in a task, and keeps each item until it is taken.

    The task does not refer to the stream, so that a stream which is dropped can end it.
    """

    def __init__(self, source: EventSource[Item], connections: Connections) -> None:
        self._source = source
        self._connections = connections
        self._executor = Executor(connections)
        self.loop: asyncio.AbstractEventLoop | None = None
        """The loop to which the executor's connections and the task belong."""
        self._is_started = False
        self._fetching: asyncio.Future[Item] | None = None
        self._index_before_item = -1

    @property
    def index(self) -> int:
        """Returns the position of a watcher, without the item that has yet to be taken."""
        index = cast(BaseWatcher[Item], self._source).after
        fetching = self._fetching  # read once, because another thread may replace it
        return self._index_before_item if fetching and fetching.done() else index

    def watcher_with_queue(self) -> BaseWatcher[Item] | None:
        """Returns the source, if the next item is in its queue and no task uses it."""
        source = self._source
        is_idle = self._fetching is None
        return source if is_idle and isinstance(source, BaseWatcher) and source.queue else None

    async def start(self) -> None:
        """Starts the source, unless that was done before."""
        self._adopt_running_loop()
        if not self._is_started:
            await run_operation(self._source.start(), self._executor)
            self._is_started = True

    async def fetch(self) -> None:
        """Waits until `take` has an item or an error, or until `close`."""
        self._adopt_running_loop()
        if self._fetching is None:
            self._fetching = self._begin_fetching()
        if not self._fetching.done():
            await asyncio.wait([self._fetching])

    def take(self) -> Item:
        """Returns the fetched item, or raises the source's error."""
        assert self._fetching is not None, "only one task or thread at a time may iterate"
        fetched, self._fetching = self._fetching, None
        return fetched.result()

    async def put_back(self, item: Item) -> None:
        """Makes the item that was just taken the next one again."""
        self._fetching = _completed(item)

    def close(self) -> None:
        """Ends the task, and closes the connection."""
        self._adopt_running_loop()
        if self._fetching is not None:
            self._fetching.cancel()
        self._executor.close()

    def _begin_fetching(self) -> asyncio.Future[Item]:
        """Returns the future of the next item. One that has already arrived needs no task."""
        operation = self._read()
        try:
            step = next(operation)
        except StopIteration as end:
            return _completed(end.value)
        except BaseException:
            self._executor.close()
            raise
        task = asyncio.create_task(run_operation(operation, self._executor, step))
        task.add_done_callback(partial(_close_unless_succeeded, self._executor))
        return task

    def _read(self) -> Operation[Item]:
        if not self._is_started:
            yield from self._source.start()
            self._is_started = True
        if isinstance(self._source, BaseWatcher):
            self._index_before_item = self._source.after
        return (yield from self._source.next())

    def _adopt_running_loop(self) -> None:
        """Forgets what belongs to another loop, which may be that of a fork's parent.

        A watcher then finds that nothing is open, and resumes as after a broken connection.
        """
        loop = asyncio.get_running_loop()
        if self.loop is loop:
            return
        self.loop = loop
        self._executor = Executor(self._connections)
        if self._fetching and (not self._fetching.done() or self._fetching.cancelled()):
            self._fetching = None


def _completed[Item](item: Item) -> asyncio.Future[Item]:
    future = asyncio.get_running_loop().create_future()
    future.set_result(item)
    return future


def _close_unless_succeeded(executor: Executor, task: asyncio.Task[Any]) -> None:
    # Retrieving the error also keeps asyncio from logging one that nobody takes.
    if task.cancelled() or task.exception() is not None:
        executor.close()


class Stream[Item](ClientResource):
    """Yields items until it is closed. Only one task or thread at a time may iterate.

    A task of its own fetches each item. So a caller that stops waiting, as after a timeout, loses
    neither the item nor the connection, and a failover goes on without it.
    """

    def __init__(self, source: EventSource[Item], connections: Connections) -> None:
        self._connections = connections
        self._reader = _Reader(source, connections)
        self._closed = False

    def __del__(self) -> None:
        # The garbage collector can run in any thread, but the connection belongs to the loop.
        loop = self._reader.loop
        if loop is not None and not (self._closed or loop.is_closed()):
            loop.call_soon_threadsafe(self._reader.close)

    @property
    def index(self) -> int:
        """Returns the etcd index or revision up to which a watch of keys has yielded all events."""
        return self._reader.index

    @coroutine_method
    async def close(self) -> None:
        """Ends the iteration, even if another task or thread is waiting for the next item."""
        await self._end()

    async def _begin(self) -> None:
        await self._reader.start()

    async def _next(self) -> Item:
        if not self._closed:
            await self._reader.fetch()
        if self._closed:
            raise StopAsyncIteration
        return self._reader.take()

    async def _end(self) -> None:
        self._closed = True
        self._reader.close()


class Watch[Item](Blocking, Stream[Item], Iterator[Item]):
    """An iterator that blocks until the next item. Any thread may `close` it."""

    def __init__(self, source: EventSource[Item], connections: Connections) -> None:
        super().__init__(source, connections)
        wait_for(self._begin())

    def __next__(self) -> Item:
        # A change of threads would take longer than all other work for an event.
        if not self._closed and (watcher := self._reader.watcher_with_queue()):
            return watcher.take_queued()
        try:
            return wait_for(self._next(), undo=self._reader.put_back)
        except StopAsyncIteration:
            raise StopIteration from None

    def _batches(self) -> Iterator[list[Item]]:
        """Yields the items in lists, each of which has all that arrived together."""
        for item in self:
            batch = [item]
            if watcher := self._reader.watcher_with_queue():
                batch += [watcher.take_queued() for _ in range(len(watcher.queue))]
            yield batch


class AsyncWatch[Item](Asynchronous, Stream[Item], AsyncIterator[Item]):
    """An async iterator. It starts at `async with`, or else when first awaited."""

    async def __anext__(self) -> Item:
        return await self._next()


def stream_method[**P, Item](
    function: Callable[Concatenate[Any, P], EventSource[Item]],
) -> DualMethod[P, Watch[Item], AsyncWatch[Item]]:
    """Returns a method that wraps the source from `function` in a `Watch` or an `AsyncWatch`."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        watch_class = Watch if isinstance(self, Blocking) else AsyncWatch
        return watch_class(function(self, *args, **kwargs), self._connections)

    return DualMethod(method, function, "Watch")
