"""Lets a member serve v2 from its own v3 store, for `--v2-data=v3:PREFIX`."""

import asyncio
from typing import Any

from vard_http._api.v2.backend import MemberBackend, OutcomeCallback
from vard_http._api.v2_gateway.backend import GatewayBackend
from vard_http._api.v2_gateway.protocol import Upstream
from vard_http._api.v2_gateway.upstream import UpstreamWatcher
from vard_http._api.v2_gateway.users import GatewayService
from vard_http._replica import ServerReplica
from vard_http._statemachine.v2 import Command
from vard_http._util.logger import Logger

log = Logger("gateway")


class _MirroredMemberBackend(MemberBackend):
    """Serves keys and users from `keys`, and membership and health from the member itself."""

    def __init__(self, replica: ServerReplica, keys: GatewayBackend) -> None:
        super().__init__(replica)
        self.store = keys.store
        self.accounts = keys.accounts
        self.get = keys.get
        self.watch = keys.watch
        self._keys = keys
        self.read_index = keys.read_index
        self.read_barrier = keys.read_barrier

    def propose(self, command: Command, callback: OutcomeCallback, by: str = "") -> None:
        self._keys.propose(command, callback, by)


class V2OnV3:
    """Runs the mirror of a member that was started with `--v2-data=v3:PREFIX`."""

    def __init__(self, replica: ServerReplica, setting: str, v3: Upstream) -> None:
        self._replica = replica
        self._upstream = UpstreamWatcher(
            v3,
            setting.removeprefix("v3:").encode(),
            can_fail_over=False,
            requires_auth=lambda: replica.mvcc.auth.enabled or replica.store.auth_enabled(),
        )
        version = replica.settings.claimed_version
        replica.key_memory.v2_store = self._upstream.mirror
        self._keys = GatewayBackend(self._upstream, replica.cluster, version, replica.key_memory)
        self._tasks: list[asyncio.Future[None]] = []

    def make_service(self, replica: ServerReplica, **options: Any) -> GatewayService:
        """Returns the member's v2 service. `options` are those of Service."""
        backend = _MirroredMemberBackend(replica, self._keys)
        return GatewayService(self._keys, backend, replica, **options)

    async def start(self) -> None:
        """Starts the background tasks and waits until the mirror is up to date."""
        if self._replica.store.auth_enabled():
            log.warning("with --v2-data, v3's users and its role guest apply in place of v2's")
        self._tasks.append(asyncio.ensure_future(self._upstream.run()))
        self._tasks.append(asyncio.ensure_future(self._keys.run_expiry()))
        self._tasks.append(asyncio.ensure_future(self._upstream.leases.run()))
        await self._upstream.start()
        # The gateway's own writes were admitted beside an incomplete mirror.
        self._replica.key_memory.drop_credit()

    def close(self) -> None:
        """Cancels the background tasks."""
        for task in self._tasks:
            task.cancel()
