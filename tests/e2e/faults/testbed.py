"""Manages the cluster that the nemesis acts on: its members and their links."""

import asyncio
import json
import random
import socket
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tests.e2e.faults.http import NoResponse, NotSent, parsed, send_request
from tests.e2e.faults.members import FLAGS, Member, create_members
from tests.harness.clients.http1 import Response, ResponseParser
from tests.harness.clients.wire import request_bytes
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.embed.links import Link, LinkProxy

START_SECONDS: Final = 60.0


class RecoveryFailed(Exception):
    """The campaign cannot continue, because a member or the cluster did not recover."""


class Testbed:
    """Owns the members and the link proxy.

    `down` names the members that a fault may have killed. `check_unexpected_exits` records any
    other dead member in `unexpected_exits`.
    """

    def __init__(
        self, size: int, library: Path | None, rng: random.Random, flags: Sequence[str] = FLAGS
    ) -> None:
        self.members = create_members(size, library, flags)
        self.links = LinkProxy(parse_frames=True, rng=rng)
        self.rng = rng
        self.down: set[str] = set()
        self.unexpected_exits: list[str] = []

    @property
    def ports(self) -> Mapping[str, int]:
        return {member.name: member.port for member in self.members}

    async def start(self) -> None:
        """Starts the link proxy and all members, and waits until they serve."""
        for member in self.members:
            listener = socket.create_server(("127.0.0.1", member.endpoint.public_port))
            await self.links.listen(member.name, listener, member.endpoint.private_port)
            if member.shim is not None:
                member.shim.set(journal=1)
        for member in self.members:
            member.spawn()
        await self.wait_serving(self.members)

    async def close(self) -> None:
        for member in self.members:
            member.close()
        await self.links.close()

    async def wait_serving(self, members: Sequence[Member], seconds: float = START_SECONDS) -> None:
        """Waits until all these members know a leader. Raises RecoveryFailed."""
        deadline = time.monotonic() + seconds
        for member in members:
            while await leader_known(member) is None:
                if time.monotonic() > deadline or not member.alive:
                    raise RecoveryFailed(f"{member.name} does not serve: {member.last_log_line()}")
                await asyncio.sleep(0.05)

    async def wait_serving_or_exited(self, member: Member) -> None:
        """Waits until the member serves, or exits over corrupt data. Raises RecoveryFailed."""
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline:
            if not member.alive or await leader_known(member) is not None:
                return
            await asyncio.sleep(0.05)
        raise RecoveryFailed(f"{member.name} neither serves nor ends: {member.last_log_line()}")

    def up(self) -> list[Member]:
        return [member for member in self.members if member.alive]

    async def leader(self) -> Member | None:
        """Returns the member that reports itself as leader, or None if none does right now."""
        for member in self.up():
            if await leader_known(member, timeout=0.3) == member.name:
                return member
        return None

    def all_links(self) -> list[Link]:
        names = [member.name for member in self.members]
        return [(a, b) for a in names for b in names if a != b]

    def kill(self, member: Member) -> None:
        self.down.add(member.name)
        if member.alive:
            member.kill()

    def restart(self, member: Member) -> str:
        """Kills the member if it is running, and starts it. Any later exit is unexpected."""
        status = "killed" if member.alive else "ended"
        self.kill(member)
        member.spawn()
        self.down.discard(member.name)
        return f"{member.name} {status}, start it"

    def check_unexpected_exits(self) -> None:
        """Records and restarts the members that exited without a fault."""
        for member in self.members:
            if not member.alive and member.name not in self.down:
                status = member.wait_end()
                self.unexpected_exits.append(
                    f"{member.name}, status {status}: {member.last_log_line()}"
                )
                member.spawn()


async def leader_known(member: Member, timeout: float = 1.0) -> str | None:
    """Returns the name of the leader that the member knows, or None."""
    try:
        response = await send_request(member.port, "GET", "/v2/members/leader", timeout)
    except NotSent, NoResponse:
        return None
    return str(parsed(response)["name"]) if response.status == 200 else None


async def member_request(port: int, method: str, path: str, peer_url: str = "") -> Response:
    """Sends a request to the members API. Raises OSError, TimeoutError or EOFError."""
    body = json.dumps({"peerURLs": [peer_url]}).encode() if peer_url else None
    headers = {"Content-Type": "application/json", "Connection": "close"}
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        try:
            writer.write(request_bytes(method, f"/v2/members{path}", headers, body))
            return _parse_response(method, await reader.read(-1))
        finally:
            writer.transport.abort()


def _parse_response(method: str, data: bytes) -> Response:
    parser = ResponseParser(method)
    parser.feed(data)
    parser.feed_eof()
    if not parser.finished:
        raise EOFError(parser.describe())
    return parser.response()


async def state_of(member: Member) -> Mapping[str, Any]:
    """Returns the member's applied state from /vard/state. Raises NotSent or NoResponse."""
    response = await send_request(member.endpoint.private_port, "GET", "/vard/state", timeout=5)
    if response.status == 503:  # An installed snapshot has replaced the state during the digest.
        raise NoResponse(response.body.decode())
    state: Mapping[str, Any] = parsed(response)
    return state
