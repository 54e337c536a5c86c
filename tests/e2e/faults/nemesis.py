"""Schedules a campaign's faults.

It injects one member fault at a time and, concurrently, one link fault at a time. The seed
determines the faults and their durations, but not the cluster state that they hit.
"""

import asyncio
import contextlib
import random
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from tests.e2e.faults.faults import FAULTS, LINK_FAULTS, MEMBER_FAULTS, Fault, FileSizeLimit
from tests.e2e.faults.testbed import Testbed

PAUSE_RANGE_SECONDS: Final = (0.2, 1.5)
FAULT_RANGE_SECONDS: Final = (0.3, 3.5)
"""Each fault lasts for a random time in this range."""


class TimelineEntry(Struct, frozen=True):
    """Records what the nemesis did, `at` seconds after the start."""

    at: float
    what: str


class Nemesis:
    """Injects faults until it is stopped, and heals each of them."""

    def __init__(self, testbed: Testbed, kinds: Sequence[str], seed: int, *, shim: bool) -> None:
        chosen = {kind: FAULTS[kind] for kind in kinds}
        if not shim and "disk-full" in chosen:
            chosen["disk-full"] = FileSizeLimit
        self.skipped_faults = [] if shim else [k for k, f in chosen.items() if f.needs_shim]
        self._kinds = {k: f for k, f in chosen.items() if k not in self.skipped_faults}
        self._testbed = testbed
        self._seed = seed
        self._links_in_use = asyncio.Lock()
        self.timeline: list[TimelineEntry] = []
        self.counts: Counter[str] = Counter()
        self._started = time.monotonic()

    async def run(self, stop: asyncio.Event) -> None:
        self._started = time.monotonic()
        tracks = [
            self._track(name, {k: f for k, f in self._kinds.items() if k in family}, stop)
            for name, family in (("members", MEMBER_FAULTS), ("links", LINK_FAULTS))
        ]
        await asyncio.gather(*tracks)

    async def _track(
        self, name: str, kinds: Mapping[str, type[Fault]], stop: asyncio.Event
    ) -> None:
        rng = random.Random(f"{self._seed} {name}")
        while kinds and not stop.is_set():
            await _pause(stop, rng.uniform(*PAUSE_RANGE_SECONDS))
            if stop.is_set():
                return
            kind = rng.choice(sorted(kinds))
            duration = rng.uniform(*FAULT_RANGE_SECONDS)
            fault = kinds[kind]()
            async with self._links(name == "links" or fault.needs_healthy_links):
                await self._run_fault(kind, fault, duration, stop)
            self._testbed.check_unexpected_exits()

    def _links(self, needed: bool) -> contextlib.AbstractAsyncContextManager[None]:
        return self._links_in_use if needed else contextlib.nullcontext()

    async def _run_fault(
        self, kind: str, fault: Fault, duration: float, stop: asyncio.Event
    ) -> None:
        try:
            description = await fault.inject(self._testbed)
            if not description:
                return
            self.counts[kind] += 1
            self._note(description)
            await _pause(stop, max(duration, fault.min_seconds))
        except BaseException:
            self._note(f"{kind} was interrupted")
            raise
        self._note(await fault.heal(self._testbed))

    def _note(self, description: str) -> None:
        self.timeline.append(TimelineEntry(time.monotonic() - self._started, description))


async def _pause(stop: asyncio.Event, seconds: float) -> None:
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(stop.wait(), seconds)
