"""Runs a whole member in process, and serves its HTTP API in each of the supported ways."""

import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

import aiohttp
from aiohttp import web
from aiohttp.typedefs import Middleware
from pytest_aiohttp import AiohttpClient
from yarl import URL

from vard_http._server.member import Member
from vard_http.embed import Server
from vard_http.httpapi import create_app

BUILTIN = "builtin"
AIOHTTP = "aiohttp"
"""These two are the values of --http-server."""
EXTENDED = "extended"
"""The member's listener runs the application with a middleware that looks at everything."""
APP = "app"
"""pytest-aiohttp serves the application."""
MOUNTED = "mounted"
"""Another application has ours below PREFIX, and runs with aiohttp's default settings."""

PREFIX = "/apps/etcd"


@dataclass
class Api:
    """Sends requests to a member. `prefix` is the path at which its API is mounted."""

    member: Member
    session: aiohttp.ClientSession
    origin: URL
    prefix: str = ""

    def url(self, target: str) -> URL:
        return URL(f"{self.origin}{self.prefix}{target}", encoded=True)

    async def request(self, method: str, target: str, **options) -> aiohttp.ClientResponse:
        url = self.url(target)
        return await self.session.request(method, url, allow_redirects=False, **options)

    async def post_v3(self, path: str, body: dict, token: str = "") -> dict:
        headers = {"Authorization": token} if token else {}
        response = await self.request("POST", f"/v3/{path}", json=body, headers=headers)
        assert response.status == 200, await response.text()
        return await response.json()


@web.middleware
async def look(request, handler):
    assert request.url.path == request.path
    response = await handler(request)
    assert "X-Unknown" not in response.headers
    return response


def with_middlewares(*middlewares: Middleware):
    return lambda app: app.middlewares.extend(middlewares)


@contextlib.asynccontextmanager
async def serving(
    kind: str, aiohttp_client: AiohttpClient, configure=None, **settings
) -> AsyncIterator[Api]:
    """Yields the API of a new member that has `settings`. `configure` gets its application."""
    if kind == EXTENDED:
        settings["configure_app"] = configure or with_middlewares(look)
    http_server = AIOHTTP if kind in (AIOHTTP, EXTENDED) else BUILTIN
    server = Server(
        shared_loop=True, enable_v2=True, bcrypt_cost=4, http_server=http_server, **settings
    )
    async with server, aiohttp.ClientSession() as session:
        member = server.member
        app = create_app(member) if kind in (APP, MOUNTED) else None
        if app is not None and configure is not None:
            configure(app)
        if kind == APP:
            client = await aiohttp_client(app)
            yield Api(member, client.session, client.make_url("/").origin())
            await client.close()
        elif kind == MOUNTED:
            async with mounted(member, app=app) as origin:
                yield Api(member, session, origin, PREFIX)
        else:
            yield Api(member, session, URL(server.endpoint))


@contextlib.asynccontextmanager
async def mounted(member: Member, *middlewares: Middleware, app=None) -> AsyncIterator[URL]:
    """Serves an application that has the member's API below PREFIX, and yields its origin."""
    host = web.Application(middlewares=middlewares)
    host.add_subapp(PREFIX, app or create_app(member))
    runner = web.AppRunner(host)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield URL.build(scheme="http", host="127.0.0.1", port=runner.addresses[0][1])
    finally:
        await runner.cleanup()
