"""Which endpoints are tried, in which order, and when one that failed is tried again."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import aiohttp
import pytest

from vard_http.config import Config
from vard_http.net.tls import TlsContexts, TlsSettings
from vard_http.server.proxy.endpoints import Upstreams

Make = Callable[[int], Upstreams]


@pytest.fixture
async def make(tmp_path: Path) -> AsyncIterator[Make]:
    """Endpoints that rest for so many milliseconds."""
    async with aiohttp.ClientSession() as session:
        security = TlsContexts(TlsSettings())
        yield lambda milliseconds: Upstreams(
            Config(proxy_failure_wait=milliseconds), (), tmp_path, session, security
        )


async def test_there_are_none_at_first(make: Make) -> None:
    assert make(1000).available() == []


async def test_one_that_failed_rests(make: Make) -> None:
    some = make(60_000)
    some.replace(["a", "b"])
    some.mark_failed("a")
    assert some.available() == ["b"]


async def test_one_that_has_rested_is_asked_again(make: Make) -> None:
    some = make(1)
    some.replace(["a", "b"])
    some.mark_failed("a")
    await asyncio.sleep(0.01)
    assert set(some.available()) == {"a", "b"}


async def test_new_endpoints_do_not_rest(make: Make) -> None:
    some = make(60_000)
    some.replace(["a"])
    some.mark_failed("a")
    some.replace(["a"])
    assert some.available() == ["a"]


async def test_one_that_is_none_any_more_may_still_fail(make: Make) -> None:
    some = make(60_000)
    some.replace(["a"])
    some.mark_failed("b")
    assert some.available() == ["a"]


async def test_the_order_is_random(make: Make) -> None:
    some = make(1000)
    firsts = set()
    for _ in range(50):
        some.replace(["a", "b", "c"])
        firsts.add(some.available()[0])
    assert firsts == {"a", "b", "c"}
