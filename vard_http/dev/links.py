"""A TCP proxy in front of every node's peer port, so that each directed link can be cut.

All members of a cluster are told the same peer URLs, so a link has no address of its own. But a
peer connection carries messages one way only and names its caller in the handshake: one listener
for each node knows all links that end there.

A link that is cut tells nobody, as a broken network does: nothing arrives, not even the end of a
connection. When it heals, connections that lost something are reset, and the nodes make new ones.
"""

import asyncio
import contextlib
import socket
from collections.abc import Mapping
from functools import partial
from typing import Final

from vard_http.dev.plan import Endpoint
from vard_http.dev.view import Link, LinkMatrix
from vard_http.peer.handshake import MAX_HEAD_BYTES, HandshakeRejected, parse_request

_PIECE: Final = 1 << 16
_STRANGER: Final = 0
"""The source of a connection that is no peer's: somebody who asks for /members or /version."""
_ENDS: Final = (OSError, EOFError, asyncio.LimitOverrunError, asyncio.CancelledError)
"""What ends a connection quietly; asyncio would report a cancelled one as an error."""


class Links:
    """All listeners and connections between the nodes, under one matrix of what is cut."""

    def __init__(self, matrix: LinkMatrix) -> None:
        self._matrix = matrix
        self._numbers: dict[str, int] = {}
        self._changed = asyncio.Event()

    async def open(self, sockets: Mapping[Endpoint, socket.socket]) -> None:
        """Pass on what comes to each node's socket, for as long as the event loop runs."""
        for endpoint, listening in sockets.items():
            self._numbers[endpoint.peer_url] = endpoint.number
            await asyncio.start_server(partial(self._serve, endpoint), sock=listening)

    def follow(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def _serve(
        self, endpoint: Endpoint, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Until one side ends the connection, or it has lost something."""
        with contextlib.suppress(*_ENDS), contextlib.ExitStack() as end:
            end.callback(writer.transport.abort)
            head = await reader.readuntil(b"\r\n\r\n")
            if len(head) > MAX_HEAD_BYTES:
                return
            link = self._source(head), endpoint.number
            if self._matrix.is_cut(*link):
                await self._healed(link)
                return
            there, onward = await asyncio.open_connection("127.0.0.1", endpoint.private_port)
            end.callback(onward.transport.abort)
            onward.write(head)
            ways = (self._carry(link, reader, onward), self._carry(link, there, writer))
            tasks = [asyncio.create_task(way) for way in ways]
            for task in tasks:
                end.callback(task.cancel)
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)

    def _source(self, head: bytes) -> int:
        try:
            urls = parse_request(head).urls
        except HandshakeRejected:
            return _STRANGER
        return self._numbers.get(urls[0], _STRANGER) if urls else _STRANGER

    async def _healed(self, link: Link) -> None:
        while self._matrix.is_cut(*link):
            await self._changed.wait()

    async def _carry(
        self, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Pass bytes on until the connection ends, or some come over a link that is cut."""
        with contextlib.suppress(OSError):
            while (data := await reader.read(_PIECE)) and not self._matrix.is_cut(*link):
                writer.write(data)
                await writer.drain()
        await self._healed(link)
