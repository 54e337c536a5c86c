"""`--v2-data`: a member serves the v2 API from the keys of its own v3 store."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from functools import partial
from typing import Final, TypeVar

from vard_http.client import ClientError
from vard_http.client.model import Response
from vard_http.client.requests import Call, Request
from vard_http.net.responses import Response as Answer
from vard_http.replica import ReplicaError, ServerReplica, StartError, await_callback
from vard_http.v2.api.backend import MemberBackend
from vard_http.v2.on_v3.backend import GatewayBackend
from vard_http.v2.on_v3.layout import KEYS_ROOT
from vard_http.v2.on_v3.upstream import UpstreamWatcher
from vard_http.v2.on_v3.users import GatewayService
from vard_http.v2.store import Command, Create, Delete, Directory, Node, Store, StoreError
from vard_http.v3.services.api import V3Api

T = TypeVar("T")

V2_DATA_SETTING_PATH: Final = b"/0/v2-data"
"""Where the cluster keeps what its members were told first."""

_OWN: Final = "own"


class LocalV3Client:
    """following.Etcd: this member's v3 API, asked as its JSON is, but without a connection."""

    api: V3Api
    """Set once it is made, before the first request."""

    async def call(self, call: Call[T]) -> T:
        answer = await self._ask(call.request)
        return call.read(Response(answer.status, {}, bytes(answer.body)))

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        """What is answered, piece by piece. Raises ClientError."""
        answer = await self._ask(request)
        if answer.lines is None:
            raise ClientError(answer.body.decode())
        async for line in answer.lines:
            yield line

    async def _ask(self, request: Request) -> Answer:
        path = request.target.removeprefix("/v3/")
        return await self.api.call_in_process(path, request.body or b"", request.token or "")


class V2OnV3:
    """v2's keys and users of a member with `--v2-data=v3:PREFIX`."""

    def __init__(self, node: ServerReplica, place: str) -> None:
        self.v3 = LocalV3Client()
        prefix = place.removeprefix("v3:").encode()
        self._following = following = UpstreamWatcher(self.v3, prefix, can_fail_over=False)
        following.requires_auth = lambda: node.v3.store.auth.enabled
        self._keys = keys = GatewayBackend(following, node.cluster, node.settings.claimed_version)
        member = MemberBackend(node)
        member.store, member.accounts = keys.store, keys.accounts
        member.get, member.hold, member.watch = keys.get, keys.hold, keys.watch
        member.do, member.confirm, member.caught_up = keys.do, keys.confirm, keys.caught_up
        self.make_service = partial(GatewayService, keys, member)
        """As Service for a member."""
        self._tasks: list[asyncio.Future[None]] = []

    async def start(self) -> None:
        self._tasks = [asyncio.ensure_future(self._following.run())]
        self._tasks.append(asyncio.ensure_future(self._keys.run_expiry()))
        await self._following.start()

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()


async def agree_on_v2_data(node: ServerReplica, wanted: str) -> None:
    """Hold `--v2-data` against what the cluster was told first. Raises StartError."""
    while (command := _change(node.store, wanted)) is not None:
        with contextlib.suppress(ReplicaError, StoreError):
            await await_callback(partial(node.propose, command))


def _change(store: Store, wanted: str) -> Command | None:
    """What has to be done first, if anything. Raises StartError."""
    found, keys = store.peek(V2_DATA_SETTING_PATH), store.peek(KEYS_ROOT)
    told = (found.value or b"").decode() if isinstance(found, Node) else ""
    if wanted == _OWN:
        return Delete(time.time_ns(), V2_DATA_SETTING_PATH) if told else None
    if told not in ("", wanted):
        raise StartError(
            f"the members of this cluster have --v2-data={told}: give it to this one, too, or"
            f" --v2-data={_OWN} to all of them, which leaves those keys to v3"
        )
    if wanted and isinstance(keys, Directory) and keys.children:
        raise StartError(
            f"--v2-data={wanted} would hide the keys that v2 has in a store of its own: start"
            f" all members with --v2-data={_OWN} and move them, as docs/gateway.md says"
        )
    return None if told == wanted else Create(time.time_ns(), V2_DATA_SETTING_PATH, wanted.encode())
