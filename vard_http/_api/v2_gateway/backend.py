"""The v2 API's Backend interface on top of an upstream v3 store.

A read is served from the mirror. A write is planned against the mirror and sent as a v3
transaction; if a concurrent write makes its compares fail, it is planned again.

The mirror (mirror.py) is a copy in memory of the v2 keys that the upstream stores.
"""

import asyncio
import contextlib
from collections.abc import Callable, Container, Coroutine
from copy import copy
from typing import Any, Final, Self

from vard_http._api.v2.backend import Outcome, OutcomeCallback, read_failure
from vard_http._api.v2_gateway.layout import KEYS_ROOT, in_order_number, subtree_end
from vard_http._api.v2_gateway.leases import UnusedLease
from vard_http._api.v2_gateway.planning import PlannedWrite
from vard_http._api.v2_gateway.upstream import UpstreamWatcher
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import MemberConflict, ReplicaError
from vard_http._replica.key_memory import NO_MEMORY, KeyMemory
from vard_http._statemachine import Cluster, MemberRecord
from vard_http._statemachine.mvcc.auth.permissions import RangeAccess, UserPermissions
from vard_http._statemachine.v2 import (
    Command,
    Create,
    Directory,
    Event,
    Store,
    StoreError,
    Sync,
    apply,
)
from vard_http._statemachine.v2.auth_store import Accounts
from vard_http._statemachine.v2.errors import RAFT_INTERNAL, UNAUTHORIZED
from vard_http._util import clocks
from vard_http.client import ClientError
from vard_http.client.v3.messages import INVALID_ARGUMENT, PERMISSION_DENIED, Refused
from vard_http.raft import NOBODY

WRITE_TIMEOUT_SECONDS: Final = 7.0
"""A write that keeps conflicting with other writes fails after this long."""

EXPIRY_INTERVAL_SECONDS: Final = 0.5


class UpstreamAccounts(Accounts):
    """Reports auth as enabled if the upstream requires it. The mirror itself has no users."""

    def __init__(self, upstream: UpstreamWatcher) -> None:
        super().__init__(upstream.mirror)
        self.is_enabled = upstream.requires_auth

    @property
    def enabled_uncounted(self) -> bool:
        return self.is_enabled()


