"""Tests the HTTP API on a member's listener, on aiohttp's server, and mounted in another app."""

import asyncio
import re
from base64 import b64encode
from urllib.parse import urljoin

import aiohttp
import orjson
import pytest

from tests.harness.waiting import until
from tests.unit._api.http.serving import (
    AIOHTTP,
    APP,
    BUILTIN,
    EXTENDED,
    MOUNTED,
    PREFIX,
    mounted,
    serving,
)
from vard_http._api.aiohttp_app.mounted import requests as aiohttp_requests
from vard_http._api.v2.keys import MAX_FORM_BYTES
from vard_http._api.v2.watches import MAX_BACKLOG_EVENTS
from vard_http._listener.handler import WRITE_SLICE_BYTES
from vard_http.embed import Server
from vard_http.httpapi import create_app

KEY = "/v2/keys/k"
ROOT = {"Authorization": "Basic " + b64encode(b"root:secret").decode()}

every_server = pytest.mark.parametrize("kind", [BUILTIN, AIOHTTP, EXTENDED, APP, MOUNTED])


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    monkeypatch.setattr(aiohttp_requests, "CHECK_INTERVAL_SECONDS", 0.01)
    monkeypatch.setattr(aiohttp_requests, "SHUTDOWN_GRACE_SECONDS", 0.01)


async def test_the_application_has_a_route_for_each_endpoint():
    async with Server(shared_loop=True, enable_v2=True) as server:
        app = create_app(server.member)
    routes = {(route.method, route.resource.canonical) for route in app.router.routes()}
    assert routes >= {
        ("PUT", "/v2/keys/{tail}"),
        ("POST", "/v3/kv/range"),
        ("GET", "/v3/watch"),
        ("GET", "/readyz"),
        ("GET", "/ui/status"),
        ("POST", "/vard/history/purge"),
    }
    assert ("*", "/{tail}") not in routes


@every_server
async def test_v2_long_polls_and_streams(kind, aiohttp_client):
    async with serving(kind, aiohttp_client) as api:
        store = api.member.service.v2_api.store
        poll = await api.request("GET", f"{KEY}?wait=true")
        stream = await api.request("GET", f"{KEY}?wait=true&stream=true")
        assert store.watchers == 2
        for value in "12":
            await api.request("PUT", KEY, data={"value": value})
            assert orjson.loads(await stream.content.readline())["node"]["value"] == value
        assert (await poll.json())["node"]["value"] == "1"
        stream.close()
        await until(lambda: store.watchers == 0)


@every_server
async def test_v3_streams_and_large_bodies(kind, aiohttp_client):
    async with serving(kind, aiohttp_client) as api:
        watch = await api.request("POST", "/v3/watch", json={"create_request": {"key": "aw=="}})
        assert orjson.loads(await watch.content.readline())["result"]["created"]
        await api.post_v3("kv/put", {"key": "aw==", "value": "MQ=="})
        (event,) = orjson.loads(await watch.content.readline())["result"]["events"]
        assert event["kv"]["value"] == "MQ=="

        value = "x" * (2 * WRITE_SLICE_BYTES)
        await api.request("PUT", KEY, data={"value": value})
        assert (await (await api.request("GET", KEY)).json())["node"]["value"] == value
        assert len(await (await api.request("GET", "/vard/backup")).read()) > 100
        watch.close()
        await until(lambda: api.member.memory.used_bytes == 0)


@every_server
async def test_invalid_requests_get_etcds_errors(kind, aiohttp_client):
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    async with serving(kind, aiohttp_client) as api:
        missing = await api.request("GET", "/none")
        assert (missing.status, await missing.text()) == (404, "404 page not found\n")
        wrong_method = await api.request("PATCH", "/v2/members")
        assert (wrong_method.status, wrong_method.headers["Allow"]) == (405, "GET,POST,DELETE,PUT")
        assert (await api.request("GET", "/v3/watch")).status == 405
        assert (await api.request("GET", "/v2/keys/%zz")).status == 400
        assert (await api.request("POST", "/v2/members", data=b"x" * 65537)).status == 413
        too_large = await api.request("PUT", KEY, headers=form, data=b"x" * (MAX_FORM_BYTES + 1))
        assert (await too_large.json())["cause"] == "http: POST too large"


