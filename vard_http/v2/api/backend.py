"""What etcd's v2 API asks for: do this, watch that, who are the members, are you well.

A member of this cluster is one `Backend`. Whatever else can keep v2's keys may be another.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol, TypeVar

import structlog

from vard_http.raft import NOBODY
from vard_http.replica import (
    MemberConflict,
    MemberRemoved,
    MemberUnknown,
    ReplicaError,
    ServerReplica,
)
from vard_http.statemachine import Cluster, Member, count_lookups
from vard_http.statemachine.key_history import AuthoredCommand
from vard_http.v2.store import Command, Event, Store, StoreError, Watcher, added_bytes, errors
from vard_http.v2.store.auth_store import Accounts
from vard_http.v3.pb.messages import AlarmType

log = structlog.get_logger("api")

HEALTH_TIMEOUT_SECONDS: Final = 1.0

_NO_SPACE: Final = b"etcdserver: mvcc: database space exceeded"

Outcome = Event | StoreError | ReplicaError
OutcomeCallback = Callable[[Outcome], None]
T = TypeVar("T")


class Backend(Protocol):
    """Paths, times and errors are the store's (`store.Store`); callbacks come at once or later."""

    store: Store
    """What is known here of v2's tree."""
    accounts: Accounts
    claimed_version: str
    """That of the etcd whose API this is."""

    @property
    def cluster_id(self) -> int: ...

    def do(self, command: Command, done: OutcomeCallback, by: str = "") -> None:
        """Carry out a write; `done` gets what came of it. `by` is who asks, for the history."""

    def get(self, path: bytes, recursive: bool = ..., sorted: bool = ..., *, now: int) -> Event:
        """Read what is known here. Raises StoreError."""

    def hold(self) -> None:
        """Leave a directory that was read as it is, for who has not rendered all of it."""

    def confirm(self, done: Callable[[ReplicaError | None], None]) -> None:
        """Call `done` when all that was acknowledged anywhere can be read here."""

    async def caught_up(self) -> None:
        """Wait for the same. Raises ReplicaError."""

    def watch(
        self,
        path: bytes,
        *,
        recursive: bool = ...,
        stream: bool = ...,
        since: int = ...,
        deliver: Callable[[Event], bool],
        on_gap: Callable[[], None] = ...,
    ) -> Watcher:
        """Tell `deliver` of events, as Store.watch. Raises StoreError (401)."""

    def raft_position(self) -> tuple[int, int]:
        """The index and the term of Raft."""

    @property
    def cluster(self) -> Cluster:
        """Who the members are."""

    @property
    def leader(self) -> int:
        """The leading member's id; NOBODY during an election."""

    async def add_member(self, peer_urls: tuple[str, ...]) -> Member:
        """This and the next two raise MembershipError."""

    async def update_member(self, member: int, peer_urls: tuple[str, ...]) -> None: ...
    async def remove_member(self, member: int) -> None: ...

    async def is_healthy(self, *, check_space: bool) -> bool:
        """Whether there is a leader, and a linearizable read ends within a second.

        `check_space`: and whether there is room for another write.
        """


class MemberBackend:
    """A member of this cluster as a backend."""

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica
        self.store = store = replica.store
        self.claimed_version = replica.settings.claimed_version
        self.cluster_id = replica.cluster_id
        self.accounts = Accounts(store)
        # Each request passes here: these are the very functions.
        self.get, self.hold, self.watch = store.get, store.pin_reads, store.watch
        store.on_deliver_error(lambda error: log.error("a watcher failed", exc_info=error))
        self.do, self.confirm, self.caught_up = self._do, replica.read, replica.read_barrier

    def _do(self, command: Command, done: OutcomeCallback, by: str = "") -> None:
        if self._replica.quota.rejects(added_bytes(command)):
            done(StoreError(errors.RAFT_INTERNAL, _NO_SPACE, 0))
        else:
            self._replica.propose(AuthoredCommand(by, command), done)

    def raft_position(self) -> tuple[int, int]:
        state = self._replica.raft.state
        return state.commit_index, state.current_term

    @property
    def cluster(self) -> Cluster:
        return self._replica.cluster

    @property
    def leader(self) -> int:
        return self._replica.leader

    async def add_member(self, peer_urls: tuple[str, ...]) -> Member:
        return await self._reconfigure(self._replica.reconfiguration.add(peer_urls))

    async def update_member(self, member: int, peer_urls: tuple[str, ...]) -> None:
        await self._reconfigure(self._replica.reconfiguration.update(member, peer_urls))

    async def remove_member(self, member: int) -> None:
        await self._reconfigure(self._replica.reconfiguration.remove(member))

    async def _reconfigure(self, change: Awaitable[T]) -> T:
        """Have a change made; one that makes no sense costs the lookups by which etcd sees it."""
        try:
            return await change
        except (MemberConflict, MemberRemoved, MemberUnknown):
            count_lookups(self.store)
            raise

    async def is_healthy(self, *, check_space: bool) -> bool:
        """Backend.is_well; if so that counts as a get, as with etcd."""
        replica = self._replica
        alarms = replica.v3.store.alarms
        full = replica.quota.alarm or alarms.has(AlarmType.NOSPACE)
        if replica.leader == NOBODY or (check_space and full) or alarms.has(AlarmType.CORRUPT):
            return False
        try:
            await asyncio.wait_for(replica.read_barrier(), HEALTH_TIMEOUT_SECONDS)
        except (ReplicaError, TimeoutError):
            return False
        self.store.get(b"/", now=0)
        return True
