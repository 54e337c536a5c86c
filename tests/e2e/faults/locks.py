"""A v2 lock client: it creates a key with a TTL and compare-and-deletes it."""

import asyncio
from typing import Final

import msgspec

from tests.e2e.faults.history import Hold
from tests.e2e.faults.workload import Client, ClientContext

LOCK: Final = "/locks/one"
TTL: Final = 2  # seconds
"""The lock expires after this many seconds."""


class LockClient(Client):
    """Acquires the lock when it can, holds it briefly, and releases it or lets it expire."""

    def __init__(self, name: str, context: ClientContext, seed: int) -> None:
        super().__init__(name, context, seed)
        self._number = 0

    async def work(self) -> None:
        self._number += 1
        holder = f"{self.name}.{self._number}"
        sent_at = self.context.now()
        fields = {"value": holder, "prevExist": "false", "ttl": TTL}
        result = await self.request_v2("PUT", f"/v2/keys{LOCK}", fields)
        if result is None or result[0]:
            await asyncio.sleep(0.1)
            return
        fence = result[1]["node"]["modifiedIndex"]
        hold = Hold(holder, fence, self.context.now(), sent_at + TTL)
        position = len(self.context.history.holds)
        self.context.history.holds.append(hold)
        await asyncio.sleep(self.rng.random() * 0.3)
        if self.rng.random() < 0.2:
            return
        self.context.history.holds[position] = msgspec.structs.replace(
            hold, released=self.context.now()
        )
        await self.request_v2("DELETE", f"/v2/keys{LOCK}?prevValue={holder}")
