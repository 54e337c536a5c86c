"""An asyncio event loop in virtual time, for one simulated process."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from contextvars import Context
from inspect import CORO_CREATED, getcoroutinestate
from typing import Any, Protocol, TypeVar

from tests.simulation.scheduler import Scheduler

Result = TypeVar("Result")

SECOND = 1_000_000  # in microseconds


class LocalClock:
    """A LocalClock has a host's monotonic and wall clocks, which run at `rate` and can jump.

    `offset` is in microseconds. `date` is the wall-clock time, in nanoseconds since 1970, at which
    the monotonic clock showed 0.
    """

    def __init__(self, rate: float, offset: int, date: int) -> None:
        self.rate = rate
        self.offset = offset
        self.date = date

    def monotonic(self, now: int) -> float:
        return (self.offset + now * self.rate) / SECOND

    def time_ns(self, now: int) -> int:
        return self.date + int((self.offset + now * self.rate) * 1000)


class Owner(Protocol):
    """The process that a VirtualLoop belongs to."""

    def after_callback(self) -> None:
        """Runs after each callback that returned normally."""

    def on_error(self, error: BaseException) -> None:
        """Receives the exception that a callback or a thread's job raised."""

    def thread_time(self) -> int:
        """Returns how long the next job in a thread takes."""


class VirtualLoop(asyncio.AbstractEventLoop):
    """Implements the asyncio methods that a replica needs, and serves as its clock.

    `busy_until` is the time at which the running callback ends; later callbacks wait until then.
    Once the loop is `dead`, nothing runs on it.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        clock: LocalClock,
        owner: Owner,
    ) -> None:
        self.busy_until = 0
        self.in_thread = False
        self.dead = False
        self._scheduler = scheduler
        self._clock = clock
        self._owner = owner
        self._tasks: list[Coroutine[Any, Any, Any]] = []

    @property
    def now(self) -> int:
        """Returns the scheduler's time, plus the time that the running callback has blocked."""
        return max(self._scheduler.now, self.busy_until)

    def block(self, microseconds: int) -> None:
        """Blocks the process for this long."""
        self.busy_until = self.now + microseconds

    def die(self) -> None:
        """Kills the loop, so that no pending callback or task runs."""
        self.dead = True
        for coro in self._tasks:
            if getcoroutinestate(coro) == CORO_CREATED:
                coro.close()

    def monotonic(self) -> float:
        return self._clock.monotonic(self.now)

    def time_ns(self) -> int:
        return self._clock.time_ns(self.now)

    def time(self) -> float:
        return self.monotonic()

    def run_now(self, callback: Callable[..., object], *args: Any) -> None:
        """Runs a callback from outside the process, now or as soon as it is not blocked."""
        self._run(asyncio.Handle(callback, args, self))

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._scheduler.after(self.now - self._scheduler.now, self._run, handle)
        return handle

    def call_soon_threadsafe(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        return self.call_soon(callback, *args, context=context)

    def call_later(  # type: ignore[override]
        self,
        delay: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(self.time() + delay, callback, args, self, context)
        wait = max(1, int(delay * SECOND / self._clock.rate))
        self._scheduler.after(self.now - self._scheduler.now + wait, self._run, handle)
        return handle

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        return self.call_later(when - self.time(), callback, *args, context=context)

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Does nothing: the handle stays in the scheduler, and `_run` skips it."""

    def _run(self, handle: asyncio.Handle) -> None:
        if self.dead or handle.cancelled():
            return
        if self._scheduler.now < self.busy_until:
            self._scheduler.after(self.busy_until - self._scheduler.now, self._run, handle)
            return
        asyncio._set_running_loop(self)
        try:
            handle._context.run(handle._callback, *handle._args)  # type: ignore[attr-defined]
            self._owner.after_callback()
        except BaseException as error:
            self._owner.on_error(error)
        finally:
            asyncio._set_running_loop(None)

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(  # type: ignore[override]
        self,
        coro: Coroutine[Any, Any, Result],
        *,
        name: str | None = None,
        context: Context | None = None,
    ) -> asyncio.Task[Result]:
        self._tasks.append(coro)
        return asyncio.Task(coro, loop=self, name=name, context=context)

    def run_in_executor(  # type: ignore[override]
        self, executor: Executor | None, func: Callable[..., Result], *args: Any
    ) -> asyncio.Future[Result]:
        """Simulates a thread: `func` runs atomically once its simulated duration has passed."""
        future: asyncio.Future[Result] = self.create_future()
        wait = self.now - self._scheduler.now + self._owner.thread_time()
        self._scheduler.after(wait, self._run_in_thread, future, func, args)
        return future

    def _run_in_thread(
        self, future: asyncio.Future[Result], func: Callable[..., Result], args: tuple[Any, ...]
    ) -> None:
        if self.dead:
            return
        self.in_thread = True
        try:
            future.set_result(func(*args))
        except Exception as error:
            future.set_exception(error)
        except BaseException as error:
            self._owner.on_error(error)
        finally:
            self.in_thread = False

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self.dead

    def is_closed(self) -> bool:
        return self.dead

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Ignores reports about abandoned tasks and futures, which every killed process causes."""
