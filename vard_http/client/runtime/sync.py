"""Lets one asyncio implementation serve both the blocking and the async API.

Clients, locks, watches and transactions are written once, as coroutines on a `ClientResource`. The
mixin `Asynchronous` hands those coroutines to the caller. The mixin `Blocking` runs them on an
event loop in a background thread, which the whole process shares, and waits for the result.
"""

import asyncio
import atexit
import contextlib
import os
import queue
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import CancelledError
from typing import Any, Self

from vard_http._util import threads
from vard_http.client.key_api import KeyApi
from vard_http.client.transport.connections import Connections, Executor
from vard_http.client.transport.exchange import Operation

SIGNAL_CHECK_INTERVAL_SECONDS = 0.2
"""A blocking wait wakes up this often. Otherwise it would miss a signal that arrived just before
the wait began, or that was delivered to another thread."""

_loops: dict[int, asyncio.AbstractEventLoop] = {}
"""Maps process IDs to background loops. After a fork the parent's loop stays in here, because
closing it would also unregister the sockets that the parent is polling."""


def _background_loop() -> asyncio.AbstractEventLoop:
    """Returns this process's background event loop, starting its thread on first use.

    It takes no lock, since a fork could leave that held by a thread which the child lacks.
    """
    if (loop := _loops.get(os.getpid())) is not None:
        return loop
    loop = asyncio.new_event_loop()
    threads.Thread(
        target=_run_and_close, args=(loop,), name="vard_http.client", daemon=True
    ).start()
    shared = _loops.setdefault(os.getpid(), loop)
    if shared is not loop:  # another thread was faster
        loop.call_soon_threadsafe(loop.stop)
    return shared


def _run_and_close(loop: asyncio.AbstractEventLoop) -> None:
    loop.run_forever()
    loop.close()


@atexit.register
def _clean_up_at_exit() -> None:
    """Runs each `ExitCleanup` of the background loop, as `asyncio.run` does for its loop."""
    if (loop := _loops.get(os.getpid())) is not None:
        wait_for(loop.shutdown_asyncgens())


def wait_for[T](
    coroutine: Coroutine[Any, Any, T], undo: Callable[[T], Awaitable[None]] | None = None
) -> T:
    """Runs a coroutine on the background loop and returns its result.

    If the calling thread is interrupted, the coroutine is cancelled and its cleanup is awaited. If
    it has succeeded by then, `undo` is run with the result, which the caller will never get.
    """
    tasks: list[asyncio.Task[T]] = []  # holds the one task, once the loop has created it
    # This is a queue because Ctrl-C can leave the lock of a concurrent.futures.Future held.
    finished: threads.SimpleQueue[object] = threads.SimpleQueue()

    def start() -> None:
        tasks.append(asyncio.create_task(coroutine))
        tasks[0].add_done_callback(finished.put)

    async def cancel() -> None:
        if not tasks:
            coroutine.close()
            return
        tasks[0].cancel()
        await asyncio.wait(tasks)
        if _has_succeeded(tasks[0]) and undo is not None:
            await undo(tasks[0].result())

    try:
        _background_loop().call_soon_threadsafe(start)
        while not (tasks and tasks[0].done()):
            with contextlib.suppress(queue.Empty):
                finished.get(timeout=SIGNAL_CHECK_INTERVAL_SECONDS)
        if _has_succeeded(tasks[0]):
            return tasks[0].result()  # Python runs signal handlers after any call, so also here.
    except BaseException:
        # Only the loop, which runs callbacks in order, knows whether the task has started.
        asyncio.run_coroutine_threadsafe(cancel(), _background_loop()).result()
        raise
    if tasks[0].cancelled():
        # asyncio.CancelledError is not an Exception, so blocking callers would not catch it.
        raise CancelledError
    return tasks[0].result()


def _has_succeeded(task: asyncio.Task[Any]) -> bool:
    return not task.cancelled() and task.exception() is None


class ClientResource:
    """Uses a client's connections and can be the subject of a `with` block."""

    def __init__(self, client: ClientResource) -> None:
        self._connections: Connections = client._connections
        self._key_api: KeyApi = client._key_api

    async def _execute[T](self, operation: Operation[T]) -> T:
        return await Executor(self._connections).run(operation)

    async def _begin(self) -> None:
        """Runs when the `with` block is entered."""

    async def _end(self) -> None:
        """Releases the resource."""

    async def _exit_block(self, failed: bool) -> None:
        """Runs when the `with` block is left. `failed` is true if it raised an exception."""
        await self._end()


class Asynchronous(ClientResource):
    """This mixin makes a resource's methods return coroutines, and supports `async with`."""

    _new_event = asyncio.Event

    def _run[T](self, coroutine: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        return coroutine

    _run_or_end = _run  # A coroutine is interrupted only where it waits.

    async def __aenter__(self) -> Self:
        await self._begin()
        return self

    async def __aexit__(self, error: object, *_: object) -> None:
        await self._exit_block(error is not None)


class Blocking(ClientResource):
    """This mixin makes a resource's methods block until they are done, and supports `with`."""

    _new_event = threads.Event

    def _run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        return wait_for(coroutine)

    def _run_or_end[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine that acquires the resource, and releases it if Ctrl-C comes too late."""
        return wait_for(coroutine, undo=lambda _: self._end())

    def __enter__(self) -> Self:
        self._run_or_end(self._begin())
        return self

    def __exit__(self, error: object, *_: object) -> None:
        try:
            wait_for(self._exit_block(error is not None))
        except BaseException:
            wait_for(self._end())  # Ctrl-C may have come before the coroutine began.
            raise
