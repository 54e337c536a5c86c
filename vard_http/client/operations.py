"""The clients of the v2 API: what both can do, stated once."""

from __future__ import annotations

from vard_http.client import accounts, cluster, keys
from vard_http.client.base import AsyncBaseClient, BaseClient, BlockingBaseClient
from vard_http.client.exchange import Operation
from vard_http.client.sync import call_method, stream_method
from vard_http.client.watching import OnGap, Watcher


class Operations(BaseClient):
    get = call_method(keys.get)
    set = call_method(keys.set)
    refresh = call_method(keys.refresh)
    make_directory = call_method(keys.make_directory)
    create_in_order = call_method(keys.create_in_order)
    delete = call_method(keys.delete)

    members = call_method(cluster.members)
    leader = call_method(cluster.leader)
    add_member = call_method(cluster.add_member)
    update_member = call_method(cluster.update_member)
    remove_member = call_method(cluster.remove_member)
    health = call_method(cluster.health)
    version = call_method(cluster.version)
    store_stats = call_method(cluster.store_stats)
    self_stats = call_method(cluster.self_stats)
    leader_stats = call_method(cluster.leader_stats)

    auth_enabled = call_method(accounts.auth_enabled)
    enable_auth = call_method(accounts.enable_auth)
    disable_auth = call_method(accounts.disable_auth)
    users = call_method(accounts.users)
    user = call_method(accounts.user)
    add_user = call_method(accounts.add_user)
    change_password = call_method(accounts.change_password)
    grant_roles = call_method(accounts.grant_roles)
    revoke_roles = call_method(accounts.revoke_roles)
    remove_user = call_method(accounts.remove_user)
    roles = call_method(accounts.roles)
    role = call_method(accounts.role)
    add_role = call_method(accounts.add_role)
    grant_permissions = call_method(accounts.grant_permissions)
    revoke_permissions = call_method(accounts.revoke_permissions)
    remove_role = call_method(accounts.remove_role)

    @stream_method
    def watch(
        self,
        key: str,
        *,
        recursive: bool = False,
        after_index: int | None = None,
        on_gap: OnGap = "resync",
    ) -> Watcher:
        """Events of a file or directory (`recursive`: and all below), none lost, none twice.

        They begin behind `after_index`, such as the `etcd_index` of a `get`; without it, behind
        all that is committed at the call, or when an AsyncWatch is first awaited. Where the server
        no longer has the events, after a long time without a connection, a `Resync` item with the
        present state stands for them, or with `on_gap="raise"` EventIndexCleared is raised.

        Raises ClusterUnavailable if nobody answers at the start.
        """
        return Watcher(
            self._endpoints, key, recursive=recursive, after_index=after_index, on_gap=on_gap
        )

    def _client_urls(self) -> Operation[list[str]]:
        members = yield from self._exchange(cluster.members())
        return [url for member in members for url in member.client_urls]


class Client(BlockingBaseClient, Operations):
    """A client of etcd's v2 API that blocks. Threads may share one."""


class AsyncClient(AsyncBaseClient, Operations):
    """A client of etcd's v2 API for asyncio. It belongs to one event loop."""
