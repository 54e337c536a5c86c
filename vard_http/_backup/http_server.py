"""Sends plain GET requests to a running etcd or vard_http that is being copied."""

import base64
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, closing
from dataclasses import dataclass, field
from typing import Final

from vard_http._config.urls import UNIX_SCHEMES, address_of, scheme_of
from vard_http._dial.http import HttpClient, Request, Timeouts
from vard_http._dial.http.response import Response
from vard_http._dial.tls import Tls

_MAX_BODY_BYTES: Final = 4 << 20


@dataclass(frozen=True)
class HttpServer:
    """Holds the address of one member, and how to reach it. Its methods raise OSError."""

    url: str
    tls: Tls
    timeout_seconds: float
    user: str = ""
    password: str = field(default="", repr=False)

    @asynccontextmanager
    async def open(self, path: str) -> AsyncIterator[Response]:
        """Yields the response as soon as its head has arrived."""
        socket = address_of(self.url) if scheme_of(self.url) in UNIX_SCHEMES else None
        timeouts = Timeouts(*[self.timeout_seconds] * 3)
        pair = f"{self.user}:{self.password}".encode(errors="surrogateescape")
        headers = [("Authorization", f"Basic {base64.b64encode(pair).decode()}")]
        origin = "http://localhost" if socket else self.url
        request = Request("GET", origin, path, headers if self.user else ())
        async with aclosing(HttpClient(self.tls.context, timeouts, unix_socket=socket)) as client:
            with closing(await client.send(request)) as response:
                yield response

    async def get(self, path: str) -> tuple[int, bytes]:
        """Returns the status and the start of the body."""
        async with self.open(path) as response:
            return response.status, await read_start(response)


async def read_start(response: Response, max_bytes: float = _MAX_BODY_BYTES) -> bytes:
    """Reads a body until it ends, or has at least `max_bytes`."""
    body = bytearray()
    while len(body) < max_bytes and (piece := await response.read_some()):
        body += piece
    return bytes(body)
