"""Polls for a state that has no event to wait for."""

import asyncio
import time
from collections.abc import Callable
from typing import Any, Final

from tests.harness.timeouts import TIMEOUT_SECONDS

FIRST_INTERVAL_SECONDS: Final = 0.005
MAX_INTERVAL_SECONDS: Final = 0.1


def wait_until(
    condition: Callable[[], Any],
    what: str = "the condition holds",
    timeout: float = TIMEOUT_SECONDS,
    *,
    interval: float | None = None,
    stops_raising: tuple[type[Exception], ...] = (),
) -> Any:
    """Returns the first true result of `condition`. `what` describes it in the failure message.

    With `stops_raising`, any result ends the wait, and these exceptions continue it. The last one
    is raised at the timeout. Without an `interval`, the pauses grow to MAX_INTERVAL_SECONDS.
    """
    deadline = time.monotonic() + timeout
    pause = FIRST_INTERVAL_SECONDS
    while True:
        try:
            result = condition()
        except stops_raising:
            if time.monotonic() >= deadline:
                raise
        else:
            if stops_raising or result:
                return result
            assert time.monotonic() < deadline, f"not within {timeout:g} s: {what}"
        time.sleep(interval or pause)
        pause = min(2 * pause, MAX_INTERVAL_SECONDS)


async def until(condition: Callable[[], object]) -> None:
    """Runs the event loop until `condition` holds. Raises TimeoutError."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.001)
