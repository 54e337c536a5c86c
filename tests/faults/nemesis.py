"""Who brings the faults: one after another on the members, and meanwhile one after another on the
links. A seed fixes what comes and for how long, but not what it meets."""

from __future__ import annotations

import asyncio
import contextlib
import random
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from tests.faults.faults import FAULTS, LINK_FAULTS, MEMBER_FAULTS, Fault, FileSizeLimit
from tests.faults.testbed import Testbed

PAUSE_RANGE_SECONDS: Final = (0.2, 1.5)
FAULT_RANGE_SECONDS: Final = (0.3, 3.5)
"""Seconds, from and to."""


class TimelineEntry(Struct, frozen=True):
    """What the nemesis did, `at` seconds after the start."""

    at: float
    what: str


class Nemesis:
    """Does its work until told to stop, and then puts everything right."""

    def __init__(self, field: Testbed, kinds: Sequence[str], seed: int, *, shim: bool) -> None:
        chosen = {kind: FAULTS[kind] for kind in kinds}
        if not shim and "disk-full" in chosen:
            chosen["disk-full"] = FileSizeLimit
        self.skipped_faults = [] if shim else [k for k, f in chosen.items() if f.needs_shim]
        self._kinds = {k: f for k, f in chosen.items() if k not in self.skipped_faults}
        self._testbed = field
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
        chance = random.Random(f"{self._seed} {name}")
        while kinds and not stop.is_set():
            await _pause(stop, chance.uniform(*PAUSE_RANGE_SECONDS))
            if stop.is_set():
                return
            kind, hold = chance.choice(sorted(kinds)), chance.uniform(*FAULT_RANGE_SECONDS)
            fault = kinds[kind]()
            async with self._links(name == "links" or fault.needs_healthy_links):
                await self._run_fault(kind, fault, hold, stop)
            self._testbed.check_unexpected_exits()

    def _links(self, needed: bool) -> contextlib.AbstractAsyncContextManager[None]:
        return self._links_in_use if needed else contextlib.nullcontext()

    async def _run_fault(self, kind: str, fault: Fault, hold: float, stop: asyncio.Event) -> None:
        try:
            what = await fault.inject(self._testbed)
            if not what:
                return
            self.counts[kind] += 1
            self._note(what)
            await _pause(stop, max(hold, fault.min_seconds))
        except BaseException:
            self._note(f"{kind} is broken off")
            raise
        self._note(await fault.heal(self._testbed))

    def _note(self, what: str) -> None:
        self.timeline.append(TimelineEntry(time.monotonic() - self._started, what))


async def _pause(stop: asyncio.Event, seconds: float) -> None:
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(stop.wait(), seconds)
