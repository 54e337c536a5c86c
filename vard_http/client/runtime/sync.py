"""Lets one asyncio implementation serve both the blocking and the async API.

Clients, locks, watches and transactions are written once, as coroutines on a `ClientResource`. The
mixin `Asynchronous` hands those coroutines to the caller. The mixin `Blocking` runs them on an
event loop in a background thread, which the whole process shares, and waits for the result.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import queue
import threading
from collections.abc import Coroutine
from concurrent.futures import CancelledError
from typing import Any, Self, TypeVar

from vard_http._base.util import threads
from vard_http.client.key_api import KeyApi
from vard_http.client.transport.connections import Connections, Executor, run_operation
from vard_http.client.transport.exchange import Operation

T = TypeVar("T")

SIGNAL_CHECK_INTERVAL_SECONDS = 0.2
"""A blocking wait wakes up this often. Otherwise it would miss a signal that arrived just before
the wait began, or that was delivered to another thread."""

_loops_lock = threading.Lock()
_loops: dict[int, asyncio.AbstractEventLoop] = {}
"""Maps process IDs to background loops. After a fork the parent's loop stays in here, because
closing it would also unregister the sockets that the parent is polling."""


def _background_loop() -> asyncio.AbstractEventLoop:
    """Returns this process's background event loop, starting its thread on first use."""
    with _loops_lock:
        loop = _loops.get(os.getpid())
        if loop is None:
            loop = asyncio.new_event_loop()
            threads.Thread(target=loop.run_forever, name="vard_http.client", daemon=True).start()
            _loops[os.getpid()] = loop
        return loop


def wait_for(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the background loop and returns its result.

    If the calling thread is interrupted, the coroutine is cancelled and its cleanup is awaited.
    """
    tasks: list[asyncio.Task[T]] = []  # holds the one task, once the loop has created it
    # This is a queue because Ctrl-C can leave the lock of a concurrent.futures.Future held.
    finished: threads.SimpleQueue[object] = threads.SimpleQueue()

    def start() -> None:
        tasks.append(asyncio.create_task(coroutine))
        tasks[0].add_done_callback(finished.put)

    async def cancel() -> None:
        if tasks:
            tasks[0].cancel()
            await asyncio.gather(tasks[0], return_exceptions=True)
        else:
            coroutine.close()

    try:
        _background_loop().call_soon_threadsafe(start)
        while not (tasks and tasks[0].done()):
            with contextlib.suppress(queue.Empty):
                finished.get(timeout=SIGNAL_CHECK_INTERVAL_SECONDS)
    except BaseException:
        # Only the loop, which runs callbacks in order, knows whether the task has started.
        asyncio.run_coroutine_threadsafe(cancel(), _background_loop()).result()
        raise
    if tasks[0].cancelled():
        # asyncio.CancelledError is not an Exception, so blocking callers would not catch it.
        raise CancelledError
    return tasks[0].result()


class ClientResource:
    """Uses a client's connections and can be the subject of a `with` block."""

    def __init__(self, client: ClientResource) -> None:
        self._connections: Connections = client._connections
        self._key_api: KeyApi = client._key_api

    async def _execute(self, operation: Operation[T]) -> T:
        with contextlib.closing(Executor(self._connections)) as executor:
            return await run_operation(operation, executor)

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

    def _run(self, coroutine: Coroutine[Any, Any, T]) -> Coroutine[Any, Any, T]:
        return coroutine

    async def __aenter__(self) -> Self:
        await self._begin()
        return self

    async def __aexit__(self, error: object, *_: object) -> None:
        await self._exit_block(error is not None)


class Blocking(ClientResource):
    """This mixin makes a resource's methods block until they are done, and supports `with`."""

    _new_event = threads.Event

    def _run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        return wait_for(coroutine)

    def __enter__(self) -> Self:
        wait_for(self._begin())
        return self

    def __exit__(self, error: object, *_: object) -> None:
        wait_for(self._exit_block(error is not None))
