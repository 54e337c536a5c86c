"""Writes at a fixed rate, to measure how long a fault makes the cluster unavailable."""

import asyncio
import itertools
import time
from collections.abc import Callable, Sequence
from typing import Final

from vard_http.client import AsyncClient, ClientError

KEY: Final = "/vard-http-dev"
WRITES_PER_SECOND: Final = 50

_TIMEOUT_SECONDS: Final = 3.0
_MIN_REPORTED_GAP_SECONDS: Final = 0.25
"""A gap between two acknowledgements is reported if it lasts at least this long."""


class Writer:
    """Writes to KEY through the members at `urls`, and calls `report` with a line for each gap."""

    def __init__(self, urls: Sequence[str], report: Callable[[str], None]) -> None:
        self._urls = urls
        self._report = report
        self._acknowledged = 0
        self._failed = 0
        self._failed_before_gap = 0
        self._longest_gap = 0.0
        self._last_acknowledgement = time.monotonic()

    async def run(self) -> None:
        """Starts writes at a fixed rate until cancelled, without waiting for the responses."""
        client = AsyncClient(self._urls, timeout=_TIMEOUT_SECONDS)
        async with client, asyncio.TaskGroup() as in_flight:
            due = time.monotonic()
            for number in itertools.count(1):
                in_flight.create_task(self._write(client, number))
                # After a stall, catch up on at most one second of writes.
                due = max(due + 1 / WRITES_PER_SECOND, time.monotonic() - 1)
                await asyncio.sleep(due - time.monotonic())

    async def _write(self, client: AsyncClient, number: int) -> None:
        try:
            await client.set(KEY, number)
        except ClientError:
            self._failed += 1
            return
        now = time.monotonic()
        gap = now - self._last_acknowledgement
        failed = self._failed - self._failed_before_gap
        self._acknowledged += 1
        self._longest_gap = max(self._longest_gap, gap)
        self._last_acknowledgement = now
        self._failed_before_gap = self._failed
        if gap >= _MIN_REPORTED_GAP_SECONDS:
            self._report(
                f"writes are acknowledged again, after a gap of {gap * 1000:.0f} ms"
                f" in which {failed} failed"
            )

    def summary(self) -> str:
        """Returns a line with the write counts and the longest gap."""
        return (
            f"writer: {self._acknowledged} acknowledged, {self._failed} failed,"
            f" longest gap {self._longest_gap * 1000:.0f} ms"
        )
