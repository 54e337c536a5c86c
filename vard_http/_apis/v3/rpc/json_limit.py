"""Applies --max-concurrent-streams to the calls of the JSON gateway.

etcd's gateway forwards the calls of all its clients over one gRPC connection. They therefore share
one limit, and a call beyond it waits until another has ended.
"""

import asyncio

from vard_http._member.net.fairness.shares import Budget, SharePolicy, Slots


class GatewayLimit:
    """Admits `limit` calls at a time, in order of arrival."""

    def __init__(self, limit: int, shares: SharePolicy | None = None) -> None:
        self._slots = Slots(Budget.JSON_CALLS, limit, shares)

    async def admit(self, address: str = "") -> None:
        """Waits for a slot, which the current task keeps until it ends.

        Each request has a task of its own, which also sends the body of a streamed response.
        """
        task = asyncio.current_task()
        assert task is not None
        release = await self._slots.acquire(address)
        task.add_done_callback(lambda _: release())