@every_server
async def test_the_host_the_origin_and_the_user_are_checked(kind, aiohttp_client):
    settings = {"host_whitelist": "127.0.0.1", "cors": "http://a.example:80"}
    async with serving(kind, aiohttp_client, **settings) as api:
        assert (await api.request("GET", "/version", headers={"Host": "other"})).status == 421

        async def allowed_origin(method, target, origin):
            response = await api.request(method, target, headers={"Origin": origin})
            response.close()
            return response.headers.get("Access-Control-Allow-Origin")

        for method, target in (("OPTIONS", "/none"), ("GET", KEY), ("GET", f"{KEY}?wait=true")):
            assert (
                await allowed_origin(method, target, "http://a.example:80") == "http://a.example:80"
            )
            assert await allowed_origin(method, target, "http://b.example:80") is None
        for target in ("/vard/backup", "/vard/history/purge", "/ui/status"):
            assert await allowed_origin("GET", target, "http://a.example:80") is None

        await api.request("PUT", "/v2/auth/users/root", json={"user": "root", "password": "secret"})
        assert (await api.request("PUT", "/v2/auth/enable")).status == 200
        for target in ("/v2/auth/users", "/vard/backup", "/vard/history/purge"):
            assert (await api.request("GET", target)).status == 401
            assert (await api.request("GET", target, headers=ROOT)).status == 200
        for target in ("/v2/members/1", "/ui/v2/members/1"):
            assert (await api.request("DELETE", target, headers={"X-Vard-UI": "1"})).status == 401


@every_server
async def test_an_exception_gives_a_500_without_details(kind, aiohttp_client, monkeypatch):
    async with serving(kind, aiohttp_client) as api:
        with monkeypatch.context() as patch:
            patch.setattr(api.member.service, "backend", "a secret")
            response = await api.request("GET", "/version")
        assert response.status == 500
        assert await response.json() == {"message": "Internal Server Error"}


async def test_redirects_and_the_ui_stay_below_the_prefix(aiohttp_client):
    async with serving(MOUNTED, aiohttp_client) as api:
        for target, location in {
            "": "/",
            "/": "/ui",
            "/v3": "/v3/",
            "/v2/keys//a?x=1": "/v2/keys/a?x=1",
            "/../../secret": "/secret",
        }.items():
            response = await api.request("GET", target, headers={"Accept": "text/html"})
            assert urljoin(PREFIX + target, response.headers["Location"]) == PREFIX + location
        page = await (await api.request("GET", "/ui")).text()
        links = re.findall(r'(?:href|src)="([^"#]*)"', page)
        assert len(links) >= 3
        for link in links:
            path = urljoin(f"{PREFIX}/ui", link)
            assert (await api.session.get(api.origin.with_path(path))).status == 200, link
        created = await api.request("PUT", "/v2/keys/a%0Ab", data={"value": "1"})
        assert (await created.json())["node"]["key"] == "/a\nb"


async def test_the_hosts_shutdown_does_not_wait_for_watches():
    async with Server(shared_loop=True, enable_v2=True) as server:
        store = server.member.service.v2_api.store
        async with aiohttp.ClientSession() as session:
            async with asyncio.timeout(30), mounted(server.member) as origin:  # aiohttp waits 60 s.
                await session.get(f"{origin}{PREFIX}{KEY}?wait=true")
                assert store.watchers == 1
            assert store.watchers == 0


async def test_a_stopped_member_ends_its_watches_and_rejects_requests(aiohttp_client):
    async with Server(shared_loop=True, enable_v2=True) as server:
        client = await aiohttp_client(create_app(server.member))
        watch = await client.get(f"{KEY}?wait=true")
    with pytest.raises(aiohttp.ClientPayloadError):
        await watch.read()
    assert (await client.get(KEY)).status == 503


@every_server
async def test_a_stream_drops_the_watcher_of_a_client_that_does_not_read(kind, aiohttp_client):
    async with serving(kind, aiohttp_client) as api:
        store = api.member.service.v2_api.store
        memory = api.member.memory
        stream = await api.request("GET", f"{KEY}?wait=true&stream=true")
        (watcher,) = store.list_watchers()
        events = watcher.owner
        written = 0
        while events.backlog < MAX_BACKLOG_EVENTS:
            store.set(b"/1/k", b"v" * 20_000, now=1)
            store.backlog.deliver_all()
            written += 1
        assert store.watchers == 1
        assert memory.used_bytes > MAX_BACKLOG_EVENTS * 20_000
        store.set(b"/1/k", b"v", now=1)
        store.backlog.deliver_all()
        assert store.watchers == 0
        assert len((await stream.read()).splitlines()) == written
        await until(lambda: memory.used_bytes == 0)


@every_server
async def test_an_unread_response_delays_others_and_may_exceed_the_budget(kind, aiohttp_client):
    """Only memory that waits for a client delays large responses, and marks it as stalled."""
    async with serving(kind, aiohttp_client, max_client_buffer_bytes=16 << 20) as api:
        memory = api.member.memory
        value = "v" * 2 * memory.limit
        api.member.service.v2_api.store.set(b"/1/k", value.encode(), now=1)
        response = await api.request("DELETE", KEY)
        assert memory.congested
        assert (await response.json())["prevNode"]["value"] == value
        await until(lambda: memory.used_bytes == 0)
