"""Copies what no watch reports: compactions, leases, users and roles."""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable
from typing import Final

from vard_http._dial.grpc import CallFailed
from vard_http._standby.accounts import (
    Accounts,
    describe_changes,
    has_same_passwords,
    read_accounts,
    with_known_passwords,
)
from vard_http._standby.backlog import record_sizes
from vard_http._standby.errors import Postponed
from vard_http._standby.local import LocalCopy
from vard_http._standby.snapshot import download
from vard_http._standby.source import CONCURRENT_CALLS, SourceConnection, header_of
from vard_http._standby.tasks import first_of, now
from vard_http._statemachine.mvcc.auth.auth_store import ROOT
from vard_http._statemachine.mvcc.standby import commands
from vard_http._util.randomness import rng

POLL_SECONDS: Final = 1.0

_REST_FACTOR: Final = 9
"""A step that takes long, as with very many leases, runs for a tenth of the time."""
_MAX_REST_SECONDS: Final = 10.0

_RECHECKED_LEASES: Final = 10
"""Each poll asks for this many known leases too: an ID may have been granted with another TTL."""

_IDLE_ACCOUNTS_SECONDS: Final = 60.0
_BLIND_ACCOUNTS_SECONDS: Final = 3600.0
"""A source that shows no auth revision has its accounts read from a snapshot this often."""


