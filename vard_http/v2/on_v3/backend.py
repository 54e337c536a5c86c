"""An etcd's v3 store as the backend of the v2 API."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Callable, Coroutine
from copy import copy
from itertools import count
from typing import Any, Final, Self

from vard_http.client import ClientError
from vard_http.client.v3.messages import PERMISSION_DENIED, Refused
from vard_http.raft import NOBODY
from vard_http.replica import MemberConflict, ReplicaError
from vard_http.statemachine import Cluster, Member
from vard_http.v2.api.backend import HEALTH_TIMEOUT_SECONDS, Outcome, OutcomeCallback
from vard_http.v2.on_v3.layout import KEYS_ROOT, lease_id
from vard_http.v2.on_v3.planning import PlannedWrite
from vard_http.v2.on_v3.upstream import UpstreamWatcher
from vard_http.v2.store import Command, Create, Directory, Event, Store, StoreError, Sync, apply
from vard_http.v2.store.auth_store import Accounts
from vard_http.v2.store.errors import UNAUTHORIZED
from vard_http.v3.mvcc.permissions import RangeAccess, UserPermissions

WRITE_TIMEOUT_SECONDS: Final = 7.0
"""A write that others get ahead of again and again is given up after so long."""

EXPIRY_INTERVAL_SECONDS: Final = 0.5

_NANOSECONDS_PER_SECOND: Final = 1_000_000_000
_MAX_LEASE_TTL_SECONDS: Final = 9_000_000_000


class UpstreamAccounts(Accounts):
    """Whether the etcd behind has users; the mirror has none."""

    def __init__(self, following: UpstreamWatcher) -> None:
        super().__init__(following.mirror)
        self._following = following

    @property
    def enabled(self) -> bool:
        return self._following.requires_auth()

    enabled_uncounted = enabled


class GatewayBackend:
    """Backend. Its members are the gateways, so that clients find their way to nobody else."""

    def __init__(self, upstream: UpstreamWatcher, cluster: Cluster, claimed_version: str) -> None:
        self.upstream = upstream
        self._mirror = mirror = upstream.mirror
        self.cluster = cluster
        self.claimed_version = claimed_version
        self.store: Store = mirror
        self.accounts: Accounts = UpstreamAccounts(upstream)
        self.get, self.hold, self.watch = mirror.get, mirror.pin_reads, mirror.watch
        self._rights: UserPermissions | None = None
        self._numbers = count(secrets.randbits(5))
        self._tasks: set[asyncio.Task[None]] = set()

    def restricted_to(self, rights: UserPermissions) -> Self:
        """The same for a user with these rights; `watch` does not ask for them."""
        mine = copy(self)
        mine._rights, mine.get = rights, mine._get
        return mine

    def check_access(self, path: bytes, *, write: bool = False, recursive: bool = False) -> None:
        """Raises StoreError (110) if the user may not touch `path`, or all in it if `recursive`.

        A directory is all that is in it. Where there is nothing yet there may be either.
        """
        key, found = path.removeprefix(KEYS_ROOT), self._mirror.peek(path)
        below = self._allows(key + b"/", key + b"0", write)
        if isinstance(found, Directory):
            allowed = below
        else:
            allowed = self._allows(key, b"", write) or (found is None and below)
        if not allowed or (recursive and not below):
            raise unauthorized_error()

    def _allows(self, key: bytes, end: bytes, write: bool) -> bool:
        """v2 tells who writes what was there before: that takes the right to read, too."""
        if self._rights is None:
            return True
        prefix = self.upstream.prefix
        needs = [RangeAccess(kind, prefix + key, end and prefix + end) for kind in {False, write}]
        return all(map(self._rights.allows, needs))

    def _get(
        self, path: bytes, recursive: bool = False, sorted: bool = False, *, now: int
    ) -> Event:
        self.check_access(path)
        return self._mirror.get(path, recursive=recursive, sorted=sorted, now=now)

    @property
    def cluster_id(self) -> int:
        return int(self.upstream.header.get("cluster_id", 0))

    def do(self, command: Command, done: OutcomeCallback, by: str = "") -> None:
        async def work() -> None:
            try:
                async with asyncio.timeout(WRITE_TIMEOUT_SECONDS):
                    outcome = await self._write(command)
            except (ClientError, StoreError, TimeoutError) as error:
                outcome = to_v2_error(error)
            done(outcome)

        self.spawn(work())

    def confirm(self, done: Callable[[ReplicaError | None], None]) -> None:
        async def work() -> None:
            try:
                await self.caught_up()
            except ReplicaError as error:
                done(error)
            else:
                done(None)

        self.spawn(work())

    async def caught_up(self) -> None:
        try:
            await self.upstream.catch_up()
        except ClientError as error:
            raise ReplicaError(b"etcdserver: request timed out") from error

    def raft_position(self) -> tuple[int, int]:
        """Backend.position; v3 tells no index of Raft's, so that is the revision."""
        return self._mirror.index, int(self.upstream.header.get("raft_term", 0))

    @property
    def leader(self) -> int:
        """Backend.leader: the first gateway."""
        return next(iter(self.cluster.members), NOBODY)

    async def add_member(self, *_: object) -> Member:
        """Backend.add_member: the members of the etcd behind are its own business."""
        raise MemberConflict("a gateway has no members to change; the etcd behind it has")

    async def remove_member(self, *_: object) -> None:
        await self.add_member()

    update_member = remove_member

    async def is_healthy(self, *, check_space: bool) -> bool:
        """Backend.is_well; what is full shows in a write only."""
        try:
            await asyncio.wait_for(self.caught_up(), HEALTH_TIMEOUT_SECONDS)
        except (ReplicaError, TimeoutError):
            return False
        return True

    async def run_expiry(self) -> None:
        """Remove, until cancelled, what has expired; one gateway gets there first.

        Files would go by their leases, too, but those last two seconds at least.
        """
        while True:
            await asyncio.sleep(EXPIRY_INTERVAL_SECONDS)
            with contextlib.suppress(ClientError):
                for planned in self._mirror.plan_expiries(time.time_ns()):
                    await self.upstream.write(planned.transaction.message())
            self._mirror.sweep()

    async def _write(self, command: Command) -> Outcome:
        """Plan, try, and plan again while others get ahead. Raises StoreError, ClientError."""
        assert not isinstance(command, Sync)
        self.check_access(command.path, write=True)
        is_current = False
        while True:
            try:
                planned = apply(self._mirror, command)
            except StoreError:
                if is_current:
                    raise
                await self.upstream.catch_up()
                is_current = True
                continue
            assert isinstance(planned, PlannedWrite)
            key = planned.path.removeprefix(KEYS_ROOT)
            for begin, end in planned.transaction.written:
                if begin.startswith(key) and not self._allows(begin, end, True):
                    raise unauthorized_error()
            if isinstance(command, Create) and command.in_order:
                self._mirror.name_in_order(planned)
            if planned.leased_put is not None:
                planned.leased_put["lease"] = await self._lease(planned.expires)
            revision, event = await self.upstream.write(planned.transaction.message())
            if revision:
                return event or ReplicaError(b"etcdserver: request timed out")
            is_current = True

    async def _lease(self, expires: int) -> int:
        """A new lease that ends then; etcd gives it two seconds at least."""
        left = -((time.time_ns() - expires) // _NANOSECONDS_PER_SECOND)
        seconds = min(max(left, 1), _MAX_LEASE_TTL_SECONDS)
        number = next(self._numbers) % 32
        while True:
            lease = lease_id(expires, number)
            try:
                await self.upstream.call("lease/grant", repeatable=False, ID=lease, TTL=seconds)
                return lease
            except Refused as refusal:
                if not refusal.lease_exists:
                    raise
                number += 33

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def unauthorized_error() -> StoreError:
    """For who may not do what they ask for."""
    return StoreError(UNAUTHORIZED, b"Insufficient credentials", 0)


def to_v2_error(error: Exception) -> StoreError | ReplicaError:
    """What a v2 client hears of an error."""
    if isinstance(error, StoreError):
        return error
    if not isinstance(error, Refused):
        return ReplicaError(b"etcdserver: request timed out")
    text = str(error).encode()
    return (
        StoreError(UNAUTHORIZED, text, 0) if error.code == PERMISSION_DENIED else ReplicaError(text)
    )
