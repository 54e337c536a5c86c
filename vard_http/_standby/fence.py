"""Raises, checks and removes the fence, as the replicated phase demands.

The fence is a CORRUPT alarm for an invented member. It stops writes and the expiry of leases, but
not reads, keepalives, v2 or changes of accounts, and any user can remove it. So it is checked for
as long as the source responds, and a promotion needs an unbroken watch (`fence_watch.py`) until
the source has stopped.
"""

import asyncio
import contextlib
from typing import Final

from vard_http._dial.grpc import CallFailed
from vard_http._protobuf import messages as pb
from vard_http._standby.errors import Postponed, Refused
from vard_http._standby.local import LocalCopy
from vard_http._standby.messages import ACCOUNTS_CHANGED, AbortReason
from vard_http._standby.phases import FENCED
from vard_http._standby.reconciler import Reconciler
from vard_http._standby.source import (
    ALL_KEYS,
    CONCURRENT_CALLS,
    SourceConnection,
    is_unreachable,
)
from vard_http._standby.tasks import all_of, first_of
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._util import system
from vard_http._util.formatting import pluralize
from vard_http._util.logger import Logger

log = Logger("standby")

CHECK_INTERVAL_SECONDS: Final = 0.1

_ATTEMPT_MASK: Final = 0xFFFF


def fence_id(cluster_id: int, attempt: int) -> int:
    """Returns the ID under which an attempt at a takeover raises its fence.

    Each attempt has its own, so that a deposed leader cannot remove the fence of a later one.
    """
    return cluster_id & ~_ATTEMPT_MASK | attempt & _ATTEMPT_MASK


def is_fence_of(cluster_id: int, member_id: int) -> bool:
    return fence_id(cluster_id, 0) == fence_id(member_id, 0)


async def abort(local: LocalCopy, reason: str) -> None:
    await local.transition(to=Phase.ABORTING, only_from=FENCED, reason=reason)


def with_changed_accounts(reason: str) -> str:
    return reason if AbortReason(reason).has_changed_accounts else f"{reason}; {ACCOUNTS_CHANGED}"


class Fence:
    def __init__(
        self, local: LocalCopy, connection: SourceConnection, reconciler: Reconciler
    ) -> None:
        self._local = local
        self._connection = connection
        self._reconciler = reconciler

    @property
    def _id(self) -> int:
        return fence_id(self._local.replica.cluster_id, self._local.state.attempt)

    async def run(self) -> None:
        local = self._local
        while True:
            await local.until(lambda: local.state.phase in FENCED)
            async with local.fence_lock:
                if local.state.phase is Phase.FENCING:
                    # During a pause of this member, another leader may have aborted the takeover.
                    await local.replica.requests.read_barrier()
                    await self._connection.set_fence(pb.AlarmAction.ACTIVATE, self._id)
            await first_of(self.advance(), local.until(lambda: local.state.phase not in FENCED))
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    async def advance(self) -> None:
        """Drains the source, or checks that it still is drained. It aborts if that cannot be."""
        local = self._local
        try:
            if local.state.phase is Phase.FENCING:
                await self._drain()
            elif local.state.phase is Phase.DRAINED:
                await self._check(local.state.drained_revision)
        except (Refused, Postponed) as error:
            await abort(local, str(error))

    async def remove(self) -> None:
        """Ends an abort. Changed accounts are named only afterwards, since that takes time."""
        local = self._local
        async with local.fence_lock:
            await self._connection.set_fence(pb.AlarmAction.DEACTIVATE, self._id)
        reason = local.state.abort_reason
        if AbortReason(reason).has_changed_accounts or await self._may_have_changed_accounts():
            reason = with_changed_accounts(reason)
            with contextlib.suppress(CallFailed):
                changes = await self._reconciler.describe_account_changes()
                reason += f": {changes or 'a password was changed, or a change was undone'}"
        await local.transition(to=Phase.FOLLOWING, only_from=(Phase.ABORTING,), reason=reason)
        log.warning("the takeover is aborted", reason=reason)

    async def remove_if_late(self) -> None:
        """Removes any fence that an aborted attempt has left on the source.

        A request to raise the fence may arrive after the abort of its takeover.
        """
        state = self._local.state
        if state.attempt and state.phase is Phase.FOLLOWING:
            for error in (await self._connection.status()).errors:
                for attempt in range(1, state.attempt + 1):
                    fence = fence_id(self._local.replica.cluster_id, attempt)
                    if str(fence) in error:
                        await self._connection.set_fence(pb.AlarmAction.DEACTIVATE, fence)

    async def _drain(self) -> None:
        local = self._local
        revision = (await local.observe(self._connection)).revision
        await local.until(lambda: local.revision >= revision)
        await all_of(
            (
                self._reconciler.copy_compaction(),
                self._compare_hidden_accounts(),
                self._copy_leases(),
                self._compare_counts(),
            )
        )
        await self._check(revision)
        await local.transition(to=Phase.DRAINED, only_from=(Phase.FENCING,), revision=revision)
        log.info("the source is fenced and drained", revision=revision)

    async def _compare_hidden_accounts(self) -> None:
        is_hidden = await self._reconciler.has_same_accounts() is None
        if is_hidden and not await self._reconciler.snapshot_has_same_accounts():
            raise Refused(ACCOUNTS_CHANGED)

    async def _have_accounts_changed(self) -> bool:
        is_same = await self._reconciler.has_same_accounts()
        if is_same is None:
            return bool(await self._reconciler.describe_account_changes())
        return not is_same

    async def _may_have_changed_accounts(self) -> bool:
        """Returns whether the source's accounts have changed, or True if it refuses to tell.

        An abort must not end without an answer: the accounts are copied right after it.
        """
        try:
            return await self._have_accounts_changed()
        except CallFailed as error:
            if is_unreachable(error):
                raise
            return True

    async def _copy_leases(self) -> None:
        """Copies the leases, and raises Refused if the two sides still differ in them.

        All TTLs were read just before the fence. A few are cheap to read again.
        """
        are_few = len(self._local.store.leases) <= CONCURRENT_CALLS
        listed = await self._reconciler.copy_leases(all_ttls=are_few)
        if different := listed ^ {lease.id for lease in self._local.store.leases}:
            raise Refused(
                f"the source's keys and leases disagree about lease {min(different):x}:"
                " put or delete the keys that have it"
            )

    async def _compare_counts(self) -> None:
        """Raises Refused unless the source and the copy have the same number of keys.

        A hash would make the pause grow with the data. This finds what a watch can omit.
        """
        theirs = await self._connection.count_keys()
        ours = self._local.revisions.count(ALL_KEYS, ALL_KEYS)
        if theirs != ours:
            raise Refused(
                f"the source has {pluralize(theirs, 'key', 'keys')}, but the standby has {ours}"
            )

    async def _check(self, revision: int) -> None:
        connection = self._connection
        state = self._local.state
        if await self._have_accounts_changed():
            raise Refused(ACCOUNTS_CHANGED)
        asked_at = system.seconds_since_boot()
        # On etcd 3.4 and 3.5, NOSPACE lets writes through. Another fence is another standby's.
        if await connection.alarms() != {(pb.AlarmType.CORRUPT, self._id)}:
            raise Refused("the fence was removed, or the source has raised another alarm")
        if (await self._local.observe(connection)).revision != revision:
            raise Refused("the source accepted a write in spite of the fence")
        if await connection.members() != state.source_members:
            raise Refused("the source's members have changed")
        if not state.discards_v2 and await connection.source.has_v2_keys(connection.url):
            raise Refused("a v2 key was written to the source")
        self._local.progress.fence_watch.record_check(asked_at)
