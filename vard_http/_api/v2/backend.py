"""Defines `Backend`, the operations that v2 needs, and implements it for a member.

_api/v2_gateway/ has the other implementation, which stores the v2 keys in a v3 cluster.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container
from typing import Final, Protocol

from msgspec.structs import replace

from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import (
    MemberConflict,
    MemberRemoved,
    MemberUnknown,
    ReplicaError,
    ServerReplica,
)
from vard_http._replica.cycle.files_gone import FILES_GONE
from vard_http._replica.key_memory import NO_MEMORY
from vard_http._replica.requests.reads import ReadCallback
from vard_http._statemachine import Cluster, MemberRecord, count_lookups
from vard_http._statemachine.v2 import (
    Command,
    Create,
    Directory,
    Event,
    Set,
    Store,
    StoreError,
    Watcher,
    added_bytes,
    errors,
    expiration,
)
from vard_http._statemachine.v2.auth_store import Accounts
from vard_http._statemachine.v2.watch import Deliver
from vard_http._statemachine.v2_history import AuthoredCommand
from vard_http._util.logger import Logger
from vard_http.raft import NOBODY

log = Logger("api")

HEALTH_TIMEOUT_SECONDS: Final = 1.0

_NO_SPACE: Final = b"etcdserver: mvcc: database space exceeded"
_FENCED: Final = b"etcdserver: the cluster is fenced for a move, which would lose a v2 key"
STANDBY: Final = b"etcdserver: a standby accepts no writes"

Outcome = Event | StoreError | ReplicaError
OutcomeCallback = Callable[[Outcome], None]


class Backend(Protocol):
    """Provides reads, writes, watches and membership changes to the v2 API.

    Paths, times and errors are those of `Store`. A callback may be called immediately or later.
    """

    store: Store
    """Holds the local copy of the v2 tree."""
    accounts: Accounts
    claimed_version: str
    """The etcd version that the API reports."""

    @property
    def cluster_id(self) -> int: ...

    def propose(self, command: Command, callback: OutcomeCallback, /, by: str = "") -> None:
        """Executes a write and passes its outcome to `callback`. `by` names its author."""

    def get(self, path: bytes, recursive: bool = ..., sorted: bool = ..., *, now: int) -> Event:
        """Reads from the local copy, which may be stale. Raises StoreError."""

    def read_index(self, callback: Callable[[ReplicaError | None], None], /) -> None:
        """Calls `callback` once every write acknowledged so far can be read locally."""

    async def read_barrier(self) -> None:
        """Waits until every write acknowledged so far can be read locally. Raises ReplicaError."""

    def watch(
        self,
        path: bytes,
        *,
        recursive: bool = ...,
        stream: bool = ...,
        since: int = ...,
        deliver: Deliver,
        on_gap: Callable[[], None] = ...,
    ) -> Watcher:
        """Passes events to `deliver`, like `Store.watch`. Raises StoreError (401)."""

    def raft_position(self) -> tuple[int, int]:
        """Returns Raft's commit index and term."""

    @property
    def cluster(self) -> Cluster:
        """Returns the current members."""

    @property
    def leader(self) -> int:
        """Returns the leader's id, or NOBODY during an election."""

    async def add_member(self, peer_urls: tuple[str, ...]) -> MemberRecord:
        """Adds a member and returns it. Raises MembershipError."""

    async def update_member(self, member: int, peer_urls: tuple[str, ...]) -> None:
        """Changes a member's peer URLs. Raises MembershipError."""

    async def remove_member(self, member: int) -> None:
        """Removes a member. Raises MembershipError."""

    async def health_failure(self, *, excluded: Container[AlarmType], serializable: bool) -> str:
        """Returns the `reason` for /health in etcd's wording, which is empty if all is well.

        No alarm may be raised except those `excluded`. Unless `serializable`, there must also be a
        leader, and a linearizable read must complete within a second.
        """


async def read_failure(read_barrier: Callable[[], Awaitable[None]]) -> str:
    """Returns the `reason` for /health if a linearizable read fails or is too slow, or else ""."""
    try:
        async with asyncio.timeout(HEALTH_TIMEOUT_SECONDS):
            await read_barrier()
    except ReplicaError as error:
        return f"RANGE ERROR:{error.cause.decode()}"
    except TimeoutError:
        return "RANGE ERROR:context deadline exceeded"
    return ""


