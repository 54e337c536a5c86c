"""Proxies the peer ports of a local cluster, so that links can be cut or degraded.

`Cluster`, `vard-http dev` and the fault-injection tests use it. All members are given the same peer
URLs, so a link has no address of its own. However, each member sends on connections that it opens
itself, and names itself in the handshake. One listener per member can therefore identify every
directed link that ends at that member. A call between members, such as the renewal of a lease,
names only its sender's ID, which the proxy knows from the handshakes. Cuts apply to calls too.

Messages flow the other way in one case: a member that cannot confirm a peer's address replies on
that peer's connection (see _peer/transport.py). Those replies are subject to the cuts of the link
that opened the connection, but not to delay or loss.

Loss affects whole frames: TCP would retransmit packets, but Raft must tolerate messages that never
arrive. The flow control of a bulk connection counts every byte, so there a loss ends the
connection. The proxy keeps members from resuming its stream (_peer/stream.py), which would undo the
loss. It never duplicates or reorders data within a connection, because forwarded proposals rely on
TCP's order.
"""

import asyncio
import contextlib
import random
import re
import socket
from collections.abc import Coroutine, Iterable
from enum import Enum, auto
from functools import partial
from typing import Final

import msgspec

from vard_http._peer.handshake import MAX_HEAD_BYTES, HandshakeRejected, parse_request
from vard_http._replica.peer_calls import SENDER_HEADER

Link = tuple[str, str]
"""A link is a pair of member names: the source and the target."""

_READ_BYTES: Final = 1 << 16
_FRAME_HEADER_BYTES: Final = 4
"""A frame of the peer protocol starts with its length as a big-endian integer of this size."""
_MAX_QUEUED_FRAMES: Final = 1000
_END_OF_HTTP_HEAD: Final = b"\r\n\r\n"
_STREAM_HEADER: Final = re.compile(rb"X-Vard-Stream: \w+\r\n")
_NEW_STREAM_HEADER: Final = b"X-Vard-Stream: new\r\n"
_SENDER_ID: Final = re.compile(rb"(?i)\r\n%b: ([0-9a-f]+)\r\n" % SENDER_HEADER.encode())
_NOT_A_PEER: Final = ""
"""The source of any other connection, such as a request for /members or /version."""
_CONNECTION_ERRORS: Final = (OSError, EOFError, asyncio.LimitOverrunError)


class Cut(Enum):
    """Selects how a cut link treats its connections."""

    DROP = auto()
    """Data is discarded silently. Connections that lost data are reset when the link heals."""
    STALL = auto()
    """Data is held silently, and delivered when the link heals."""
    RESET = auto()
    """Existing and new connections are reset immediately."""


class Rule(msgspec.Struct, frozen=True):
    """Describes the faults of one link. `delay` and `jitter` are seconds, `loss` a probability."""

    cut: Cut | None = None
    delay: float = 0.0
    jitter: float = 0.0
    loss: float = 0.0


_HEALTHY: Final = Rule()


