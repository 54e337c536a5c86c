"""Assembles `Client` and `AsyncClient`, the clients for the v2 API."""

from collections.abc import Sequence

from vard_http.client import accounts, cluster, keys
from vard_http.client.base import AsyncBaseClient, BaseClient, BlockingBaseClient
from vard_http.client.model import Member
from vard_http.client.requests import Call
from vard_http.client.runtime.methods import call_method
from vard_http.client.runtime.streams import stream_method
from vard_http.client.watching import OnGap, Watcher


class Operations(BaseClient):
    """Defines the v2 methods once, for both the blocking and the async client."""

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
        """Yields each event of a file or directory exactly once; `recursive` includes the subtree.

        Events start after `after_index`, such as the `etcd_index` of a `get`. Without it they start
        after everything committed at the time of the call, or when an AsyncWatch is first awaited.
        If the server no longer has the next events, as after a long disconnection, a `Resync` item
        with the current state replaces them; with `on_gap="raise"`, EventIndexCleared is raised
        instead.

        Raises ClusterUnavailable if no member responds at the start.
        """
        return Watcher(
            self._endpoints, key, recursive=recursive, after_index=after_index, on_gap=on_gap
        )

    def _members_call(self) -> Call[Sequence[Member]]:
        return cluster.members().returning(tuple)


class Client(BlockingBaseClient, Operations):
    """A blocking client for etcd's v2 API. Threads may share one."""


class AsyncClient(AsyncBaseClient, Operations):
    """An asyncio client for etcd's v2 API. It belongs to one event loop."""
