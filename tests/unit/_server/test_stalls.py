"""Checks that stalls of the event loop are measured and attributed to a line."""

import asyncio
import time
from types import FunctionType

from tests.harness.waiting import until
from vard_http._server.stalls import TICK_INTERVAL_SECONDS, UNKNOWN_LOCATION, StallMonitor

HOUR = 3600
"""The tests backdate the last tick by this much, which exceeds any real stall on a busy machine."""


def block_loop(stalls: StallMonitor, deadline: float) -> None:
    """Blocks until the monitor has sampled the stack, then makes the stall seem an hour long."""
    while not stalls._location and time.monotonic() < deadline:
        time.sleep(0.01)
    stalls._last_tick -= HOUR


async def wait_until_recorded(stalls: StallMonitor) -> None:
    await until(lambda: stalls.longest >= HOUR - TICK_INTERVAL_SECONDS)


def test_the_longest_stall_is_reported_with_its_source_location() -> None:
    stalls = StallMonitor()
    product_function = FunctionType(
        block_loop.__code__,
        {"__name__": "vard_http.example", "time": time, "HOUR": HOUR},
    )

    async def run() -> None:
        monitoring = asyncio.ensure_future(stalls.watch())
        await asyncio.sleep(0)
        product_function(stalls, time.monotonic() + 60)
        await wait_until_recorded(stalls)
        monitoring.cancel()

    asyncio.run(run())
    module, line = stalls.longest_at.split(":")
    assert (module, line.split()[1]) == ("vard_http.example", "block_loop")
    (metric,) = stalls.metrics()
    assert [(s.labels, s.value) for s in metric.samples] == [
        ({"at": stalls.longest_at}, stalls.longest)
    ]


def test_a_stall_without_a_sampled_frame_has_an_unknown_location() -> None:
    stalls = StallMonitor()

    async def run() -> None:
        monitoring = asyncio.ensure_future(stalls.watch())
        await asyncio.sleep(0)
        stalls._last_tick -= HOUR
        await wait_until_recorded(stalls)
        monitoring.cancel()

    asyncio.run(run())
    assert stalls.longest_at == UNKNOWN_LOCATION


def test_a_stall_in_generated_code_is_attributed_to_its_caller() -> None:
    stalls = StallMonitor()
    generated = FunctionType(block_loop.__code__, {"time": time, "HOUR": HOUR})
    caller = {"__name__": "vard_http.example", "generated": generated}
    exec("def encode(*arguments): generated(*arguments)", caller)

    async def run() -> None:
        monitoring = asyncio.ensure_future(stalls.watch())
        await asyncio.sleep(0)
        caller["encode"](stalls, time.monotonic() + 10)
        await wait_until_recorded(stalls)
        monitoring.cancel()

    asyncio.run(run())
    assert stalls.longest_at == "vard_http.example:1 encode"
