"""Holds the tasks with which a lock, a keepalive or a mirror works in the background."""

import asyncio
import os
from collections.abc import Coroutine
from typing import Any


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
