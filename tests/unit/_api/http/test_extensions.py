"""Tests the middlewares, routes and signal handlers that a program adds to the application."""

import asyncio
import contextlib
import gc
import itertools
import tracemalloc
import weakref
from contextvars import ContextVar

import orjson
import pytest
from aiohttp import web

from tests.harness.clients.curl import curl, needs_curl
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from tests.unit._api.http.serving import (
    AIOHTTP,
    APP,
    EXTENDED,
    MOUNTED,
    serving,
    with_middlewares,
)
from vard_http._listener.limits import _WATCH_BYTES
from vard_http._listener.memory import Reservation
from vard_http.embed import Server

KEY = "/v2/keys/k"

every_server = pytest.mark.parametrize("kind", [EXTENDED, APP, MOUNTED])


@contextlib.asynccontextmanager
async def connection(api, data):
    reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
    writer.write(data)
    with contextlib.closing(writer):
        yield reader


@every_server
async def test_a_middleware_reads_waits_refuses_and_changes(kind, aiohttp_client):
    seen = []

    @web.middleware
    async def meddle(request, handler):
        form = await request.post()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await asyncio.sleep(0)
            if request.match_info["tail"].startswith("secret"):
                raise web.HTTPForbidden(text="no")
            response = await handler(request)
        seen.append((request.remote, request.query["x"], form["value"], response.status))
        response.set_status(299, "Changed")
        response.set_cookie("seen", "yes")
        response.text = response.text.upper()
        return response

    async with serving(kind, aiohttp_client, with_middlewares(meddle)) as api:
        for key in "ab":
            put = await api.request("PUT", f"/v2/keys/{key}?x={key}", data={"value": "v"})
            assert (put.status, put.reason, put.cookies["seen"].value) == (299, "Changed", "yes")
            assert (await put.json())["NODE"]["KEY"] == f"/{key.upper()}"
        for target in ("/v2/keys/secret", "/v2%2Fkeys/%73ecret", "/v2/keys/secret" + "/a" * 1000):
            refused = await api.request("PUT", target, data={"value": "v"})
            assert (refused.status, await refused.text()) == (403, "no")
    assert seen == [("127.0.0.1", key, "v", 201) for key in "ab"]


async def test_the_match_info_names_the_route_that_serves_the_request(aiohttp_client):
    methods = ("GET", "HEAD", "PUT", "POST", "DELETE", "PROPFIND")
    tails = {"": None, "/": "", "/a/b/": "a/b/", "/a%2F%0A": "a/\n", "/{x}": "{x}"}

    @web.middleware
    async def describe(request, handler):
        info = request.match_info
        found = [info.route.method, info.route.resource.canonical, info.get("tail")]
        return web.Response(headers={"Found": orjson.dumps(found).decode()})

    async with serving(EXTENDED, aiohttp_client, with_middlewares(describe)) as api:
        routes = api.member.service.routes
        reached = set()
        for route, method, tail in itertools.product(routes, methods, tails):
            path = route.base + ("" if tails[tail] is None else "/" + tails[tail])
            if "//" not in path and routes.find(method.encode(), path.encode()) is route:
                response = await api.request(method, route.base + tail)
                pattern = route.base + "/{tail}" if tail else route.base
                expected = [method if route.method_names else "*", pattern, tails[tail]]
                assert orjson.loads(response.headers["Found"]) == expected
                reached.add(route)
        assert reached == set(routes)


@every_server
async def test_an_added_route_is_served(kind, aiohttp_client, tmp_path):
    (tmp_path / "file.txt").write_text("content" * 100_000)

    async def echo(request):
        return web.Response(text=f"{dict(request.match_info)} {await request.text()}")

    async def count(request):
        response = web.StreamResponse(status=202)
        await response.prepare(request)
        for part in (b"1", b"2"):
            await response.write(part)
        return response

    def configure(app):
        app.add_routes([web.get("/", echo), web.post("/{name}", echo), web.get("/count", count)])
        app.add_routes([web.get("/v2/keys/own", echo), web.static("/files", tmp_path)])

    async def fetch(method, target, **options):
        response = await api.request(method, target, **options)
        return response.status, await response.text()

    async with serving(kind, aiohttp_client, configure) as api:
        assert await fetch("GET", "/") == await fetch("GET", "/v2/keys/own") == (200, "{} ")
        assert await fetch("POST", "/x", data="b", expect100=True) == (200, "{'name': 'x'} b")
        assert (await fetch("POST", "/x", data=bytes((1 << 20) + 1)))[0] == 413
        assert await fetch("GET", "/count") == (202, "12")
        assert await fetch("GET", "/files/file.txt") == (200, "content" * 100_000)
        head = await api.request("HEAD", "/files/file.txt")
        assert head.content_length == 700_000
        assert (await fetch("PUT", "/count"))[0] == 405
        assert await fetch("GET", "/no/route") == (404, "404 page not found\n")
        assert "etcdserver" in (await fetch("GET", "/version"))[1]
        assert (await fetch("POST", "/ui"))[0] == 405  # The member's path is the longer one.
        assert (await fetch("GET", "/count", headers={"Host": "other.example"}))[0] == 421
        assert (await fetch("POST", "/x", headers={"Origin": "http://other.example"}))[0] == 403


