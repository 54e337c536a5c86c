"""Kills, pauses and restarts one member at a time."""

import asyncio
import contextlib
import itertools
import random
import signal
from collections import Counter
from collections.abc import Callable
from typing import Final

from tests.e2e.endurance.apis import V2
from tests.e2e.endurance.site import PATIENCE_SECONDS, Site, SiteMember, eventually
from vard_http.client import ClientError

MAX_OUTAGE_SECONDS: Final = 40.0


class Nemesis:
    """Only pauses the first member, because a restart would hide what a process has leaked."""

    def __init__(self, site: Site, rng: random.Random, report: Callable[[str], None]) -> None:
        self.counts: Counter[str] = Counter()
        self.down: SiteMember | None = None
        self.never_restarted = [site.members[0], *site.standbys]
        self._site = site
        self._rng = rng
        self._report = report

    async def run(self, period_seconds: float, stop: asyncio.Event) -> None:
        """Injects a fault in each period, and heals the last one before it returns."""
        for kind in itertools.cycle(("kill", "pause", "restart")):
            outage = self._rng.uniform(1, min(MAX_OUTAGE_SECONDS, period_seconds / 2))
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), period_seconds - outage)
                return
            await self._inject(kind, outage)

    async def _inject(self, kind: str, seconds: float) -> None:
        members = self._site.members
        candidates = [m for m in members if kind == "pause" or m not in self.never_restarted]
        leader = await self._leader()
        is_leader_due = leader in candidates and self._rng.random() < 0.6
        member = leader if leader and is_leader_due else self._rng.choice(candidates)
        role = "the leader" if member is leader else "a follower"
        self._report(f"{kind} {member.name}, {role}, for {seconds:.0f} s")
        self.counts[kind] += 1
        if kind == "pause":
            member.pause()
            await asyncio.sleep(seconds)
            member.resume()
        else:
            self.down = member
            member.signal(signal.SIGKILL if kind == "kill" else signal.SIGTERM)
            await asyncio.to_thread(member.wait_end, PATIENCE_SECONDS)
            await asyncio.sleep(seconds)
            member.spawn()
            self.down = None
        api = V2(**self._site.access("v2", member, user="root"))
        async with api.client:
            await eventually(f"{member.name} serves again", lambda: api.exists("/"))

    async def _leader(self) -> SiteMember | None:
        members = self._site.members
        with contextlib.suppress(ClientError):
            async with V2(**self._site.access("v2", *members, user="root")).client as client:
                leader = await client.leader()
                return next((m for m in members if leader and m.name == leader.name), None)
        return None
