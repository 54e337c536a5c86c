"""The clients of the v2 API: what both can do, stated once."""

from __future__ import annotations

from vard_http.client import accounts, cluster, keys
from vard_http.client.asking import Asking, AsynchronousAsking, BlockingAsking
from vard_http.client.exchange import Operation
from vard_http.client.faces import calls, tells
from vard_http.client.watching import OnGap, Watching


class Operations(Asking):
    get = calls(keys.get)
    set = calls(keys.set)
    refresh = calls(keys.refresh)
    make_directory = calls(keys.make_directory)
    create_in_order = calls(keys.create_in_order)
    delete = calls(keys.delete)

    members = calls(cluster.members)
    leader = calls(cluster.leader)
    add_member = calls(cluster.add_member)
    update_member = calls(cluster.update_member)
    remove_member = calls(cluster.remove_member)
    health = calls(cluster.health)
    version = calls(cluster.version)
    store_stats = calls(cluster.store_stats)
    self_stats = calls(cluster.self_stats)
    leader_stats = calls(cluster.leader_stats)

    auth_enabled = calls(accounts.auth_enabled)
    enable_auth = calls(accounts.enable_auth)
    disable_auth = calls(accounts.disable_auth)
    users = calls(accounts.users)
    user = calls(accounts.user)
    add_user = calls(accounts.add_user)
    change_password = calls(accounts.change_password)
    grant_roles = calls(accounts.grant_roles)
    revoke_roles = calls(accounts.revoke_roles)
    remove_user = calls(accounts.remove_user)
    roles = calls(accounts.roles)
    role = calls(accounts.role)
    add_role = calls(accounts.add_role)
    grant_permissions = calls(accounts.grant_permissions)
    revoke_permissions = calls(accounts.revoke_permissions)
    remove_role = calls(accounts.remove_role)

    @tells
    def watch(
        self,
        key: str,
        *,
        recursive: bool = False,
        after_index: int | None = None,
        on_gap: OnGap = "resync",
    ) -> Watching:
        """Events of a file or directory (`recursive`: and all below), none lost, none twice.

        They begin behind `after_index`, such as the `etcd_index` of a `get`; without it, behind
        all that is committed at the call, or when an AsyncWatch is first awaited. Where the server
        no longer has the events, after a long time without a connection, a `Resync` item with the
        present state stands for them, or with `on_gap="raise"` EventIndexCleared is raised.

        Raises ClusterUnavailable if nobody answers at the start.
        """
        return Watching(
            self._endpoints, key, recursive=recursive, after_index=after_index, on_gap=on_gap
        )

    def _client_urls(self) -> Operation[list[str]]:
        members = yield from self._exchange(cluster.members())
        return [url for member in members for url in member.client_urls]


class Client(BlockingAsking, Operations):
    """A client of etcd's v2 API that blocks. Threads may share one."""


class AsyncClient(AsynchronousAsking, Operations):
    """A client of etcd's v2 API for asyncio. It belongs to one event loop."""
