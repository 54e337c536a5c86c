"""Finds a running server's hidden v2 nodes, whose names begin with `_`, and which no listing has.

vard_http sends them in a backup. etcd shows them only to a watch of its past events, so they can be
found for as long as it has all of those: it keeps 1,000.
"""

import asyncio
import math
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

import msgspec

from vard_http._backup import subtree
from vard_http._backup.http_server import HttpServer, read_start
from vard_http.client._tree import hidden_roots

NO_EVENT_SECONDS: Final = 1.0
"""A past event directly follows the head of the response. After this long, there is none."""


class _Node(msgspec.Struct, rename="camel"):
    modified_index: int
    key: str = "/"


class _Event(msgspec.Struct):
    node: _Node


async def find_hidden(server: HttpServer) -> set[bytes] | None:
    """Returns the nodes that have a hidden name, or None if that cannot be known.

    Raises OSError.
    """
    paths = await _paths_in_backup(server)
    if paths is not None:
        return set(hidden_roots(paths))
    paths = await _paths_in_events(server)
    if paths is None:
        return None
    return {path for path in hidden_roots(paths) if await _may_exist(server, path)}


async def _paths_in_backup(server: HttpServer) -> list[bytes] | None:
    async with server.open("/vard/backup?v2-subtree=/") as response:
        start = await read_start(response, 1)
        # A member of 0.13 ignores the query, and would send all data of both APIs.
        if response.status != HTTPStatus.OK or not start.startswith(b"["):
            return None
        body = start + await read_start(response, math.inf)
    try:
        rows, _ = subtree.decode(body)
    except msgspec.DecodeError:
        return None
    return [path for path, *_ in rows]


async def _paths_in_events(server: HttpServer) -> list[bytes] | None:
    """Returns every path that has ever been written, or None unless the server shows them all."""
    paths: list[bytes] = []
    index = 0
    while True:
        watch = f"/v2/keys/?wait=true&recursive=true&waitIndex={index + 1}"
        async with server.open(watch) as response:
            if response.status != HTTPStatus.OK:
                return None
            latest = int(response.headers.get("x-etcd-index", 0))
            try:
                async with asyncio.timeout(NO_EVENT_SECONDS):
                    body = await response.read_some()
            except TimeoutError:
                return paths
            body += await read_start(response, math.inf)
        try:
            node = msgspec.json.decode(body, type=_Event).node
        except msgspec.DecodeError, UnicodeDecodeError:
            return None
        if node.modified_index <= index or "\N{REPLACEMENT CHARACTER}" in node.key:
            return None
        paths.append(node.key.encode())
        index = node.modified_index
        if index >= latest:
            return paths


async def _may_exist(server: HttpServer, path: bytes) -> bool:
    status, _ = await server.get(f"/v2/keys{quote(path)}")
    return status != HTTPStatus.NOT_FOUND
