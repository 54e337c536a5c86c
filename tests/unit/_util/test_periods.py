"""Checks that periodic checks fall on the same instants."""

import asyncio

import pytest

from vard_http._util.periods import seconds_to_next


@pytest.mark.parametrize("period_ms", [50, 200, 1000])
async def test_a_period_ends_at_the_next_multiple_of_its_length(period_ms):
    with pytest.MonkeyPatch.context() as patch:
        for now_ms in range(86_400_000, 86_401_001):
            patch.setattr(asyncio.get_running_loop(), "time", lambda ms=now_ms: ms / 1000)
            delay_ms = round(seconds_to_next(period_ms / 1000) * 1000)
            assert 0 < delay_ms <= period_ms
            assert (now_ms + delay_ms) % period_ms == 0
