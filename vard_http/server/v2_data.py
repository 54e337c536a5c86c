"""This module implements `--v2-data`, with which a member serves v2 from its own v3 store.

All members must use the same setting, so the first one to start records it in the cluster.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from typing import Any, Final, TypeVar

from vard_http.backup.tree import summarize_paths
from vard_http.client import ClientError
from vard_http.client.model import Response as ClientResponse
from vard_http.client.requests import Call, Request
from vard_http.net.responses import Response
from vard_http.replica import ReplicaError, ServerReplica, StartError, await_callback
from vard_http.v2.api.backend import MemberBackend, OutcomeCallback
from vard_http.v2.on_v3.backend import GatewayBackend
from vard_http.v2.on_v3.layout import KEYS_ROOT
from vard_http.v2.on_v3.upstream import UpstreamWatcher
from vard_http.v2.on_v3.users import GatewayService
from vard_http.v2.store import Command, Create, Delete, Directory, Node, Store, StoreError
from vard_http.v3.services.api import V3Api

T = TypeVar("T")

V2_DATA_SETTING_PATH: Final = b"/0/v2-data"
"""The v2 store holds the cluster's value of `--v2-data` at this path."""

_OWN: Final = "own"
"""This value of `--v2-data` returns a cluster to v2's own store."""


class LocalV3Client:
    """A LocalV3Client is a V3Client that calls this member's JSON gateway in process.

    `get_api` is called for each request. The v3 API cannot be passed directly, because it shares
    the password checker of the v2 service, which is built on this client.
    """

    def __init__(self, get_api: Callable[[], V3Api]) -> None:
        self._get_api = get_api

    async def call(self, call: Call[T]) -> T:
        """Executes a call and returns its result, or raises its error."""
        response = await self._send(call.request)
        return call.read(ClientResponse(response.status, {}, bytes(response.body)))

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        """Yields the lines of a streaming response. Raises ClientError."""
        response = await self._send(request)
        if response.lines is None:
            raise ClientError(response.body.decode())
        async for line in response.lines:
            yield line

    async def _send(self, request: Request) -> Response:
        path = request.target.removeprefix("/v3/")
        return await self._get_api().call_in_process(path, request.body or b"", request.token or "")


class _MirroredMemberBackend(MemberBackend):
    """Serves keys and users from `keys`, and membership and health from the member itself."""

    def __init__(self, replica: ServerReplica, keys: GatewayBackend) -> None:
        super().__init__(replica)
        self.store = keys.store
        self.accounts = keys.accounts
        self.get = keys.get
        self.pin_reads = keys.pin_reads
        self.watch = keys.watch
        self._keys = keys
        self.read_index = keys.read_index
        self.read_barrier = keys.read_barrier

    def propose(self, command: Command, callback: OutcomeCallback, by: str = "") -> None:
        self._keys.propose(command, callback, by)


class V2OnV3:
    """A V2OnV3 runs the mirror of a member that was started with `--v2-data=v3:PREFIX`."""

    def __init__(self, replica: ServerReplica, setting: str, v3: LocalV3Client) -> None:
        self._upstream = UpstreamWatcher(
            v3,
            setting.removeprefix("v3:").encode(),
            can_fail_over=False,
            requires_auth=lambda: replica.v3.store.auth.enabled,
        )
        version = replica.settings.claimed_version
        self._keys = GatewayBackend(self._upstream, replica.cluster, version)
        self._tasks: list[asyncio.Future[None]] = []

    def make_service(self, replica: ServerReplica, **options: Any) -> GatewayService:
        """Returns the member's v2 service. `options` are those of Service."""
        backend = _MirroredMemberBackend(replica, self._keys)
        return GatewayService(self._keys, backend, replica, **options)

    async def start(self) -> None:
        """Starts the background tasks and waits until the mirror is up to date."""
        self._tasks.append(asyncio.ensure_future(self._upstream.run()))
        self._tasks.append(asyncio.ensure_future(self._keys.run_expiry()))
        self._tasks.append(asyncio.ensure_future(self._upstream.leases.run()))
        await self._upstream.start()

    def close(self) -> None:
        """Cancels the background tasks."""
        for task in self._tasks:
            task.cancel()


async def agree_on_v2_data(replica: ServerReplica, setting: str) -> None:
    """Records `--v2-data` in the cluster, or raises StartError if it conflicts with the record."""
    while (command := _required_change(replica.store, setting)) is not None:
        # Another member may win the race. The next iteration then checks its value.
        with contextlib.suppress(ReplicaError, StoreError):
            await await_callback(partial(replica.propose, command))


def _required_change(store: Store, setting: str) -> Command | None:
    """Returns the command that records `setting`, or None if none is needed. Raises StartError."""
    node = store.peek(V2_DATA_SETTING_PATH)
    recorded = (node.value or b"").decode() if isinstance(node, Node) else ""
    if setting == _OWN:
        return Delete(time.time_ns(), V2_DATA_SETTING_PATH) if recorded else None
    if recorded not in ("", setting):
        raise StartError(
            f"the members of this cluster have --v2-data={recorded}: give it to this one, too, or"
            f" --v2-data={_OWN} to all of them, which leaves those keys to v3"
        )
    keys = store.peek(KEYS_ROOT)
    if setting and isinstance(keys, Directory) and keys.children:
        raise StartError(_describe_own_keys(keys, setting))
    if recorded == setting:
        return None
    return Create(time.time_ns(), V2_DATA_SETTING_PATH, setting.encode())


def _describe_own_keys(keys: Directory, setting: str) -> str:
    """Returns the error for keys in v2's own store. It names those that no listing would show."""
    top_level = sorted(b"/" + name for name in keys.children)
    message = (
        f"--v2-data={setting} would hide the keys in the separate v2 store"
        f" ({summarize_paths(top_level)}): start all members with --v2-data={_OWN} and move them,"
        " as docs/gateway.md says"
    )
    if hidden := sorted(_hidden_paths(keys)):
        message += (
            f". No listing shows the hidden {summarize_paths(hidden)}: name each to `move` with"
            " --hidden, and delete it by its name"
        )
    return message


def _hidden_paths(root: Directory) -> Iterator[bytes]:
    """Yields the outermost paths whose last name begins with an underscore."""
    stack = [(b"", root)]
    while stack:
        path, directory = stack.pop()
        for name, child in directory.children.items():
            if name.startswith(b"_"):
                yield path + b"/" + name
            elif isinstance(child, Directory):
                stack.append((path + b"/" + name, child))
