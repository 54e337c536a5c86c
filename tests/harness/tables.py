"""The route and method tables of a real member, for tests that must cover every entry.

Routes and RPCs exist only once a member has wired its parts together, so this module starts one.
"""

from __future__ import annotations

import asyncio
import functools
import tempfile
from typing import NamedTuple

from tests.harness.processes import Endpoint
from vard_http.config import load
from vard_http.server.member import Member
from vard_http.v3.rpc.json_paths import PATHS


class Tables(NamedTuple):
    routes: dict[str, list[str]]
    """By path on the client port: its HTTP methods, or none if its handler decides. The paths in
    `json_paths` are left out."""
    rpcs: list[str]
    """Such as "etcdserverpb.KV/Range"."""
    json_paths: dict[str, str]
    """By path below /v3/: the RPC that it calls."""


@functools.cache
def tables() -> Tables:
    with tempfile.TemporaryDirectory() as directory:
        return asyncio.run(_read_tables(directory))


async def _read_tables(directory: str) -> Tables:
    endpoint = Endpoint()
    flags = {
        "data-dir": directory,
        "listen-client-urls": endpoint.client_url,
        "advertise-client-urls": endpoint.client_url,
        "listen-peer-urls": endpoint.peer_url,
        "enable-v2": "true",
    }
    try:
        async with Member(
            load([f"--{name}={value}" for name, value in flags.items()], {})
        ) as member:
            json_routes = {f"{top}/{path}" for top in ("/v3", "/v3beta") for path in PATHS}
            routes = (route for route in member.service.routes if route.path not in json_routes)
            return Tables(
                {route.base: list(map(bytes.decode, route.method_names)) for route in routes},
                [path.decode().removeprefix("/") for path in member.v3._methods],
                dict(PATHS),
            )
    finally:
        endpoint.release()
