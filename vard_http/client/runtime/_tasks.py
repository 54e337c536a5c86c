"""Holds the tasks with which a lock, a keepalive or a mirror works in the background."""

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, ClassVar


class BackgroundTasks:
    """Runs coroutines on the running loop until they are cancelled.

    The child of a fork gets a copy of this object, but only the parent runs the tasks.
    """

    def __init__(self, *coroutines: Coroutine[Any, Any, None]) -> None:
        self.tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
        self._process_id = os.getpid()

    @property
    def are_inherited(self) -> bool:
        """Returns whether the tasks belong to a process from which this one was forked."""
        return os.getpid() != self._process_id

    def cancel(self) -> None:
        """Cancels the tasks, unless they are inherited: their sockets are the parent's too."""
        if not self.are_inherited:
            for task in self.tasks:
                task.cancel()


class ExitCleanup:
    """Awaits `cleanup` when the running loop ends, unless it is cancelled before.

    It is a suspended async generator. `asyncio.run` closes those after all tasks have ended, so a
    lock is not released while a task that holds it still runs its own cleanup.
    """

    _pending: ClassVar[set[ExitCleanup]] = set()
    """The loop refers to its generators only weakly."""

    def __init__(self, cleanup: Callable[[], Awaitable[None]]) -> None:
        self._generator = self._wait_for_exit(cleanup)
        self._process_id = os.getpid()
        self._pending.add(self)
        self._advance()

    def cancel(self) -> None:
        if self in self._pending:
            self._pending.remove(self)
            self._advance()

    def _advance(self) -> None:
        with suppress(StopIteration, StopAsyncIteration):
            self._generator.asend(None).send(None)

    async def _wait_for_exit(self, cleanup: Callable[[], Awaitable[None]]) -> AsyncGenerator[None]:
        try:
            yield
        except GeneratorExit:
            self._pending.remove(self)
            if os.getpid() == self._process_id:  # After a fork, the key is still the parent's.
                await cleanup()
