"""A shielded future outlives its caller, and its handled failure is no error of the loop."""

import asyncio

import pytest

from vard_http._util.futures import shielded


async def test_a_failure_after_the_cancellation_reaches_only_the_other_callers():
    loop = asyncio.get_running_loop()
    logged = []
    loop.set_exception_handler(lambda _, context: logged.append(context))
    future = loop.create_future()
    leaving, staying = (asyncio.create_task(shielded(future)) for _ in range(2))
    await asyncio.sleep(0)
    leaving.cancel()
    await asyncio.wait([leaving])
    future.set_exception(ValueError("expected"))
    with pytest.raises(ValueError, match="expected"):
        await staying
    assert (leaving.cancelled(), logged) == (True, [])
