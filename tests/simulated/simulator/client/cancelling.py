"""Cancels an application's calls, as timeouts and shutdowns do."""

import asyncio

MAX_CALLBACKS = 40
"""Most calls take fewer callbacks of the event loop, so a cancellation can come at any await."""


class Cancelled(Exception):
    """The call was cancelled, so it may or may not have had its effect."""


class Canceller:
    """Runs the calls of one process, and cancels some after a random number of its callbacks."""

    def __init__(self, process, rng, plan):
        self._rng = rng
        self._plan = plan
        self._callbacks = 0
        self._due = {}
        """The tasks to cancel after each number of callbacks."""
        self.is_active = True
        process.after_callback = self._count_callback

    async def run(self, coroutine, *, has_deadline=True):
        """Returns the coroutine's result. Raises its errors, and Cancelled.

        The plan's deadline still applies after the random cancellations have ended.
        """
        task = asyncio.ensure_future(coroutine)
        if self.is_active and self._rng.randrange(100) < self._plan.cancel_percent:
            due = self._callbacks + 1 + self._rng.randrange(MAX_CALLBACKS)
            self._due.setdefault(due, []).append(task)
        seconds = self._plan.deadline_ms / 1000 if has_deadline else 0
        try:
            await asyncio.wait([task], timeout=seconds or None)
        finally:
            task.cancel()
            await asyncio.wait([task])
            is_cancelled = task.cancelled()
            if not is_cancelled:
                task.exception()  # The caller may be cancelled too, and not take it.
        if is_cancelled:
            raise Cancelled
        return task.result()

    def _count_callback(self):
        self._callbacks += 1
        for task in self._due.pop(self._callbacks, ()):
            task.cancel()
