"""Middlewares that programs usually have, and an application that mounts the API behind them."""

import asyncio
import contextlib

from aiohttp import web

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.httpapi import create_app

PREFIX = "/etcd"


@web.middleware
async def log_bodies(request, handler):
    with contextlib.suppress(UnicodeDecodeError):
        await request.text()
    return await handler(request)


@web.middleware
async def inspect_forms_and_json(request, handler):
    with contextlib.suppress(ValueError):
        if request.content_type == "application/x-www-form-urlencoded":
            await request.post()
        else:
            await request.json()
    return await handler(request)


@web.middleware
async def time_out(request, handler):
    try:
        return await asyncio.wait_for(asyncio.create_task(handler(request)), TIMEOUT_SECONDS)
    except TimeoutError:
        raise web.HTTPGatewayTimeout from None


@web.middleware
async def trust_a_proxy(request, handler):
    return await handler(request.clone(remote="127.0.0.2"))


USUAL = {
    "logging": [log_bodies],
    "parsing": [inspect_forms_and_json],
    "timeout": [time_out],
    "forwarded": [trust_a_proxy],
    "all": [time_out, trust_a_proxy, log_bodies, inspect_forms_and_json],
}


def mounting(member, middlewares):
    """Returns an application that has the member's API below PREFIX."""
    host = web.Application(middlewares=middlewares, client_max_size=64 << 20)
    host.add_subapp(PREFIX, create_app(member))
    return host
