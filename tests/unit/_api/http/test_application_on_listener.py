"""Tests that the member's listener runs the aiohttp application, by its public interfaces."""

import ast
import itertools
from pathlib import Path
from unittest.mock import Mock

import pytest
from aiohttp import web
from aiohttp.http import StreamWriter

from tests.unit._api.http.serving import AIOHTTP, BUILTIN, serving
from vard_http._api.aiohttp_app import app
from vard_http._api.http.routing import Match
from vard_http._listener.http1 import parse_head
from vard_http.embed import Server

METHODS = (b"GET", b"HEAD", b"PUT", b"POST", b"DELETE", b"OPTIONS", b"get", b"PROPFIND")
TAILS = (
    b"",
    b"/",
    b"x",
    b"/a/b/",
    b"/%2F",
    b"/%",
    b"/\n",
    b"/\xff",
    b"/?#",
    b"/{x}",
    b"/a" * 500_000,
)


async def test_aiohttp_finds_the_route_that_the_listener_has_found():
    async with Server(shared_loop=True) as server:
        service = server.member.service
        handler = (await app.start_on_listener(service))(service)
        handler.serve_keys = lambda *_: served.append(service.keys_route)
        handler.serve_route = lambda route, *_: served.append(route)
        bases = {route.base.encode() for route in service.routes}
        routed = set()
        for method, base, tail in itertools.product(METHODS, bases, TAILS):
            if route := service.routes.find(method, base + tail):
                served = []
                head = parse_head(b"%b / HTTP/1.0\r\n\r\n" % method)
                handler.serve(head, Match(route, base + tail, b""), b"", Mock())
                assert served == [route], (method, base, tail[:10])
                routed.add(route)
        assert routed == set(service.routes)


@pytest.mark.parametrize("kind", [AIOHTTP, BUILTIN])
async def test_only_builtin_bypasses_the_application(kind, aiohttp_client, monkeypatch):
    paths = []
    resolve = web.UrlDispatcher.resolve

    async def record(router, request):
        paths.append(request.path)
        return await resolve(router, request)

    monkeypatch.setattr(web.UrlDispatcher, "resolve", record)
    async with serving(kind, aiohttp_client) as api:
        assert (await api.request("PUT", "/v2/keys/k?value=1")).status == 201
        await api.post_v3("kv/range", {"key": "YQ=="})
        async with api.session.ws_connect(api.url("/v3/watch")):
            pass
    assert paths == (["/v2/keys", "/v3/kv/range", "/v3/watch"] if kind == AIOHTTP else [])


def test_no_private_attribute_of_aiohttp_is_used():
    """aiohttp may change those in any release. A subclass could use them without a warning."""
    theirs = {
        name
        for kind in (web.RequestHandler, web.Request, web.Response, web.Server, StreamWriter)
        for name in (*dir(kind), *getattr(kind, "ATTRS", ()))
        if name.startswith("_") and not name.startswith("__")
    }
    used = {
        name
        for path in Path(app.__file__).parent.glob("*.py")
        if "from aiohttp" in path.read_text()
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
