"""Checks what `aiohttp_app/internals.py` relies on. A failure means that aiohttp has changed it."""

import ast
import asyncio
import inspect
from pathlib import Path

import pytest
from aiohttp import StreamReader, web
from aiohttp.http import StreamWriter
from aiohttp.test_utils import make_mocked_request

from tests.unit._api.http.serving import AIOHTTP, BUILTIN, serving
from vard_http._api.aiohttp_app import app, internals
from vard_http._api.aiohttp_app.internals import LazyRequest, LazyResponse, ProtocolStandIn
from vard_http._api.aiohttp_app.router import Router

TARGET = "/v2/keys/a%20b?value=1&x=%C3%A4"
HEADERS = {"Cookie": "c=d", "Forwarded": "for=1.2.3.4", "If-Match": '"e"', "Range": "bytes=1-2"}
DEPRECATED = {"loop", "message", "has_body", "output_length"}
PER_REQUEST = {"content", "match_info", "protocol", "task", "transport", "writer"}
NEEDS_MATCH_INFO = {"app", "config_dict"}


def properties_of(kind):
    """Returns the names of the public attributes that a class computes."""
    members = inspect.getmembers(kind, inspect.isdatadescriptor)
    return sorted({name for name, _ in members if not name.startswith("_")} - DEPRECATED)


@pytest.fixture
def spy(monkeypatch):
    """Replaces the handler of /v2/keys, and leaves the application without a middleware."""

    def replace(handler):
        monkeypatch.setattr(app, "HANDLERS", app.HANDLERS._replace(keys=handler))

    return replace


async def test_nothing_constructs_the_objects_of_a_usual_request(spy, aiohttp_client):
    types = []

    async def handler(request):
        response = await app.handle_keys(request)
        types.append((type(request).__base__, type(response)))
        return response

    spy(handler)
    async with serving(AIOHTTP, aiohttp_client) as api:
        assert (await api.request("PUT", TARGET)).status == 201
        assert (await api.request("GET", TARGET)).status == 200
    assert types == [(LazyRequest, LazyResponse)] * 2


async def test_any_first_look_at_a_request_gives_aiohttps_own_value(spy, aiohttp_client):
    names = sorted(set(properties_of(web.Request)) - PER_REQUEST - NEEDS_MATCH_INFO)
    assert {"path", "query", "cookies", "headers", "content_type"} <= set(names)
    seen = {}

    async def handler(request):
        name = names[len(seen)]
        seen[name] = getattr(request, name)
        return web.Response()

    spy(handler)
    async with serving(AIOHTTP, aiohttp_client) as api:
        for _ in names:
            sent = (await api.request("GET", TARGET, headers=HEADERS)).request_info.headers
    theirs = make_mocked_request("GET", TARGET, sent)
    of_server = {"remote": "127.0.0.1", "client_max_size": 0, "keep_alive": True}
    assert seen == {name: of_server.get(name, getattr(theirs, name)) for name in names}


async def test_any_first_look_at_a_response_gives_aiohttps_own_value(spy, aiohttp_client):
    names = properties_of(web.Response)
    assert {"body", "status", "headers", "keep_alive"} <= set(names)
    seen = {}

    async def handler(request):
        response = await app.handle_keys(request)
        name = names[len(seen)]
        seen[name] = getattr(response, name)
        return await app.handle_keys(request)

    spy(handler)
    async with serving(AIOHTTP, aiohttp_client) as api:
        for _ in names:
            got = await api.request("GET", TARGET)
        headers = {k: v for k, v in got.headers.items() if k not in ("Date", "Content-Length")}
        theirs = web.Response(status=got.status, headers=headers, body=await got.read())
    assert seen == {name: getattr(theirs, name) for name in names}


def test_the_stand_in_has_what_aiohttp_reads_of_its_protocol():
    used = {
        node.attr
        for kind in (web.BaseRequest, web.Request, StreamReader)
        for node in ast.walk(ast.parse(inspect.getsource(kind)))
        if isinstance(node, ast.Attribute) and ast.unparse(node.value).endswith("protocol")
    }
    assert "ssl_context" in used
    assert used <= set(dir(ProtocolStandIn(asyncio.Transport(), print)))


@pytest.mark.parametrize("kind", [AIOHTTP, BUILTIN])
async def test_only_builtin_bypasses_the_application(kind, aiohttp_client, monkeypatch):
    paths = []
    resolve = Router.resolve

    async def record(router, request):
        paths.append(request.path)
        return await resolve(router, request)

    monkeypatch.setattr(Router, "resolve", record)
    async with serving(kind, aiohttp_client) as api:
        assert (await api.request("PUT", "/v2/keys/k?value=1")).status == 201
        await api.post_v3("kv/range", {"key": "YQ=="})
        assert (await api.request("GET", "/none")).status == 404
        async with api.session.ws_connect(api.url("/v3/watch")):
            pass
    expected = ["/v2/keys/k", "/v3/kv/range", "/none", "/v3/watch"]
    assert paths == (expected if kind == AIOHTTP else [])


def test_no_other_file_uses_a_private_attribute_of_aiohttp():
    """aiohttp may change those in any release. A subclass could use them without a warning."""
    kinds = (web.RequestHandler, web.Request, web.Response, web.UrlMappingMatchInfo, StreamWriter)
    theirs = {
        name
        for kind in (*kinds, web.Server, web.UrlDispatcher())
        for name in (*dir(kind), *getattr(kind, "ATTRS", ()))
        if name.startswith("_") and not name.startswith("__")
    }
    used = {
        name
        for path in Path(app.__file__).parent.rglob("*.py")
        if "from aiohttp" in path.read_text() and path != Path(internals.__file__)
        for definition in ast.parse(path.read_text()).body
        for name in foreign_attributes(definition)
    }
    assert "_messages" in theirs
    assert "raw_headers" in used
    assert used & theirs == set()


def foreign_attributes(definition):
    """Yields the attributes that a definition uses, except those of a class of our own."""
    is_ours = "web." not in "".join(map(ast.unparse, getattr(definition, "bases", ())))
    for node in ast.walk(definition):
        if isinstance(node, ast.Attribute) and not (is_ours and ast.unparse(node.value) == "self"):
            yield node.attr
