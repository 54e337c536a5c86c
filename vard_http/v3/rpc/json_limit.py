"""Applies --max-concurrent-streams to the calls of the JSON gateway.

etcd's gateway forwards the calls of all its clients over one gRPC connection. They therefore share
one limit, and a call beyond it waits until another has ended.
"""

import asyncio


class GatewayLimit:
    """Admits `limit` calls at a time, in order of arrival."""

    def __init__(self, limit: int) -> None:
        self._slots = asyncio.Semaphore(limit)

    async def admit(self) -> None:
        """Waits for a slot, which the current task keeps until it ends.

        Each request has a task of its own, which also sends the body of a streamed response.
        """
        task = asyncio.current_task()
        assert task is not None
        await self._slots.acquire()
        task.add_done_callback(lambda _: self._slots.release())
