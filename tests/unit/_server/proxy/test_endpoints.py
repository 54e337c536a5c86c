"""Which endpoints the proxy tries, and when it retries one that failed."""

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest

from vard_http._config import Config
from vard_http._listener.tls import TlsContexts, TlsSettings
from vard_http._server.proxy.endpoints import Upstreams

Make = Callable[[int], Upstreams]


@pytest.fixture
def make(tmp_path: Path) -> Make:
    """Returns a factory for Upstreams with a given --proxy-failure-wait in milliseconds."""
    security = TlsContexts(TlsSettings())
    return lambda milliseconds: Upstreams(
        Config(proxy_failure_wait=milliseconds), (), tmp_path, security
    )


async def test_no_endpoint_is_available_initially(make: Make) -> None:
    assert make(1000).available() == []


async def test_a_failed_endpoint_is_unavailable(make: Make) -> None:
    upstreams = make(60_000)
    upstreams.replace(["a", "b"])
    upstreams.mark_failed("a")
    assert upstreams.available() == ["b"]


async def test_a_failed_endpoint_is_available_after_the_failure_wait(make: Make) -> None:
    upstreams = make(1)
    upstreams.replace(["a", "b"])
    upstreams.mark_failed("a")
    await asyncio.sleep(0.01)
    assert set(upstreams.available()) == {"a", "b"}


async def test_replacing_the_endpoints_clears_their_failures(make: Make) -> None:
    upstreams = make(60_000)
    upstreams.replace(["a"])
    upstreams.mark_failed("a")
    upstreams.replace(["a"])
    assert upstreams.available() == ["a"]


async def test_a_failure_of_an_unknown_endpoint_is_ignored(make: Make) -> None:
    upstreams = make(60_000)
    upstreams.replace(["a"])
    upstreams.mark_failed("b")
    assert upstreams.available() == ["a"]


async def test_the_order_is_random(make: Make) -> None:
    upstreams = make(1000)
    firsts = set()
    for _ in range(50):
        upstreams.replace(["a", "b", "c"])
        firsts.add(upstreams.available()[0])
    assert firsts == {"a", "b", "c"}
