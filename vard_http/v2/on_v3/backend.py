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
from vard_http.client.v3.messages import DENIED, Refused
from vard_http.raft import NOBODY
from vard_http.replica import MemberConflict, ReplicaError
from vard_http.statemachine import Cluster, Member
from vard_http.v2.api.backend import HEALTH_SECONDS, Done, Outcome
from vard_http.v2.on_v3.layout import USERS_ROOT, lease_id
from vard_http.v2.on_v3.planning import Planned
from vard_http.v2.on_v3.upstream import Following
from vard_http.v2.store import Command, Create, Directory, Event, Store, StoreError, Sync, apply
from vard_http.v2.store.auth_store import Accounts
from vard_http.v2.store.errors import UNAUTHORIZED
from vard_http.v3.mvcc.permissions import Need, Rights

WRITE_SECONDS: Final = 7.0
"""A write that others get ahead of again and again is given up after so long."""

EXPIRY_SECONDS: Final = 0.5

_NANOSECONDS: Final = 1_000_000_000
_MOST_LEASE_SECONDS: Final = 9_000_000_000


class Switch(Accounts):
    """Whether the etcd behind has users; the mirror has none."""

    def __init__(self, following: Following) -> None:
        super().__init__(following.mirror)
        self._following = following

    @property
    def enabled(self) -> bool:
        return self._following.is_closed()

    seen_enabled = enabled


class GatewayBackend:
    """Backend. Its members are the gateways, so that clients find their way to nobody else."""

    def __init__(self, following: Following, cluster: Cluster, claimed_version: str) -> None:
        self.following = following
        self._mirror = mirror = following.mirror
        self.cluster = cluster
        self.claimed_version = claimed_version
        self.store: Store = mirror
        self.accounts: Accounts = Switch(following)
        self.get, self.hold, self.watch = mirror.get, mirror.hold, mirror.watch
        self._rights: Rights | None = None
        self._numbers = count(secrets.randbits(5))
        self._tasks: set[asyncio.Task[None]] = set()

    def limited(self, rights: Rights) -> Self:
        """The same for a user with these rights; `watch` does not ask for them."""
        mine = copy(self)
        mine._rights, mine.get = rights, mine._get
        return mine

    def check(self, path: bytes, *, write: bool = False, recursive: bool = False) -> None:
        """Raises StoreError (110) if the user may not touch `path`, or all in it if `recursive`.

        A directory is all that is in it. Where there is nothing yet there may be either.
        """
        key, found = path.removeprefix(USERS_ROOT), self._mirror.peek(path)
        below = self._allows(key + b"/", key + b"0", write)
        if isinstance(found, Directory):
            allowed = below
        else:
            allowed = self._allows(key, b"", write) or (found is None and below)
        if not allowed or (recursive and not below):
            raise not_allowed()

    def _allows(self, key: bytes, end: bytes, write: bool) -> bool:
        """v2 tells who writes what was there before: that takes the right to read, too."""
        if self._rights is None:
            return True
        prefix = self.following.prefix
        needs = [Need(kind, prefix + key, end and prefix + end) for kind in {False, write}]
        return all(map(self._rights.allow, needs))

    def _get(
        self, path: bytes, recursive: bool = False, sorted: bool = False, *, now: int
    ) -> Event:
        self.check(path)
        return self._mirror.get(path, recursive=recursive, sorted=sorted, now=now)

    @property
    def cluster_id(self) -> int:
        return int(self.following.header.get("cluster_id", 0))

    def do(self, command: Command, done: Done, by: str = "") -> None:
        async def work() -> None:
            try:
                async with asyncio.timeout(WRITE_SECONDS):
                    outcome = await self._write(command)
            except (ClientError, StoreError, TimeoutError) as error:
                outcome = told(error)
            done(outcome)

        self.start(work())

    def confirm(self, done: Callable[[ReplicaError | None], None]) -> None:
        async def work() -> None:
            try:
                await self.caught_up()
            except ReplicaError as error:
                done(error)
            else:
                done(None)

        self.start(work())

    async def caught_up(self) -> None:
        try:
            await self.following.catch_up()
        except ClientError as error:
            raise ReplicaError(b"etcdserver: request timed out") from error

    def position(self) -> tuple[int, int]:
        """Backend.position; v3 tells no index of Raft's, so that is the revision."""
        return self._mirror.index, int(self.following.header.get("raft_term", 0))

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

    async def is_well(self, *, with_room: bool) -> bool:
        """Backend.is_well; what is full shows in a write only."""
        try:
            await asyncio.wait_for(self.caught_up(), HEALTH_SECONDS)
        except (ReplicaError, TimeoutError):
            return False
        return True

    async def expire(self) -> None:
        """Remove, until cancelled, what has expired; one gateway gets there first.

        Files would go by their leases, too, but those last two seconds at least.
        """
        while True:
            await asyncio.sleep(EXPIRY_SECONDS)
            with contextlib.suppress(ClientError):
                for planned in self._mirror.due(time.time_ns()):
                    await self.following.write(planned.transaction.message())
            self._mirror.sweep()

    async def _write(self, command: Command) -> Outcome:
        """Plan, try, and plan again while others get ahead. Raises StoreError, ClientError."""
        assert not isinstance(command, Sync)
        self.check(command.path, write=True)
        is_current = False
        while True:
            try:
                planned = apply(self._mirror, command)
            except StoreError:
                if is_current:
                    raise
                await self.following.catch_up()
                is_current = True
                continue
            assert isinstance(planned, Planned)
            key = planned.path.removeprefix(USERS_ROOT)
            for begin, end in planned.transaction.written:
                if begin.startswith(key) and not self._allows(begin, end, True):
                    raise not_allowed()
            if isinstance(command, Create) and command.in_order:
                self._mirror.name_in_order(planned)
            if planned.mortal is not None:
                planned.mortal["lease"] = await self._lease(planned.expires)
            revision, event = await self.following.write(planned.transaction.message())
            if revision:
                return event or ReplicaError(b"etcdserver: request timed out")
            is_current = True

    async def _lease(self, expires: int) -> int:
        """A new lease that ends then; etcd gives it two seconds at least."""
        left = -((time.time_ns() - expires) // _NANOSECONDS)
        seconds = min(max(left, 1), _MOST_LEASE_SECONDS)
        number = next(self._numbers) % 32
        while True:
            lease = lease_id(expires, number)
            try:
                await self.following.ask("lease/grant", repeatable=False, ID=lease, TTL=seconds)
                return lease
            except Refused as refusal:
                if not refusal.lease_exists:
                    raise
                number += 33

    def start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def not_allowed() -> StoreError:
    """For who may not do what they ask for."""
    return StoreError(UNAUTHORIZED, b"Insufficient credentials", 0)


def told(error: Exception) -> StoreError | ReplicaError:
    """What a v2 client hears of an error."""
    if isinstance(error, StoreError):
        return error
    if not isinstance(error, Refused):
        return ReplicaError(b"etcdserver: request timed out")
    text = str(error).encode()
    return StoreError(UNAUTHORIZED, text, 0) if error.code == DENIED else ReplicaError(text)
