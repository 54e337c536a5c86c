"""Starts a member's threads, and lets them wait for each other. The simulator replaces them here.

Look the classes and `run_blocking` up at each use, as in `threads.Thread(...)`. `asyncio.to_thread`
needs no seam, because it goes through the event loop.
"""

import asyncio
import contextvars
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from queue import SimpleQueue
from threading import Condition, Event, Lock, Thread, current_thread
from typing import Any

__all__ = [
    "Condition",
    "Event",
    "Lock",
    "SimpleQueue",
    "Thread",
    "ThreadPoolExecutor",
    "current_thread",
    "in_thread",
    "run_blocking",
    "yield_gil",
]


def in_thread[**P, T](
    function: Callable[P, T], *args: P.args, **kwargs: P.kwargs
) -> asyncio.Future[T]:
    """Calls `function` in a daemon thread.

    The process would wait for the threads of `asyncio.to_thread` at its exit, so a long start or a
    network file system that hangs would keep the member from stopping.
    """
    outcome: Future[T] = Future()

    def call() -> None:
        if outcome.set_running_or_notify_cancel():
            try:
                outcome.set_result(function(*args, **kwargs))
            except BaseException as error:
                outcome.set_exception(error)

    context = contextvars.copy_context()  # It selects the log of an embedded member.
    Thread(target=context.run, args=(call,), name="background", daemon=True).start()
    return asyncio.wrap_future(outcome)


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine in a thread of its own, because the caller's may have an event loop."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, coroutine).result()


def yield_gil() -> None:
    """Lets a waiting thread run. Work that keeps the event loop busy calls it after each slice.

    Each iteration of the loop releases the GIL too briefly for another thread to wake up, and that
    restarts the interval after which Python would force a switch. The storage thread then starves.
    """
    time.sleep(1e-6)  # The kernel's timer slack makes this about 50 µs.
