"""Aligns periodic checks, so that an idle member wakes up once for all that are due.

Waking up costs several times as much as a check that finds nothing to do. So a check runs whenever
the event loop's time is a multiple of its period. Choose a period that is a multiple of 50 ms.
"""

import asyncio
from collections.abc import Awaitable


def seconds_to_next(period_seconds: float) -> float:
    """Returns the time until the next period begins, which is at most one period."""
    period_ms = round(period_seconds * 1000)
    now_ms = round(asyncio.get_running_loop().time() * 1000)  # uvloop's timers count milliseconds.
    return (period_ms - now_ms % period_ms) / 1000 if period_ms else 0.0


def next_period(period_seconds: float) -> Awaitable[None]:
    """Sleeps until the next period begins."""
    return asyncio.sleep(seconds_to_next(period_seconds))