class LinkProxy:
    """Forwards peer connections and applies each link's Rule to them.

    Delay and loss work only with `parse_frames`. `frames` and `lost` then count the frames that
    were received and dropped.
    """

    def __init__(self, *, parse_frames: bool = False, rng: random.Random | None = None) -> None:
        self.frames = 0
        self.lost = 0
        self._parse_frames = parse_frames
        self._rng = rng or random.Random()
        self._names_by_url: dict[str, str] = {}
        self._names_by_id: dict[int, str] = {}
        self._servers: list[asyncio.Server] = []
        self._rules: dict[Link, Rule] = {}
        self._rules_changed = asyncio.Event()
        self._writers: dict[Link, set[asyncio.StreamWriter]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def listen(self, name: str, listener: socket.socket, private_port: int) -> None:
        """Forwards connections from `listener`, which is `name`'s peer URL, to `private_port`."""
        host, port = listener.getsockname()
        self._names_by_url[f"http://{host}:{port}"] = name
        accept = partial(self._accept, name, private_port)
        self._servers.append(await asyncio.start_server(accept, sock=listener))

    async def close(self) -> None:
        """Closes all listeners and connections."""
        for server in self._servers:
            server.close()
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def cut(self, links: Iterable[Link], how: Cut) -> None:
        """Cuts these links, replacing their previous rules."""
        self.set_rule(links, Rule(cut=how))

    def set_rule(self, links: Iterable[Link], rule: Rule) -> None:
        """Applies `rule` to the existing and future connections of these links."""
        for link in links:
            self._rules[link] = rule
            if rule.cut is Cut.RESET:
                for writer in self._writers.get(link, ()):
                    writer.transport.abort()
        self._notify()

    def heal(self) -> None:
        """Removes the faults from all links."""
        self._rules.clear()
        self._notify()

    def drop_only(self, links: Iterable[Link]) -> None:
        """Drops the data of these links, and heals all others."""
        # No connection runs between these two calls, so a link that stays cut leaks nothing.
        self.heal()
        self.cut(links, Cut.DROP)

    def _notify(self) -> None:
        self._rules_changed.set()
        self._rules_changed = asyncio.Event()

    def _rule(self, link: Link) -> Rule:
        return self._rules.get(link, _HEALTHY)

    async def _wait_while_cut(self, link: Link) -> bool:
        """Waits out a silent cut, and returns whether the connection survives it."""
        cut = self._rule(link).cut
        if cut is Cut.RESET:
            return False
        while self._rule(link).cut is not None:
            await self._rules_changed.wait()
        return cut is not Cut.DROP

    async def _accept(
        self, target: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            # asyncio would log a cancelled connection handler as an error.
            with contextlib.suppress(*_CONNECTION_ERRORS, asyncio.CancelledError):
                await self._serve(target, port, reader, writer)
        finally:
            self._tasks.discard(task)
            writer.transport.abort()

    async def _serve(
        self, target: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Proxies one connection until either side closes it or a cut breaks it."""
        head = await reader.readuntil(_END_OF_HTTP_HEAD)
        if len(head) > MAX_HEAD_BYTES:
            return
        peer = self._read_handshake(head)
        link = (peer or self._identify_caller(head), target)
        if not await self._wait_while_cut(link):
            return
        target_reader, target_writer = await asyncio.open_connection("127.0.0.1", port)
        writers = self._writers.setdefault(link, set())
        writers |= {writer, target_writer}
        try:
            target_writer.write(_STREAM_HEADER.sub(_NEW_STREAM_HEADER, head))
            if self._parse_frames and peer != _NOT_A_PEER:
                is_bulk = _STREAM_HEADER.search(head) is not None
                forward = self._copy_frames(link, reader, target_writer, is_bulk=is_bulk)
            else:
                forward = self._copy_bytes(link, reader, target_writer)
            await _run_until_first_ends(forward, self._copy_bytes(link, target_reader, writer))
            if self._rule(link).cut is Cut.DROP:
                # On a broken network, not even the end of a connection arrives.
                await self._wait_while_cut(link)
        finally:
            writers -= {writer, target_writer}
            target_writer.transport.abort()

    def _read_handshake(self, head: bytes) -> str:
        """Returns the name of the member whose peer URL is in `head`, and records its ID."""
        try:
            handshake = parse_request(head)
        except HandshakeRejected:
            return _NOT_A_PEER
        urls = handshake.urls
        name = self._names_by_url.get(urls[0], _NOT_A_PEER) if urls else _NOT_A_PEER
        self._names_by_id[handshake.source] = name
        return name

    def _identify_caller(self, head: bytes) -> str:
        """Returns the name of the member whose ID is in the head of a call."""
        found = _SENDER_ID.search(head)
        return self._names_by_id.get(int(found[1], 16), _NOT_A_PEER) if found else _NOT_A_PEER

    async def _copy_bytes(
        self, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        while data := await reader.read(_READ_BYTES):
            if not await self._wait_while_cut(link):
                return
            writer.write(data)
            await writer.drain()

    async def _copy_frames(
        self,
        link: Link,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        *,
        is_bulk: bool,
    ) -> None:
        """Copies whole frames, and delays or drops each one as the link's rule requires.

        Flow control can stop within a frame, so on a bulk connection each read counts as one.
        """
        queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(_MAX_QUEUED_FRAMES)
        now = asyncio.get_running_loop().time

        async def receive() -> None:
            while frame := await (reader.read(_READ_BYTES) if is_bulk else _read_frame(reader)):
                rule = self._rule(link)
                self.frames += 1
                if rule.loss and self._rng.random() < rule.loss:
                    self.lost += 1
                    if is_bulk:
                        return
                    continue
                due = now() + rule.delay + self._rng.random() * rule.jitter
                await queue.put((due, frame))

        async def send() -> None:
            while True:
                due, frame = await queue.get()
                if due > now():
                    await asyncio.sleep(due - now())
                if not await self._wait_while_cut(link):
                    return
                writer.write(frame)
                await writer.drain()

        await _run_until_first_ends(receive(), send())


async def _read_frame(reader: asyncio.StreamReader) -> bytes:
    header = await reader.readexactly(_FRAME_HEADER_BYTES)
    return header + await reader.readexactly(int.from_bytes(header))


async def _run_until_first_ends(*coroutines: Coroutine[None, None, None]) -> None:
    """Runs the coroutines until one returns or loses its connection, then cancels the others."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            with contextlib.suppress(*_CONNECTION_ERRORS):
                task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
