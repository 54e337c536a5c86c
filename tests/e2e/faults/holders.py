"""Holds v3 locks through faults: one lock per member, with a holder and a rival.

The holder stays connected to its member and never releases the lock. A leader fault therefore
always affects one holder on the leader and others on followers. The rival acquires the lock
whenever it is free.
"""

import asyncio
from typing import Final

from msgspec.structs import replace

from tests.e2e.faults.history import Hold
from tests.e2e.faults.workload import Client, ClientContext
from tests.harness.clients.v3 import to_base64

TTL: Final = 3  # seconds
"""The leases last this many seconds."""
RENEW_SECONDS: Final = 0.3


class _Contender(Client):
    """Competes for the lock that is named after a member."""

    def __init__(self, role: str, member: str, context: ClientContext, seed: int) -> None:
        super().__init__(f"{role} {member}", context, seed)
        self._key = to_base64(f"/v3/held/{member}")
        self._holds = context.history.long_holds.setdefault(member, [])

    async def _acquire(self) -> int | None:
        """Tries to acquire the lock. Returns the new hold's position in `_holds`, or None."""
        existing = await self.call("kv/range", key=self._key, serializable=True)
        sent_at = self.context.now()
        if (
            not existing
            or "kvs" in existing
            or not (granted := await self.call("lease/grant", TTL=TTL))
        ):
            return None
        free = {"key": self._key, "target": "CREATE", "create_revision": 0}
        put = {"request_put": {"key": self._key, "lease": granted["ID"]}}
        taken = await self.call("kv/txn", compare=[free], success=[put])
        if not taken or "succeeded" not in taken:
            return None
        fence = int(taken["header"]["revision"])
        self._holds.append(Hold(granted["ID"], fence, self.context.now(), sent_at + TTL))
        return len(self._holds) - 1


class Holder(_Contender):
    """Renews its lease through one member until that member reports the lease as gone."""

    def __init__(self, member: str, context: ClientContext, seed: int) -> None:
        super().__init__("holder", member, context, seed)
        self._member = member
        self._position: int | None = None
        self.switch_member()

    def switch_member(self) -> None:
        """Reconnects to the same member."""
        self.connection.close()
        self.connection = self._connect(self.context.ports[self._member])

    async def work(self) -> None:
        if self._position is None:
            self._position = await self._acquire()
        else:
            hold = self._holds[self._position]
            sent_at = self.context.now()
            renewed = await self.call("lease/keepalive", ID=hold.holder)
            if renewed and "TTL" in renewed["result"]:
                self._holds[self._position] = replace(hold, expires=sent_at + TTL)
            elif renewed:
                self._position = None
        await asyncio.sleep(RENEW_SECONDS)


class Rival(_Contender):
    """Acquires the lock through any member whenever it is free, and releases it immediately."""

    def __init__(self, member: str, context: ClientContext, seed: int) -> None:
        super().__init__("rival", member, context, seed)

    async def work(self) -> None:
        await asyncio.sleep(RENEW_SECONDS)
        self.switch_member()  # a member with a hung disk keeps reporting the lock as held
        if (position := await self._acquire()) is not None:
            self._holds[position] = hold = replace(
                self._holds[position], released=self.context.now()
            )
            await self.call("lease/revoke", ID=hold.holder)