class GatewayBackend:
    """Executes v2 requests on the upstream's keys.

    It lists the gateways as the cluster's members, so that clients never discover the upstream.
    """

    def __init__(
        self,
        upstream: UpstreamWatcher,
        cluster: Cluster,
        claimed_version: str,
        memory: KeyMemory | None = None,
    ) -> None:
        self._memory = memory
        self.upstream = upstream
        self._mirror = mirror = upstream.mirror
        self.cluster = cluster
        self.claimed_version = claimed_version
        self.store: Store = mirror
        self.accounts: Accounts = UpstreamAccounts(upstream)
        self.get = mirror.get
        self.watch = mirror.watch
        self._permissions: UserPermissions | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    def restricted_to(self, permissions: UserPermissions) -> Self:
        """Returns a copy that enforces a user's permissions.

        The caller must check watches itself.
        """
        restricted = copy(self)
        restricted._permissions = permissions
        restricted.get = restricted._checked_get
        return restricted

    def check_access(self, path: bytes, *, write: bool = False, recursive: bool = False) -> None:
        """Raises StoreError 110 unless the user may access `path` and, if `recursive`, its subtree.

        A directory needs permission for its whole subtree. For a missing path, permission for
        either the key or the subtree is enough.
        """
        if self._permissions is None:
            return
        key = path.removeprefix(KEYS_ROOT)
        found = self._mirror.peek(path)
        subtree_allowed = self.allows_range(key + b"/", subtree_end(key), write)
        if isinstance(found, Directory):
            allowed = subtree_allowed
        else:
            allowed = self.allows_range(key, b"", write) or (found is None and subtree_allowed)
        if not allowed or (recursive and not subtree_allowed):
            raise unauthorized_error()

    def allows_range(self, key: bytes, end: bytes, write: bool) -> bool:
        """Checks one range. A write needs read permission too, because v2 returns the old value."""
        if self._permissions is None:
            return True
        prefix = self.upstream.prefix
        needs = [RangeAccess(kind, prefix + key, end and prefix + end) for kind in {False, write}]
        return all(map(self._permissions.allows, needs))

    def _checked_get(
        self, path: bytes, recursive: bool = False, sorted: bool = False, *, now: int
    ) -> Event:
        self.check_access(path)
        return self._mirror.get(path, recursive=recursive, sorted=sorted, now=now)

    @property
    def cluster_id(self) -> int:
        return self.upstream.header.cluster_id

    def propose(self, command: Command, callback: OutcomeCallback, by: str = "") -> None:
        """Executes a command in the background and passes its outcome to `callback`."""

        async def work() -> None:
            try:
                async with asyncio.timeout(WRITE_TIMEOUT_SECONDS):
                    outcome = await self._write(command)
            except (ClientError, StoreError, TimeoutError) as error:
                callback(to_v2_error(error))  # In a local variable it would make a cycle.
            else:
                callback(outcome)

        self.spawn(work())

    def read_index(self, done: Callable[[ReplicaError | None], None]) -> None:
        """Calls `done` once a read of the mirror is linearizable, or with an error."""

        async def work() -> None:
            try:
                await self.read_barrier()
            except ReplicaError as error:
                done(error)
            else:
                done(None)

        self.spawn(work())

    async def read_barrier(self) -> None:
        """Waits until the mirror has every acknowledged write. Raises ReplicaError."""
        try:
            await self.upstream.catch_up()
        except ClientError as error:
            raise ReplicaError(b"etcdserver: request timed out") from error

    def raft_position(self) -> tuple[int, int]:
        """Returns the revision and the Raft term. v3 headers do not carry the Raft index."""
        return self._mirror.index, self.upstream.header.raft_term

    @property
    def leader(self) -> int:
        """Returns the first gateway, which is presented as the leader."""
        return next(iter(self.cluster.members), NOBODY)

    async def add_member(self, *_: object) -> MemberRecord:
        """Rejects the change, because members are managed through the upstream."""
        raise MemberConflict("a gateway cannot change members; use the upstream etcd")

    async def remove_member(self, *_: object) -> None:
        await self.add_member()

    update_member = remove_member

    async def health_failure(self, *, excluded: Container[AlarmType], serializable: bool) -> str:
        """Returns why the gateway is unhealthy, or "" if it is healthy.

        Unless `serializable`, it requires a quorum upstream and a working watch. A gateway has no
        alarms of its own.
        """
        return "" if serializable else await read_failure(self._check_upstream)

    async def _check_upstream(self) -> None:
        try:
            await self.upstream.check_health()
        except ClientError as error:
            raise ReplicaError(b"etcdserver: request timed out") from error

    async def run_expiry(self) -> None:
        """Deletes expired nodes until cancelled. If several gateways try, one of them succeeds.

        Leases would delete files too, but a lease lasts at least two seconds.
        """
        while True:
            await asyncio.sleep(EXPIRY_INTERVAL_SECONDS)
            with contextlib.suppress(ClientError):
                for planned in self._mirror.plan_expiries(clocks.time_ns()):
                    await self.upstream.write(planned.transaction.message())
            self._mirror.sweep()

    async def _write(self, command: Command) -> Outcome:
        """Plans and commits a command, and retries after conflicts.

        Raises StoreError, ClientError.
        """
        assert not isinstance(command, Sync)
        self.check_access(command.path, write=True)
        if self._memory and self._memory.is_enforced and self._memory.rejects(command):
            raise StoreError(RAFT_INTERNAL, NO_MEMORY, 0)
        is_current = False
        while True:
            try:
                planned = apply(self._mirror, command)
            except StoreError:
                # The error may come from a stale mirror, so catch up once before reporting it.
                if is_current:
                    raise
                await self.upstream.catch_up()
                is_current = True
                continue
            assert isinstance(planned, PlannedWrite)
            key = planned.path.removeprefix(KEYS_ROOT)
            # Writes to ancestors and to the bookkeeping keys need no permission.
            for begin, end in planned.transaction.written:
                if begin.startswith(key) and not self.allows_range(begin, end, True):
                    raise unauthorized_error()
            if isinstance(command, Create) and command.in_order:
                self._mirror.name_in_order(planned)
            elif planned.prev is None and in_order_number(key) > self._mirror.last_name:
                # The key is copied from another server's queue, so later names must sort after it.
                self._mirror.name_in_order(planned)
            revision, event = await self._commit(planned)
            if revision:
                return event or ReplicaError(b"etcdserver: request timed out")
            is_current = True

    async def _commit(self, planned: PlannedWrite) -> tuple[int, Event | None]:
        """Sends a planned write, with a new lease if it has a TTL. See `UpstreamWatcher.write`."""
        if planned.leased_put is None:
            return await self.upstream.write(planned.transaction.message())
        leases = self.upstream.leases
        lease = planned.leased_put.lease = await leases.grant(planned.expires)
        unused = UnusedLease(lease, planned.path.removeprefix(KEYS_ROOT))
        try:
            revision, event = await self.upstream.write(planned.transaction.message())
        except Refused as error:
            # After any other error the write may have succeeded, and still needs its lease.
            if error.code in (INVALID_ARGUMENT, PERMISSION_DENIED):
                leases.release([unused])
            raise
        if not revision:
            leases.release([unused])
        return revision, event

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs a coroutine in the background, and holds a reference to it until it is done."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def unauthorized_error() -> StoreError:
    """Returns the error for a client that lacks a permission."""
    return StoreError(UNAUTHORIZED, b"Insufficient credentials", 0)


def to_v2_error(error: Exception) -> StoreError | ReplicaError:
    """Converts an error of the upstream to the error that a v2 client receives."""
    if isinstance(error, StoreError):
        return error
    if not isinstance(error, Refused):
        return ReplicaError(b"etcdserver: request timed out")
    text = str(error).encode()
    return (
        StoreError(UNAUTHORIZED, text, 0) if error.code == PERMISSION_DENIED else ReplicaError(text)
    )