@every_server
async def test_a_signal_handler_changes_and_compresses_streams(kind, aiohttp_client):
    async def add_header(request, response):
        response.headers["X-Added"] = request.method

    @web.middleware
    async def compress(request, handler):
        response = await handler(request)
        response.enable_compression()
        return response

    async def lines(request):
        response = web.StreamResponse()
        response.enable_compression()
        await response.prepare(request)
        await response.write(b"line\n" * 1000)
        return response

    def configure(app):
        app.on_response_prepare.append(add_header)
        app.middlewares.append(compress)
        app.router.add_get("/lines", lines)

    async with serving(kind, aiohttp_client, configure) as api:
        stream = await api.request("GET", f"{KEY}?wait=true&stream=true")
        put = await api.request("PUT", KEY, data={"value": "v" * 5000})
        assert await stream.content.readline() == await put.read()
        assert (stream.headers["X-Added"], put.headers["X-Added"]) == ("GET", "PUT")
        own = await api.request("GET", "/lines")
        assert await own.read() == b"line\n" * 1000
        assert put.headers["Content-Encoding"] == own.headers["Content-Encoding"] == "deflate"
        async with api.session.ws_connect(api.url("/v3/watch")) as socket:
            assert socket._response.headers["X-Added"] == "GET"


@every_server
async def test_the_handler_gets_the_clone_that_a_middleware_passes_on(kind, aiohttp_client):
    @web.middleware
    async def move(request, handler):
        if request.method == "PUT":
            request = request.clone(rel_url=request.raw_path + "-moved")
        return await handler(request)

    async with serving(kind, aiohttp_client, with_middlewares(move)) as api:
        put = await api.request("PUT", KEY, data={"value": "v"})
        assert (await put.json())["node"]["key"] == "/k-moved"
        assert (await api.request("GET", KEY)).status == 404


async def test_a_clone_cannot_store_a_body_that_was_read_in_part(aiohttp_client):
    @web.middleware
    async def declare_form(request, handler):
        return await handler(request.clone(headers={**request.headers, "Content-Type": FORM}))

    async with serving(EXTENDED, aiohttp_client, with_middlewares(declare_form)) as api:
        for size, status in ((1 << 20) - 6, 201), (1 << 20, 413):
            response = await api.request("PUT", f"{KEY}{size}", data=b"value=" + b"v" * size)
            assert response.status == status


async def test_a_middleware_may_call_the_handler_twice(aiohttp_client):
    @web.middleware
    async def repeat(request, handler):
        await handler(request)
        return await handler(request)

    async with serving(EXTENDED, aiohttp_client, with_middlewares(repeat)) as api:
        event = await (await api.request("PUT", KEY, data={"value": "v"})).json()
        assert event["node"]["value"] == event["prevNode"]["value"] == "v"


async def test_a_middleware_reads_the_body_of_a_duplex_request(aiohttp_client):
    bodies = []
    parts = (b'{"create_request":', b'{"key":"aw=="}}')

    @web.middleware
    async def read(request, handler):
        bodies.append(await request.read())
        return await handler(request)

    async def body():
        for part in parts:
            yield part

    async with serving(EXTENDED, aiohttp_client, with_middlewares(read)) as api:
        watch = await api.request("POST", "/v3/watch", data=body())
        assert orjson.loads(await watch.content.readline())["result"]["created"]
    assert bodies == [b"".join(parts)]


async def test_a_middleware_sees_the_rejection_of_a_large_request(aiohttp_client):
    statuses = []

    @web.middleware
    async def record(request, handler):
        await request.read()
        response = await handler(request)
        statuses.append(response.status)
        return response

    async with serving(EXTENDED, aiohttp_client, with_middlewares(record)) as api:
        memory = api.member.memory
        size = memory.limit // 2 + 1
        memory.reserve(Reservation(), size, None, server_bytes=size)
        for size in (10_000, 500_000):
            assert (await api.request("PUT", KEY, data={"value": "v" * size})).status == 429
    assert statuses == [429, 429]


@needs_curl
async def test_a_middleware_sees_http2(aiohttp_client):
    @web.middleware
    async def tell_version(request, handler):
        response = await handler(request)
        response.text = f"{request.version.major} {await request.text()}"
        return response

    async with serving(EXTENDED, aiohttp_client, with_middlewares(tell_version)) as api:
        arguments = ("--http2-prior-knowledge", "-XPUT", "-dvalue=v", str(api.url(KEY)))
        assert await asyncio.to_thread(curl, *arguments) == ("2", 201, b"2 value=v")