class MemberBackend:
    """Implements `Backend` on this member's own replica."""

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica
        self._memory = replica.key_memory
        store = replica.store
        self.store = store
        self.claimed_version = replica.settings.claimed_version
        self.cluster_id = replica.cluster_id
        self.accounts = Accounts(store)
        # These are bound directly, because a wrapper would add a call to every request.
        self.get = store.get
        self.watch = store.watch
        self.raft_position = replica.raft_position
        store.on_deliver_error(lambda error: log.error("a watcher failed", exc_info=error))
        self.read_index: Callable[[ReadCallback], None] = replica.requests.read
        self.read_barrier = replica.requests.read_barrier

    def propose(self, command: Command, callback: OutcomeCallback, by: str = "") -> None:
        if self._replica.is_standby:
            callback(StoreError(errors.RAFT_INTERNAL, STANDBY, 0))
        elif self._replica.v3.store.alarms.raised and self._is_fenced_against(command):
            callback(StoreError(errors.RAFT_INTERNAL, _FENCED, 0))
        elif self._replica.quota.rejects(added_bytes(command)):
            callback(StoreError(errors.RAFT_INTERNAL, _NO_SPACE, 0))
        elif self._memory.may_be_short and self._memory.rejects(command):
            callback(StoreError(errors.RAFT_INTERNAL, NO_MEMORY, 0))
        else:
            clocks = self._replica.peer_clocks
            expires = getattr(command, "expires", None)
            if expires and (shift := clocks.start_of_ttl(command.now) - command.now):
                now = clocks.stamp_shifted(command.now + shift, shift)
                command = replace(command, now=now, expires=expiration(expires + shift, 0))
            elif (now := clocks.stamp(command.now)) != command.now:
                command = replace(command, now=now)
            self._replica.proposals.propose(AuthoredCommand(by, command), callback)

    def _is_fenced_against(self, command: Command) -> bool:
        """Returns whether the command would create the first v2 key during a move of the cluster.

        A takeover or a hand-back fences it by a CORRUPT alarm for an invented member, and copies no
        v2 keys. It has asked the operator about those only if there were some.
        """
        alarmed = self._replica.mvcc.alarms.members(AlarmType.CORRUPT)
        cluster = self.cluster
        is_fenced = bool(alarmed - cluster.members.keys() - cluster.removed)
        keys = self.store.peek(KEYS_PREFIX)
        is_empty = not (isinstance(keys, Directory) and keys.children)
        return is_fenced and is_empty and isinstance(command, Set | Create)

    @property
    def cluster(self) -> Cluster:
        return self._replica.cluster

    @property
    def leader(self) -> int:
        return self._replica.leader

    async def add_member(self, peer_urls: tuple[str, ...]) -> MemberRecord:
        return await self._reconfigure(self._replica.reconfiguration.add(peer_urls))

    async def update_member(self, member: int, peer_urls: tuple[str, ...]) -> None:
        await self._reconfigure(self._replica.reconfiguration.update(member, peer_urls))

    async def remove_member(self, member: int) -> None:
        await self._reconfigure(self._replica.reconfiguration.remove(member))

    async def _reconfigure[T](self, change: Awaitable[T]) -> T:
        """Awaits a membership change. An invalid one counts the store lookups that etcd makes."""
        try:
            return await change
        except MemberConflict, MemberRemoved, MemberUnknown:
            count_lookups(self.store)
            raise

    async def health_failure(self, *, excluded: Container[AlarmType], serializable: bool) -> str:
        """Implements `Backend.health_failure`. As in etcd, a success counts as a v2 get."""
        replica = self._replica
        alarms = replica.mvcc.alarms
        is_raised = {
            AlarmType.NOSPACE: replica.quota.alarm or alarms.has(AlarmType.NOSPACE),
            AlarmType.CORRUPT: alarms.has(AlarmType.CORRUPT),
        }
        for alarm, raised in is_raised.items():
            if raised and alarm not in excluded:
                return f"ALARM {alarm.name}"
        if not serializable:
            # A liveness probe must pass, because a restart would end the last copy.
            if replica.are_files_gone:
                return FILES_GONE
            if replica.leader == NOBODY:
                return "RAFT NO LEADER"
            if reason := replica.disk_failure or await read_failure(replica.requests.read_barrier):
                return reason
        self.store.get(b"/", now=0)
        return ""
