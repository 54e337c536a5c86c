"""Runs event loops and blocking calls in threads that end when their work does."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from vard_http.embed._greenlets import forbid_patching, require_real_threads


class LoopThread:
    """Runs an event loop until `close`. Its methods are for other threads."""

    def __init__(self, name: str, make_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
        """Starts the thread. Raises RuntimeError if the program has no real threads."""
        require_real_threads()
        self._loop = make_loop()
        self._closing = asyncio.Event()
        self._resume: Future[Callable[[], object]] | None = None
        # Python joins other threads before it runs the exit handlers, which close this one.
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._allow_patching = forbid_patching()
        self._thread.start()

    @property
    def is_paused(self) -> bool:
        return self._resume is not None

    def submit[T](self, coroutine: Coroutine[Any, Any, T]) -> Future[T]:
        """Runs `coroutine` as a task of the loop."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def call_soon(self, callback: Callable[[], object]) -> None:
        """Calls `callback` within the loop. A paused loop calls it first, and then continues."""
        resume = self._resume
        self._resume = None
        if resume is None:
            self._loop.call_soon_threadsafe(callback)
        else:
            resume.set_result(callback)

    def pause(self) -> None:
        """Blocks the loop, so that neither I/O nor timers are handled when this returns."""
        if self.is_paused:
            return
        paused = threading.Event()
        resume: Future[Callable[[], object]] = Future()

        def block() -> None:
            paused.set()
            resume.result()()

        self._resume = resume
        self._loop.call_soon_threadsafe(block)
        paused.wait()

    def resume(self) -> None:
        """Lets a paused loop continue."""
        self.call_soon(lambda: None)

    def close(self) -> None:
        """Cancels the remaining tasks, closes the loop, and waits until the thread has ended."""
        self.call_soon(self._closing.set)
        self._thread.join()

    def _run(self) -> None:
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(self._closing.wait())
        finally:
            self._allow_patching()


async def call_in_thread(function: Callable[[], object]) -> None:
    """Works like `asyncio.to_thread`, but leaves no thread behind, even if it is cancelled."""
    with ThreadPoolExecutor(1, "vard-http") as executor:
        await asyncio.get_running_loop().run_in_executor(executor, function)
