"""A lock by compare-and-swap: created if absent, with a TTL, given back by its holder's value."""

from __future__ import annotations

import asyncio
from typing import Final

import msgspec

from tests.faults.history import Hold
from tests.faults.workload import Client, ClientContext

LOCK: Final = "/locks/one"
TTL: Final = 2
"""Seconds."""


class LockClient(Client):
    """Takes the lock when it can, holds it for a while, and gives it back or lets it expire."""

    def __init__(self, name: str, site: ClientContext, seed: int) -> None:
        super().__init__(name, site, seed)
        self._number = 0

    async def work(self) -> None:
        self._number += 1
        holder = f"{self.name}.{self._number}"
        asked = self.context.now()
        fields = {"value": holder, "prevExist": "false", "ttl": TTL}
        answered = await self.request_v2("PUT", f"/v2/keys{LOCK}", fields)
        if answered is None or answered[0]:
            await asyncio.sleep(0.1)
            return
        fence = answered[1]["node"]["modifiedIndex"]
        hold = Hold(holder, fence, self.context.now(), asked + TTL)
        place = len(self.context.history.holds)
        self.context.history.holds.append(hold)
        await asyncio.sleep(self.rng.random() * 0.3)
        if self.rng.random() < 0.2:
            return
        self.context.history.holds[place] = msgspec.structs.replace(
            hold, released=self.context.now()
        )
        await self.request_v2("DELETE", f"/v2/keys{LOCK}?prevValue={holder}")
