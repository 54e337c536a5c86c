"""Two faces for everything: what is written once, as coroutines, is awaited or waited for.

Blocking objects run their coroutines in one event loop, in a thread of its own, that all of a
process share.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import os
import queue
import re
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import CancelledError
from types import MethodType
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, Self, TypeVar, cast, overload

from vard_http.client.connections import Connections, Executor, run
from vard_http.client.exchange import Operation
from vard_http.client.key_api import KeyApi
from vard_http.client.requests import Call
from vard_http.client.watching import BaseWatcher

P = ParamSpec("P")
T = TypeVar("T")
A = TypeVar("A")
Item = TypeVar("Item")
Item_co = TypeVar("Item_co", covariant=True)

SIGNAL_CHECK_INTERVAL_SECONDS = 0.2
"""Waits wake up this often, or a signal that came just before or to another thread is missed."""

_starting = threading.Lock()
_loops: dict[int, asyncio.AbstractEventLoop] = {}
"""By process. That of a parent is kept: to close it would close what the parent listens to."""


def _loop() -> asyncio.AbstractEventLoop:
    with _starting:
        found = _loops.get(os.getpid())
        if found is None:
            found = asyncio.new_event_loop()
            threading.Thread(target=found.run_forever, name="vard_http.client", daemon=True).start()
            _loops[os.getpid()] = found
        return found


def wait_for(coroutine: Coroutine[Any, Any, T]) -> T:
    """The result of a coroutine. If this thread is interrupted, its end is waited for, too."""
    tasks: list[asyncio.Task[T]] = []
    # A queue, because Ctrl-C can leave the lock of a concurrent.futures.Future held.
    ended: queue.SimpleQueue[object] = queue.SimpleQueue()

    def begin() -> None:
        tasks.append(asyncio.create_task(coroutine))
        tasks[0].add_done_callback(ended.put)

    async def end() -> None:
        if tasks:
            tasks[0].cancel()
            await asyncio.gather(tasks[0], return_exceptions=True)
        else:
            coroutine.close()

    try:
        _loop().call_soon_threadsafe(begin)
        while not (tasks and tasks[0].done()):
            with contextlib.suppress(queue.Empty):
                ended.get(timeout=SIGNAL_CHECK_INTERVAL_SECONDS)
    except BaseException:
        # Only the loop, which does things in the order it was asked, knows whether it has begun.
        asyncio.run_coroutine_threadsafe(end(), _loop()).result()
        raise
    if tasks[0].cancelled():
        raise CancelledError  # asyncio's own is no Exception, and callers would not catch it
    return tasks[0].result()


class ClientResource:
    """What both faces are of: an object that may have something to do at the ends of `with`."""

    def __init__(self, client: ClientResource) -> None:
        self._connections: Connections = client._connections
        self._key_api: KeyApi = client._key_api

    async def _execute(self, operation: Operation[T]) -> T:
        with contextlib.closing(Executor(self._connections)) as line:
            return await run(operation, line)

    async def _begin(self) -> None: ...

    async def _end(self) -> None: ...

    async def _exit_block(self, failed: bool) -> None:
        """Called at the end of `with`; `failed` says whether by an exception."""
        await self._end()


class Asynchronous(ClientResource):
    _new_event = asyncio.Event

    def _run(self, coroutine: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        return coroutine

    async def __aenter__(self) -> Self:
        await self._begin()
        return self

    async def __aexit__(self, error: object, *_: object) -> None:
        await self._exit_block(error is not None)


class Blocking(ClientResource):
    _new_event = threading.Event

    def _run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        return wait_for(coroutine)

    def __enter__(self) -> Self:
        wait_for(self._begin())
        return self

    def __exit__(self, error: object, *_: object) -> None:
        wait_for(self._exit_block(error is not None))


class DualMethod(Generic[P, T, A]):
    """A method that returns T of a blocking object, and A of an asynchronous one."""

    def __init__(self, method: Callable[..., Any], stated: Any, result: str = "") -> None:
        """`help` shows it with the parameters of `stated`, and its result or `result`."""
        functools.update_wrapper(method, stated, updated=())
        method.__doc__ = inspect.getdoc(stated)
        shown = inspect.signature(stated)
        this = inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)
        others = [each for name, each in shown.parameters.items() if name not in ("self", "client")]
        returned = str(shown.return_annotation)
        result = result or re.sub(r"^(Call|Operation)\[(.*)\]$", r"\2", returned)
        method.__signature__ = inspect.Signature(  # type: ignore[attr-defined]  # for help()
            [this, *others], return_annotation=result
        )
        self._method = method

    @overload
    def __get__(self, owner: None, kind: object) -> Callable[..., Any]: ...

    @overload
    def __get__(self, owner: Blocking, kind: object) -> Callable[P, T]: ...

    @overload
    def __get__(self, owner: Asynchronous, kind: object) -> Callable[P, A]: ...

    def __get__(self, owner: Any, kind: object) -> Any:
        return self._method if owner is None else MethodType(self._method, owner)


AwaitableMethod = DualMethod[P, T, Coroutine[Any, Any, T]]


def coroutine_method(
    stated: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> AwaitableMethod[P, T]:
    """The method that a coroutine function is."""
    return DualMethod(
        lambda self, /, *args, **named: self._run(stated(self, *args, **named)), stated
    )


def call_method(stated: Callable[P, Call[T]]) -> AwaitableMethod[P, T]:
    """A client's method that makes the call which a function describes."""
    return DualMethod(lambda self, /, *args, **named: self.call(stated(*args, **named)), stated)


