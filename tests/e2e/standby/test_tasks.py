"""A lost cancellation keeps a member from stopping, because the follower retries after errors."""

import asyncio

import pytest

from vard_http._standby.tasks import all_of


def test_a_cancellation_that_arrives_with_an_error_is_not_lost() -> None:
    async def main() -> None:
        async def fail() -> None:
            asyncio.get_running_loop().call_soon(caller.cancel)
            raise OSError

        caller = asyncio.create_task(all_of([fail(), asyncio.sleep(60)]))
        with pytest.raises(asyncio.CancelledError):
            await caller

    asyncio.run(main())
