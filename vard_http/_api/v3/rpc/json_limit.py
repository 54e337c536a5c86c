"""Applies --max-concurrent-streams to the calls of the JSON gateway.

etcd's gateway forwards the calls of all its clients over one gRPC connection. They therefore share
one limit, and a call beyond it waits until another has ended.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable

from vard_http._listener.fairness.shares import Budget, SharePolicy, Slots
from vard_http._listener.responses import Response


class GatewayLimit:
    """Admits `limit` calls at a time, in order of arrival, and a few more of other addresses."""

    def __init__(self, limit: int, shares: SharePolicy | None = None) -> None:
        self._slots = Slots(Budget.JSON_CALLS, limit, shares, is_soft=True)

    async def admit(self, address: str = "") -> None:
        """Waits for a slot, which the current task keeps until it ends, as a WebSocket needs."""
        task = asyncio.current_task()
        assert task is not None
        release = await self._slots.acquire(address)
        task.add_done_callback(lambda _: release())

    async def serve(self, address: str, handle: Callable[[], Awaitable[Response]]) -> Response:
        """Calls `handle` with a slot, which a streamed response keeps until its end.

        The slot cannot belong to the current task, because another one may send the stream.
        """
        release = await self._slots.acquire(address)
        try:
            response = await handle()
        except BaseException:
            release()
            raise
        if response.lines is None:
            release()
        else:
            response.lines = _release_after(response.lines, release)
        return response


async def _release_after(
    lines: AsyncIterator[bytes], release: Callable[[], object]
) -> AsyncIterator[bytes]:
    try:
        async for line in lines:
            yield line
            del line  # An idle stream must not keep its last line.
    finally:
        release()
        if isinstance(lines, AsyncGenerator):
            await lines.aclose()