@pytest.mark.parametrize("fault", ["raises", "returns nothing", "adds a line break"])
async def test_a_faulty_middleware_gives_a_500(fault, aiohttp_client):
    @web.middleware
    async def faulty(request, handler):
        response = await handler(request)
        if fault == "raises":
            raise LookupError("a secret")
        response.headers["X-Key"] = "a\r\nX-Forged: b"
        return None if fault == "returns nothing" else response

    async with serving(EXTENDED, aiohttp_client, with_middlewares(faulty)) as api:
        response = await api.request("GET", KEY)
        assert response.status == 500
        assert await response.json() == {"message": "Internal Server Error"}


async def test_pipelined_requests_get_their_own_responses_and_contexts(aiohttp_client):
    user = ContextVar("user", default="nobody")
    release = asyncio.Event()
    inherited = []

    @web.middleware
    async def linger(request, handler):
        inherited.append(user.get())
        user.set(request.path)
        response = await handler(request)
        if "wait" in request.query:
            await release.wait()  # The next request starts meanwhile.
            return web.Response(status=502)
        release.set()
        return response

    targets = (f"{KEY}?wait=true&waitIndex=1", "/version", KEY)
    requests = b"".join(request_bytes("GET", target) for target in targets)
    last = request_bytes("GET", "/none", {"Connection": "close"})
    async with serving(EXTENDED, aiohttp_client, with_middlewares(linger)) as api:
        await api.request("PUT", KEY, data={"value": "v"})
        release.clear()
        async with connection(api, requests + last) as reader:
            received = await reader.read()
    statuses = [part[:3] for part in received.split(b"HTTP/1.1 ")[1:]]
    assert statuses == [b"200", b"200", b"200", b"404"]
    assert set(inherited) == {"nobody"}


@pytest.mark.parametrize("target", [f"{KEY}?wait=true", f"{KEY}?wait=true&stream=true"])
async def test_a_timeout_ends_a_watch_without_a_second_response(target, aiohttp_client):
    timeouts = []

    @web.middleware
    async def time_out(request, handler):
        try:
            async with asyncio.timeout(None) as timeout:
                timeouts.append(timeout)
                return await handler(request)
        except TimeoutError:
            return web.Response(status=504)

    async with serving(EXTENDED, aiohttp_client, with_middlewares(time_out)) as api:
        async with connection(api, request_bytes("GET", target)) as reader:
            await reader.readuntil(b"\r\n\r\n")
            timeouts[0].reschedule(0)
            assert await reader.read() == b""
        assert (api.member.service.v2_api.store.watchers, api.member.memory.used_bytes) == (0, 0)


async def test_an_added_stream_that_a_half_close_cuts_does_not_look_complete(aiohttp_client):
    async def endless(request):
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b"first")
        await asyncio.Event().wait()

    def configure(app):
        app.router.add_get("/endless", endless)

    async with serving(EXTENDED, aiohttp_client, configure) as api:
        reader, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
        with contextlib.closing(writer):
            writer.write(request_bytes("GET", "/endless"))
            await reader.readuntil(b"first\r\n")
            writer.write_eof()
            assert await reader.read() == b""


@pytest.mark.parametrize("kind", [AIOHTTP, EXTENDED])
async def test_long_polls_take_what_is_counted_and_leave_nothing(kind, aiohttp_client):
    count = 200
    poll = request_bytes("GET", f"{KEY}?wait=true")
    async with serving(kind, aiohttp_client) as api, contextlib.AsyncExitStack() as polls:
        store = api.member.service.v2_api.store
        writers = []
        for _ in range(count):
            _, writer = await asyncio.open_connection(api.origin.host, api.origin.port)
            writers.append(polls.enter_context(contextlib.closing(writer)))
        tasks_before = asyncio.all_tasks()
        gc.collect()
        gc.disable()
        polls.callback(gc.enable)
        tracemalloc.start()
        polls.callback(tracemalloc.stop)
        for writer in writers:
            writer.write(poll)
        await until(lambda: store.watchers == count)
        taken, _ = tracemalloc.get_traced_memory()
        # The limit on watches counts what each takes, and the buffers' budget what aiohttp adds.
        assert taken <= count * _WATCH_BYTES + api.member.memory.used_bytes
        assert kind == EXTENDED or api.member.memory.used_bytes <= count * (8 << 10)

        tasks = weakref.WeakSet(asyncio.all_tasks() - tasks_before)
        assert len(tasks) >= count
        for writer in writers[::2]:
            writer.close()
        await api.request("PUT", KEY, data={"value": "v"})
        await until(lambda: len(tasks) < 10 and api.member.memory.used_bytes == 0)
        assert store.watchers == 0


def test_a_server_in_its_own_thread_configures_each_start_and_cleans_up():
    steps = []

    async def resources(app):
        steps.append("start")
        yield
        steps.append("stop")

    with Server(configure_app=lambda app: app.cleanup_ctx.append(resources)) as server:
        server.restart()
    assert steps == ["start", "stop"] * 2


def test_the_builtin_server_has_no_application_to_configure():
    with pytest.raises(ValueError, match="http_server"):
        Server(configure_app=print, http_server="builtin")
