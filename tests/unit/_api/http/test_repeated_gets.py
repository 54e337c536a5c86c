"""Checks that nobody can tell a repeated GET from one that the application has served."""

import asyncio
import re
from random import Random
from unittest import mock

import pytest
from aiohttp import web

from tests.harness.clients.wire import FORM, Connection, request_bytes
from tests.harness.tiers import first_in_smoke
from tests.unit._api.http.serving import AIOHTTP, BUILTIN, EXTENDED, serving, with_middlewares
from vard_http._api.common.accounting import sampling
from vard_http._api.v2.execution import KeysService

FILES = ("/a", "/d/b", "/d/_hidden", "/%C3%A4", "/a#b")
KEYS = (*FILES, *FILES, "", "/", "/d", "/d/", "//a", "/d/../a", "/../2", "/a/b", "/none", "/%61")
QUERIES = ("?recursive=false&sorted=false&quorum=false", "?quorum=true", "?sorted=x", "?")
VALUES = (b"v", b"%22%3C%FF", b"x" * 1500, b"y" * 3000, b"z" * 9000)

_VARYING = re.compile(
    rb'Date: [^\r]*|X-Raft-Index: \d+|Cluster-Id: \w+|"expiration":"[^"]*"|"ttl":\d+'
)


@pytest.fixture
def repeats(monkeypatch):
    """Makes the accounting sample as few requests as under load, and counts the repeated GETs."""
    monkeypatch.setattr(sampling, "EXACT_REQUESTS", 0)
    monkeypatch.setattr(sampling, "SAMPLES_PER_SECOND", 1)
    original = KeysService.count_repeated_get
    with mock.patch.object(KeysService, "count_repeated_get", autospec=True) as counting:
        counting.side_effect = original
        yield counting


def draw_requests(rng):
    query = ""
    for _ in range(400):
        if rng.random() < 0.05:
            query = rng.choice(("", "", *QUERIES))
        choice = rng.random()
        if choice < 0.1:
            form = b"value=" + rng.choice(VALUES) + rng.choice((b"", b"", b"&ttl=5000"))
            yield "PUT", "/v2/keys" + rng.choice(FILES), {"Content-Type": FORM}, form
        elif choice < 0.14:
            yield rng.choice(("DELETE", "HEAD")), "/v2/keys" + rng.choice(KEYS) + query
        else:
            yield "GET", "/v2/keys" + rng.choice(KEYS) + query


def has_fixed_length(body):
    """An expiration has no trailing zeros, and a HEAD does not show whether its key has one."""
    return bool(body) and b"expiration" not in body


def send_all(port, requests):
    with Connection(port) as connection:
        responses = [connection.request(*request) for request in requests]
    return [
        (
            each.status,
            _VARYING.sub(b"", each.body),
            [
                _VARYING.sub(b"", f"{name}: {value}".encode())
                for name, value in each.head.headers
                if name != "Content-Length" or has_fixed_length(each.body)
            ],
        )
        for each in responses
    ]


@web.middleware
async def pass_on(request, handler):
    return await handler(request)


async def observe(kind, aiohttp_client, requests):
    """Returns the responses to `requests`, and all that the member has counted for them."""
    async with serving(kind, aiohttp_client, with_middlewares(pass_on)) as api:
        await api.request("PUT", "/v2/keys/first")
        service = api.member.service.v2_api
        before = service.store.stats.gets_success, service.store.stats.gets_fail
        responses = await asyncio.to_thread(send_all, api.origin.port, requests)
        stats = service.store.stats
        gets = stats.gets_success - before[0], stats.gets_fail - before[1]
        durations = {name: sum(each.counts) for name, each in service.durations.items()}
        return responses, gets, service.received, service.failed, durations


@pytest.mark.parametrize("seed", first_in_smoke(range(4)))
async def test_responses_and_counts_are_those_of_the_application(seed, repeats, aiohttp_client):
    requests = list(draw_requests(Random(seed)))
    expected = await observe(EXTENDED, aiohttp_client, requests)
    assert not repeats.called
    assert await observe((AIOHTTP, BUILTIN)[seed % 2], aiohttp_client, requests) == expected
    assert repeats.call_count > 20


async def enable_v2_auth(api):
    await api.request("PUT", "/v2/auth/users/root", json={"user": "root", "password": "secret"})
    assert (await api.request("PUT", "/v2/auth/enable")).status == 200
    revoke = {"role": "guest", "revoke": {"kv": {"read": ["/*"]}}}
    root = {"Authorization": "Basic cm9vdDpzZWNyZXQ="}
    await api.request("PUT", "/v2/auth/roles/guest", json=revoke, headers=root)


async def enable_v3_auth(api):
    await api.post_v3("auth/user/add", {"name": "root", "password": "secret"})
    await api.post_v3("auth/role/add", {"name": "root"})
    await api.post_v3("auth/user/grant", {"user": "root", "role": "root"})
    await api.post_v3("auth/enable", {})


@pytest.mark.parametrize("enable_auth", [enable_v2_auth, enable_v3_auth])
async def test_authentication_ends_the_repetition(enable_auth, repeats, aiohttp_client):
    def statuses():
        return {connection.request("GET", "/v2/keys/a").status for _ in range(50)}

    async with serving(AIOHTTP, aiohttp_client) as api:
        await api.request("PUT", "/v2/keys/a")
        with Connection(api.origin.port) as connection:
            assert await asyncio.to_thread(statuses) == {200}
            assert repeats.called
            await enable_auth(api)
            assert await asyncio.to_thread(statuses) == {401}


async def test_two_requests_in_one_packet_get_two_responses(repeats, aiohttp_client):
    def values():
        with Connection(api.origin.port) as connection:
            for _ in range(50):
                connection.request("GET", "/v2/keys/a")
            connection.send(request_bytes("GET", "/v2/keys/a") + request_bytes("GET", "/v2/keys/b"))
            return [connection.read("GET").status for _ in range(2)]

    async with serving(AIOHTTP, aiohttp_client) as api:
        await api.request("PUT", "/v2/keys/a")
        assert await asyncio.to_thread(values) == [200, 404]
        assert repeats.called