class Reconciler:
    def __init__(self, local: LocalCopy, connection: SourceConnection) -> None:
        self._local = local
        self._connection = connection
        self._quiet_index = 0
        self._index_after_check: int | None = None
        self._read_auth_revision = 0
        self._accounts_checked_at = -math.inf
        self._accounts_copied_at = now()

    async def run(self) -> None:
        await first_of(
            _repeat(self.copy_compaction),
            _repeat(self._poll_leases),
            _repeat(self._poll_accounts, rest_factor=0),
            _repeat(lambda: record_sizes(self._local, self._connection), rest_factor=0),
        )

    async def copy_compaction(self) -> None:
        """Compacts the copy as far as the source is compacted.

        Leaves a compaction that is ahead of the copy for a later call.
        """
        local = self._local
        revision = await self._connection.compacted_beyond(local.revisions.compacted)
        if 0 < revision <= local.revision:
            await local.propose(commands.Compact(revision))

    async def copy_leases(self, *, all_ttls: bool = False) -> set[int]:
        """Returns the IDs of the source's leases."""
        local = self._local
        connection = self._connection
        async with local.leases_lock:
            # A lease that an event brings while the list is on its way must not count as ended.
            known = {lease.id for lease in local.store.leases}
            doubtful = set(local.progress.doubtful_leases)
            async with local.governor.step(connection):
                listed = await connection.lease_ids()
            rechecked = list(listed & known)
            if not all_ttls:
                rechecked = rng.sample(rechecked, min(len(rechecked), _RECHECKED_LEASES))
            asked = list({*(listed - known), *(listed & doubtful), *rechecked})
            for start in range(0, len(asked), CONCURRENT_CALLS):
                async with local.governor.step(connection):
                    ttls = await connection.granted_ttls(asked[start : start + CONCURRENT_CALLS])
                await local.set_leases(ttls)
            await local.set_leases({}, known - listed)
            local.progress.doubtful_leases -= doubtful
            return listed

    async def _poll_leases(self) -> None:
        if not (self._local.is_in_takeover or self._local.leases_lock.locked()):
            await self.copy_leases()

    async def has_same_accounts(self) -> bool | None:
        """Returns whether both sides have equal accounts, or None if only a snapshot can tell."""
        connection = self._connection
        auth = self._local.store.auth
        if status := await connection.auth_status():
            return (status.enabled, status.authRevision) == (auth.enabled, auth.revision)
        revision = await connection.exported_auth_revision()
        # Enabling auth is the one change that leaves the revision alone. It needs the root user.
        if not auth.enabled and ROOT in auth.users and await connection.accepts_logins():
            return False
        return revision == auth.revision if revision else None

    async def _auth_revision(self) -> int | None:
        status = await self._connection.auth_status()
        return status.authRevision if status else await self._connection.exported_auth_revision()

    async def snapshot_has_same_accounts(self) -> bool:
        auth = self._local.store.auth
        async with download(self._local, self._connection) as snapshot:
            theirs = await asyncio.to_thread(snapshot.accounts)
        return (theirs.enabled, theirs.revision) == (auth.enabled, auth.revision)

    async def describe_account_changes(self) -> str:
        """Names the differences from the copy, except for passwords."""
        ours = Accounts.of(self._local.store.auth)
        theirs = await read_accounts(self._connection, self._local.governor, ours)
        return describe_changes(ours, theirs)

    async def copy_accounts(self) -> None:
        """Brings the copy's users and roles up to date.

        Takes a snapshot only if a password may have changed. Raises Postponed.
        """
        local = self._local
        progress = local.progress
        async with local.accounts_lock:
            if not (await self.has_same_accounts() or await self._copy_grants()):
                progress.lacks_passwords = True
                if progress.postponed and now() < progress.next_snapshot_at:
                    raise Postponed(str(progress.postponed), progress.postponed.remedy)
                async with download(local, self._connection) as snapshot:
                    await local.set_accounts(await asyncio.to_thread(snapshot.accounts))
                self._accounts_copied_at = now()
            progress.lacks_passwords = False

    async def _copy_grants(self) -> bool:
        """Copies all but passwords and new users, and returns whether that is everything."""
        local = self._local
        auth = local.store.auth
        while (revision := await self._auth_revision()) and revision != self._read_auth_revision:
            ours = Accounts.of(auth)
            try:
                theirs = await read_accounts(self._connection, local.governor, ours)
            except CallFailed as error:
                if "not found" not in str(error):
                    raise
                continue  # It was deleted after it had been listed.
            if revision == await self._auth_revision():
                is_complete = has_same_passwords(ours, theirs, revision - auth.revision)
                # The old revision keeps showing that the copy is incomplete.
                copied = revision if is_complete else auth.revision
                await local.set_accounts(with_known_passwords(theirs, auth, copied))
                self._read_auth_revision = 0 if is_complete else revision
                return is_complete
        return False

    async def _log_position(self) -> int:
        """Returns a position in the source's log that moves when accounts may have changed.

        Asking etcd 3.4 downloads all of its /metrics, so its entries that wrote keys do not count.
        """
        status = await self._connection.status()
        written = header_of(status).revision if status.version.startswith("3.4.") else 0
        return status.raftIndex - written

    async def _poll_accounts(self) -> None:
        # etcd passes AuthStatus through its log, so an idle source is rarely asked.
        local = self._local
        started = now()
        index = await self._log_position()
        is_recent = started - self._accounts_checked_at < _IDLE_ACCOUNTS_SECONDS
        if (index == self._quiet_index and is_recent) or local.is_in_takeover:
            return
        is_same = await self.has_same_accounts()
        if is_same is None and not local.progress.lacks_passwords:
            is_same = started - self._accounts_copied_at < _BLIND_ACCOUNTS_SECONDS
        if is_same:
            # One new entry may be the check's own, or a change right after a check that needs
            # none. So it counts as the check's own only if that happens twice in a row.
            has_entry = await self._log_position() == index + 1
            self._quiet_index = index + (has_entry and index == self._index_after_check)
            self._index_after_check = index + 1 if has_entry else None
            self._accounts_checked_at = started
            local.progress.lacks_passwords = False
        elif not local.is_in_takeover:
            with contextlib.suppress(Postponed):  # The keys are followed meanwhile.
                await self.copy_accounts()


async def _repeat(step: Callable[[], Awaitable[object]], rest_factor: int = _REST_FACTOR) -> None:
    while True:
        started = now()
        await step()
        rest = min(rest_factor * (now() - started), _MAX_REST_SECONDS)
        await asyncio.sleep(max(POLL_SECONDS, rest))