def operation_method(stated: Callable[Concatenate[Any, P], Operation[T]]) -> AwaitableMethod[P, T]:
    """A method that carries out an operation of its object."""

    def method(self: Any, /, *args: P.args, **named: P.kwargs) -> Any:
        return self._run(self._execute(stated(self, *args, **named)))

    return DualMethod(method, stated)


def factory_method(
    blocking: Callable[Concatenate[Any, P], T], other: type[A]
) -> DualMethod[P, T, A]:
    """A client's method that makes an object with the client's own face."""

    def method(self: Any, /, *args: P.args, **named: P.kwargs) -> Any:
        kind: Any = blocking if isinstance(self, Blocking) else other
        return kind(self, *args, **named)

    return DualMethod(method, blocking, blocking.__name__)


def stream_method(
    stated: Callable[Concatenate[Any, P], EventSource[T]],
) -> DualMethod[P, Watch[T], AsyncWatch[T]]:
    """A method whose items are for `for`, or for `async for`."""

    def method(self: Any, /, *args: P.args, **named: P.kwargs) -> Any:
        kind = Watch if isinstance(self, Blocking) else AsyncWatch
        return kind(stated(self, *args, **named), self._connections)

    return DualMethod(method, stated, "Watch")


class EventSource(Protocol[Item_co]):
    """What tells items by operations, one after the other."""

    def start(self) -> Operation[None]:
        """Called once, first."""

    def next(self) -> Operation[Item_co]:
        """The next item, however long it takes."""


class Stream(ClientResource, Generic[Item]):
    """Items that are told, until `close`. One task or thread at a time may wait for them."""

    def __init__(self, told: EventSource[Item], connections: Connections) -> None:
        self._told = told
        self._line = Executor(connections)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._closed = False
        self._waiting: asyncio.Task[Any] | None = None

    def __del__(self) -> None:
        if self._loop is not None and not (self._closed or self._loop.is_closed()):
            self._loop.call_soon_threadsafe(self._line.close)

    @property
    def index(self) -> int:
        """Of a watch of keys: up to which etcd index, or revision, every event has been told."""
        return cast(BaseWatcher[Item], self._told).after

    @coroutine_method
    async def close(self) -> None:
        """End it, also for who waits for the next item."""
        await self._end()

    async def _begin(self) -> None:
        if self._loop is None:
            await run(self._told.start(), self._line)
            self._loop = asyncio.get_running_loop()

    async def _next(self) -> Item:
        if self._closed:
            raise StopAsyncIteration
        self._waiting = asyncio.current_task()
        try:
            await self._begin()
            return await run(self._told.next(), self._line)
        except BaseException as error:
            self._line.close()
            if not (self._closed and isinstance(error, asyncio.CancelledError)):
                raise
            assert self._waiting is not None
            self._waiting.uncancel()
            raise StopAsyncIteration from None
        finally:
            self._waiting = None

    async def _end(self) -> None:
        self._closed = True
        if self._waiting is not None:
            self._waiting.cancel()
        self._line.close()


class Watch(Blocking, Stream[Item], Iterator[Item]):
    """What comes next is waited for; `close` ends it, also from another thread."""

    def __init__(self, told: EventSource[Item], connections: Connections) -> None:
        super().__init__(told, connections)
        wait_for(self._begin())

    def __next__(self) -> Item:
        try:
            return wait_for(self._next())
        except StopAsyncIteration:
            raise StopIteration from None


class AsyncWatch(Asynchronous, Stream[Item], AsyncIterator[Item]):
    """What comes next is awaited. It begins at `async with`, or else with the first item."""

    async def __anext__(self) -> Item:
        return await self._next()
