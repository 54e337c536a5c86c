"""The standby's own store, as its leader reads and changes it during one term."""

import asyncio
import contextlib
import errno
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import partial
from itertools import batched
from typing import Final, TypedDict, Unpack

from msgspec.structs import replace

from vard_http._backup.errors import TransferError
from vard_http._dial.grpc import CallFailed
from vard_http._protobuf import messages as pb
from vard_http._replica import ReplicaError, ServerReplica, await_callback
from vard_http._standby.errors import Interrupted, OtherCluster, Replaced
from vard_http._standby.governor import Governor
from vard_http._standby.phases import FENCED, Plan, next_state
from vard_http._standby.progress import Progress, stored_bound_ns
from vard_http._standby.source import SourceConnection
from vard_http._statemachine import ApplierCommand
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.commands import Change
from vard_http._statemachine.mvcc.standby.state import Phase, SourceMember, StandbyState
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.v2 import Node, Set

ENTRY_BYTES: Final = 1 << 20
"""An entry ends with the change that reaches this cost, and takes about 20 ms to apply."""

_CHANGE_COST_BYTES: Final = 512
_LEASES_PER_ENTRY: Final = 2000

_RECHECK_SECONDS: Final = 0.5
"""A proposal that has timed out can still change the state, without waking anybody."""

_FENCE_SOURCE_PATH: Final = b"/0/fence_source"
"""It is beside the members, which a restore replaces. So a restored test cluster fences nobody."""

REPLACED: Final = "the source was wiped, restored or replaced"

TRANSIENT_ERRORS: Final = (
    CallFailed,
    Interrupted,
    OSError,
    ReplicaError,
    StatusError,
    TransferError,
    ValueError,
)


class _Fields(TypedDict, total=False):
    """Holds the fields of `StandbyState` that change without its phase."""

    source_id: int
    source_term: int
    source_members: tuple[SourceMember, ...]
    source_bytes: int
    copy_bytes: int
    is_seeded: bool
    is_paused: bool
    verified_revision: int
    verified_at_ns: int
    has_compared_keys_only: bool
    stop_reason: str
    different_keys: tuple[bytes, ...]
    wait_ns: int
    deadline_ns: int


