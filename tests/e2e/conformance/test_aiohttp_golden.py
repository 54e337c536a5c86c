"""Replays the exchanges recorded from etcd against the aiohttp application, alone and mounted."""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence

import pytest
from pytest_aiohttp import AiohttpClient

from tests.e2e.conformance import golden, middlewares
from tests.e2e.conformance.aiohttp_replay import BlockingClient, V2Replay, V3Replay, running_member
from tests.e2e.conformance.clock import driven_clock
from tests.e2e.conformance.departures import SKIPPED_SCENARIOS, TODAY_DEPARTURES, V3_DEPARTURES
from tests.harness.clients import v3_golden
from vard_http._server.member import Member
from vard_http.httpapi import create_app

Connect = Callable[[Member], Awaitable[BlockingClient]]

V2_DIFFERENCES: Mapping[str, Mapping[int, str]] = {
    "methods-keys": {
        10: "aiohttp's parser rejects a method that it does not know",
        11: "aiohttp's client sends the method `get` in upper case",
    },
}
"""Lists the steps that differ because of aiohttp, with the reason."""

SMOKE = {"keys-basic", "path-cleaning", "watch-live", "kv-basic", "watch-gateway", "gw-paths"}
"""`make test` replays these on the application alone, and CI behind all middlewares at once."""

ALONE = "alone"

V3 = v3_golden.load()
TODAY = v3_golden.load(v3_golden.TODAY_GOLDEN_FILE)


def tier_of(name: str, host: str) -> pytest.MarkDecorator:
    if host == ALONE:
        return pytest.mark.smoke if name in SMOKE else pytest.mark.ci
    return pytest.mark.ci if host == "all" and name in SMOKE else pytest.mark.slow


def on_each_host(names: Iterable[str]) -> pytest.MarkDecorator:
    """Replays each scenario on the application alone, and mounted behind usual middlewares."""
    hosts = [ALONE, *middlewares.USUAL]
    cases = [
        pytest.param(name, host, marks=tier_of(name, host)) for name in names for host in hosts
    ]
    return pytest.mark.parametrize(("name", "host"), cases)


@pytest.fixture
def connect(host: str, aiohttp_client: AiohttpClient) -> Connect:
    async def serve(member: Member) -> BlockingClient:
        if host == ALONE:
            return BlockingClient(await aiohttp_client(create_app(member)))
        app = middlewares.mounting(member, middlewares.USUAL[host])
        return BlockingClient(await aiohttp_client(app), middlewares.PREFIX)

    return serve


def with_http(scenarios: Mapping[str, Sequence[v3_golden.Step]]) -> list[str]:
    """Returns the scenarios that use HTTP, except those that restart the server's process."""
    return [
        name
        for name, steps in scenarios.items()
        if {"http", "server"} & {step["via"] for step in steps} == {"http"}
        and name not in SKIPPED_SCENARIOS
    ]


@on_each_host(golden.load())
async def test_v2_responds_as_recorded(name: str, connect: Connect) -> None:
    scenario = golden.load()[name]
    expected = set(V2_DIFFERENCES.get(name, ()))
    with driven_clock(scenario) as sleep:
        async with running_member(scenario.flags) as (member, server):
            client = await connect(member)
            mismatches = await asyncio.to_thread(
                V2Replay(scenario, server, client).mismatches, sleep
            )
    differing = {mismatch.step.step for mismatch in mismatches}
    assert differing == expected, "\n".join(map(str, mismatches))


@on_each_host(with_http(V3))
async def test_v3_responds_as_recorded(name: str, connect: Connect) -> None:
    departures = V3_DEPARTURES.get(name, {})
    assert await replay_v3(connect, V3[name], ["--quota-mode=alarm"], departures) == []


@on_each_host(with_http(TODAY))
async def test_v3_responds_like_etcd_3_7(name: str, connect: Connect) -> None:
    departures = TODAY_DEPARTURES.get(name, {})
    assert await replay_v3(connect, TODAY[name], ["--claim-version=3.7.1"], departures) == []


async def replay_v3(
    connect: Connect,
    steps: tuple[v3_golden.Step, ...],
    flags: Sequence[str],
    without: Container[int],
) -> list[str]:
    async with running_member([*flags, *steps[0]["flags"]]) as (member, server):
        client = await connect(member)
        return await asyncio.to_thread(V3Replay(server, steps, client).run, without)
