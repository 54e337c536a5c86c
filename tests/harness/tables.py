"""The route and method tables of a real member, for tests that must cover every entry.

Routes and RPCs exist only once a member has wired its parts together, so this module starts one.
"""

import asyncio
import functools
from typing import NamedTuple

from vard_http._api.v3.services.catalog import PATHS
from vard_http._peer import handshake
from vard_http.embed import Server


class Tables(NamedTuple):
    routes: dict[str, list[str]]
    """By path on the client port: its HTTP methods, or none if its handler decides. The paths in
    `json_paths` are left out."""
    rpcs: list[str]
    """Such as "etcdserverpb.KV/Range"."""
    json_paths: dict[str, str]
    """By path below /v3/: the RPC that it calls."""
    subtrees: set[str]
    """These paths of `routes` also serve everything below them."""
    websocket_paths: list[str]
    """These keys of `json_paths` also accept a WebSocket."""
    peer_routes: dict[str, str]
    """By path on the peer port: its HTTP method."""


@functools.cache
def tables() -> Tables:
    return asyncio.run(_read_tables())


async def _read_tables() -> Tables:
    features = {"enable_v2": True, "auto_rejoin": True, "auto_resize": True}
    async with Server(shared_loop=True, **features) as server:
        member = server.member
        json_routes = {f"{top}/{path}" for top in ("/v3", "/v3beta") for path in PATHS}
        routes = [route for route in member.service.routes if route.path not in json_routes]
        return Tables(
            {route.base: list(map(bytes.decode, route.method_names)) for route in routes},
            [path.decode().removeprefix("/") for path in member.v3._methods],
            dict(PATHS),
            {route.base for route in routes if route.is_subtree},
            [path for path in PATHS if member.v3.is_streaming(path)],
            {
                handshake.PATH: "GET",
                **{path.decode(): "GET" for path in member.peers._get_handlers},
                **{path.decode(): "POST" for path in member.peers._post_handlers},
            },
        )
