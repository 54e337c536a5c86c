"""Locks that are held through faults: one for each member, with a holder and a rival.

The holder stays with its member and never gives the lock back, so a fault of the leader always
meets a holder on the leader and holders on followers. The rival takes the lock when it is free.
"""

from __future__ import annotations

import asyncio
from typing import Final

from msgspec.structs import replace

from tests.faults.history import Hold
from tests.faults.http import Connection
from tests.faults.workload import Client, ClientContext
from tests.harness.v3 import encoded

TTL: Final = 3
"""Seconds."""
RENEW_SECONDS: Final = 0.3


class _Contender(Client):
    """Takes the lock that is named after a member."""

    def __init__(self, role: str, member: str, site: ClientContext, seed: int) -> None:
        super().__init__(f"{role} {member}", site, seed)
        self._key = encoded(f"/v3/held/{member}")
        self._holds = site.history.long_holds.setdefault(member, [])

    async def _acquire(self) -> int | None:
        """Return the place of the new hold in `_holds`, or None."""
        found = await self.call("kv/range", key=self._key, serializable=True)
        asked = self.context.now()
        if not found or "kvs" in found or not (granted := await self.call("lease/grant", TTL=TTL)):
            return None
        free = {"key": self._key, "target": "CREATE", "create_revision": 0}
        put = {"request_put": {"key": self._key, "lease": granted["ID"]}}
        taken = await self.call("kv/txn", compare=[free], success=[put])
        if not taken or "succeeded" not in taken:
            return None
        fence = int(taken["header"]["revision"])
        self._holds.append(Hold(granted["ID"], fence, self.context.now(), asked + TTL))
        return len(self._holds) - 1


class Holder(_Contender):
    """Renews its lease through one member until it is told that the lease is gone."""

    def __init__(self, member: str, site: ClientContext, seed: int) -> None:
        super().__init__("holder", member, site, seed)
        self._member = member
        self._place: int | None = None
        self.switch_member()

    def switch_member(self) -> None:
        """Reconnect to the same member."""
        self.connection.close()
        self.connection = Connection(self.context.ports[self._member])

    async def work(self) -> None:
        if self._place is None:
            self._place = await self._acquire()
        else:
            hold, asked = self._holds[self._place], self.context.now()
            kept = await self.call("lease/keepalive", ID=hold.holder)
            if kept and "TTL" in kept["result"]:
                self._holds[self._place] = replace(hold, expires=asked + TTL)
            elif kept:
                self._place = None
        await asyncio.sleep(RENEW_SECONDS)


class Rival(_Contender):
    """Takes the lock whenever it is free, through any member, and gives it back at once."""

    def __init__(self, member: str, site: ClientContext, seed: int) -> None:
        super().__init__("rival", member, site, seed)

    async def work(self) -> None:
        await asyncio.sleep(RENEW_SECONDS)
        self.switch_member()  # a member with a hung disk keeps answering that the lock is taken
        if (place := await self._acquire()) is not None:
            self._holds[place] = hold = replace(self._holds[place], released=self.context.now())
            await self.call("lease/revoke", ID=hold.holder)
