"""Replays the exchanges recorded from etcd against the aiohttp application."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Iterable, Mapping, Sequence

import pytest
from pytest_aiohttp import AiohttpClient

from tests.e2e.conformance import golden
from tests.e2e.conformance.aiohttp_replay import BlockingClient, V2Replay, V3Replay, running_member
from tests.e2e.conformance.clock import driven_clock
from tests.e2e.conformance.departures import SKIPPED_SCENARIOS, TODAY_DEPARTURES, V3_DEPARTURES
from tests.harness.clients import v3_golden
from vard_http.httpapi import create_app

pytestmark = pytest.mark.ci

V2_DIFFERENCES: Mapping[str, Mapping[int, str]] = {
    "methods-keys": {
        10: "aiohttp's parser rejects a method that it does not know",
        11: "aiohttp's client sends the method `get` in upper case",
    },
}
"""Lists the steps that differ because of aiohttp, with the reason."""

SMOKE = {"keys-basic", "path-cleaning", "watch-live", "kv-basic", "watch-gateway", "gw-paths"}
"""`make test` replays these scenarios, and CI the others too."""

V3 = v3_golden.load()
TODAY = v3_golden.load(v3_golden.TODAY_GOLDEN_FILE)


def with_smoke_marks(names: Iterable[str]) -> list[object]:
    return [pytest.param(name, marks=[pytest.mark.smoke] * (name in SMOKE)) for name in names]


def with_http(scenarios: Mapping[str, Sequence[v3_golden.Step]]) -> list[str]:
    """Returns the scenarios that use HTTP, except those that restart the server's process."""
    return [
        name
        for name, steps in scenarios.items()
        if {"http", "server"} & {step["via"] for step in steps} == {"http"}
        and name not in SKIPPED_SCENARIOS
    ]


@pytest.mark.parametrize("name", with_smoke_marks(golden.load()))
async def test_v2_responds_as_recorded(name: str, aiohttp_client: AiohttpClient) -> None:
    scenario = golden.load()[name]
    expected = set(V2_DIFFERENCES.get(name, ()))
    with driven_clock(scenario) as sleep:
        async with running_member(scenario.flags) as (member, server):
            client = BlockingClient(await aiohttp_client(create_app(member)))
            mismatches = await asyncio.to_thread(
                V2Replay(scenario, server, client).mismatches, sleep
            )
    differing = {mismatch.step.step for mismatch in mismatches}
    assert differing == expected, "\n".join(map(str, mismatches))


@pytest.mark.parametrize("name", with_smoke_marks(with_http(V3)))
async def test_v3_responds_as_recorded(name: str, aiohttp_client: AiohttpClient) -> None:
    departures = V3_DEPARTURES.get(name, {})
    assert await replay_v3(aiohttp_client, V3[name], [], departures) == []


@pytest.mark.parametrize("name", with_http(TODAY))
async def test_v3_responds_like_etcd_3_7(name: str, aiohttp_client: AiohttpClient) -> None:
    departures = TODAY_DEPARTURES.get(name, {})
    assert await replay_v3(aiohttp_client, TODAY[name], ["--claim-version=3.7.1"], departures) == []


async def replay_v3(
    aiohttp_client: AiohttpClient,
    steps: tuple[v3_golden.Step, ...],
    flags: Sequence[str],
    without: Container[int],
) -> list[str]:
    async with running_member([*flags, *steps[0]["flags"]]) as (member, server):
        client = BlockingClient(await aiohttp_client(create_app(member)))
        return await asyncio.to_thread(V3Replay(server, steps, client).run, without)