class LocalCopy:
    """Reads the standby's own store, and proposes changes to it.

    Proposals raise ReplicaError, ValueError, OSError and Interrupted.
    """

    def __init__(self, replica: ServerReplica, *, is_throttled: bool = True) -> None:
        self.replica = replica
        self.progress = Progress(replica.clock.time_ns, stored_bound_ns(replica))
        self.governor = Governor(
            self.progress, lambda: self.is_in_takeover, is_enabled=is_throttled
        )
        # The session and an operator's action work side by side. With these, an older reading
        # cannot overwrite a newer one, and the removal of a fence cannot overtake its raising.
        self.leases_lock = asyncio.Lock()
        self.accounts_lock = asyncio.Lock()
        self.comparison_lock = asyncio.Lock()
        self.fence_lock = asyncio.Lock()
        self._term = replica.term
        self._changed = asyncio.Event()
        self._state_lock = asyncio.Lock()

    @property
    def is_leading(self) -> bool:
        return self.replica.is_leader and self.replica.term == self._term

    @property
    def is_upgraded(self) -> bool:
        """Returns whether all members store the whole `StandbyState`."""
        return self.replica.supports(commands.KIND_STANDBY_STATE)

    @property
    def is_in_takeover(self) -> bool:
        return self.state.phase in (*FENCED, Phase.ABORTING)

    @property
    def peer_urls(self) -> list[str]:
        return [url for each in self.replica.cluster.members.values() for url in each.peer_urls]

    @property
    def store(self) -> MvccStore:
        return self.replica.mvcc

    @property
    def revisions(self) -> Revisions:
        return self.store.revisions

    @property
    def revision(self) -> int:
        return self.revisions.revision

    @property
    def state(self) -> StandbyState:
        return self.store.standby or StandbyState()

    def now_ns(self) -> int:
        return self.replica.clock.time_ns()

    async def until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_RECHECK_SECONDS):
                    await self._changed.wait()

    async def propose(self, command: commands.Command) -> None:
        body = commands.encode_standby_command(command)
        commands.decode_standby_command(body)  # Invalid data must not stop every member.
        adds_rows = isinstance(command, commands.Append | commands.Stage)
        if adds_rows and self.replica.quota.rejects_for_disk(len(body)):
            raise OSError(errno.ENOSPC, "the disk of the standby's leader is full")
        is_state = isinstance(command, commands.SetState) and self.is_upgraded
        kind = commands.KIND_STANDBY_STATE if is_state else commands.KIND_STANDBY
        entry = ApplierCommand(kind, body)
        start = partial(
            self.replica.proposals.propose_as_leader, entry, valid=lambda: self.is_leading
        )
        if not await await_callback(start):
            raise Interrupted("the standby's state has changed meanwhile")
        self.progress.reach(self.revision)
        self._changed.set()
        self._changed = asyncio.Event()

    async def commit(self, command: commands.Commit) -> None:
        """Proposes a commit, and waits until it is applied even if the proposal times out.

        Applying millions of rows takes longer than a proposal may wait.
        """
        try:
            await self.propose(command)
        except ReplicaError:
            await self.until(lambda: not self.revisions.is_writing)
            if self.revisions.staged or self.revision != command.revision:
                raise

    @property
    def fence_source_from(self) -> int:
        """Returns the copied revision of a source that has yet to be fenced, or else 0."""
        node = self.replica.store.peek(_FENCE_SOURCE_PATH)
        return int(node.value or 0) if isinstance(node, Node) else 0

    async def set_fence_source_from(self, revision: int) -> None:
        command = Set(self.now_ns(), _FENCE_SOURCE_PATH, b"%d" % revision)
        await await_callback(partial(self.replica.proposals.propose_as_leader, command))

    async def update(self, *only_in: Phase, **changes: Unpack[_Fields]) -> None:
        """Changes fields of the state, but with `only_in` only during one of these phases."""
        async with self._state_lock:
            if not only_in or self.state.phase in only_in:
                await self._set_state(replace(self.state, **changes))

    async def transition(
        self,
        *,
        to: Phase,
        only_from: Collection[Phase],
        plan: Plan | None = None,
        revision: int = 0,
        reason: str = "",
    ) -> None:
        """Commits the result of `phases.next_state`."""
        async with self._state_lock:
            new = next_state(
                self.state,
                to=to,
                only_from=only_from,
                now_ns=self.now_ns(),
                plan=plan,
                revision=revision,
                reason=reason,
            )
            await self._set_state(new)

    async def skip_attempt(self) -> None:
        """Tells a takeover that has not reached its fence yet that it is aborted."""
        async with self._state_lock:
            if self.store.standby and self.state.phase is Phase.FOLLOWING:
                await self._set_state(replace(self.state, attempt=self.state.attempt + 1))

    async def _set_state(self, new: StandbyState) -> None:
        if new != self.state:
            await self.propose(commands.SetState(replace(new, serial=new.serial + 1)))

    async def set_accounts(self, command: commands.SetAccounts) -> None:
        """Replaces the copy's users and roles.

        Has no effect during a takeover, when anybody may have changed the source's accounts.
        """
        async with self._state_lock:
            if not self.is_in_takeover:
                await self.propose(command)

    async def set_leases(self, ttls: Mapping[int, int], ended: Iterable[int] = ()) -> None:
        get = self.store.leases.get
        new = ((id, ttl) for id, ttl in ttls.items() if not (own := get(id)) or own.ttl != ttl)
        for granted in batched(new, _LEASES_PER_ENTRY, strict=False):
            await self.propose(commands.SetLeases(dict(granted)))
        unused = (id for id in ended if (own := get(id)) and not own.keys)
        for ids in batched(unused, _LEASES_PER_ENTRY, strict=False):
            await self.propose(commands.SetLeases(ended=list(ids)))

    async def observe(self, connection: SourceConnection) -> pb.ResponseHeader:
        """Returns the source's position. Raises Replaced if that is behind an earlier one."""
        state = self.state
        known = max(self.revision, self.progress.source_revision)
        asked_at_ns = self.now_ns()
        header = await connection.header()
        if state.source_id not in (0, header.cluster_id):
            found = f"cluster {header.cluster_id:x}, not {state.source_id:x}"
            raise OtherCluster(f"{REPLACED}: {connection.url} is {found}")
        if header.revision < known:
            raise Replaced(f"{REPLACED}: its revision fell from {known} to {header.revision}")
        if header.raft_term < state.source_term:
            # etcd reports the term of the last entry that it has applied, which is outdated right
            # after a snapshot. Listing the alarms makes it apply another.
            await connection.alarms()
            header = await connection.header()
        if header.raft_term < state.source_term:
            terms = f"{state.source_term} to {header.raft_term}"
            raise Replaced(f"{REPLACED}: its Raft term fell from {terms}")
        self.progress.is_source_unreachable = False
        self.progress.sample(asked_at_ns, header.revision)
        self.progress.reach(self.revision)
        return header


def change_of(kv: pb.KeyValue, position: int) -> Change:
    """Converts a KeyValue of the source to a Change. The KeyValue of a deletion has version 0."""
    return Change(
        kv.key, kv.mod_revision, position, kv.create_revision, kv.version, kv.lease, kv.value
    )


def cost_of(change: Change) -> int:
    return len(change.key) + len(change.value) + _CHANGE_COST_BYTES


def in_entries(changes: Iterable[Change]) -> Iterator[list[Change]]:
    entry = []
    cost = 0
    for change in changes:
        entry.append(change)
        cost += cost_of(change)
        if cost >= ENTRY_BYTES:
            yield entry
            entry = []
            cost = 0
    if entry:
        yield entry
