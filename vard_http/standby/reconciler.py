"""Copies what no watch reports: compactions, leases, users and roles."""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from typing import Final

from vard_http.standby.local import LocalCopy
from vard_http.standby.snapshot import download
from vard_http.standby.source import Connection
from vard_http.standby.tasks import first_of
from vard_http.statemachine.mvcc.auth.auth_store import ROOT
from vard_http.statemachine.mvcc.standby import commands
from vard_http.util.randomness import rng

POLL_SECONDS: Final = 1.0

_REST_FACTOR: Final = 9
"""A step that takes long, as with very many leases, runs for a tenth of the time."""

_RECHECKED_LEASES: Final = 10
"""Each poll asks for this many known leases too: an ID may have been granted with another TTL."""

_IDLE_ACCOUNTS_SECONDS: Final = 60.0
_BLIND_ACCOUNTS_SECONDS: Final = 3600.0
"""A source that shows no auth revision has its accounts read from a snapshot this often."""


class Reconciler:
    def __init__(self, local: LocalCopy, connection: Connection) -> None:
        self._local = local
        self._connection = connection
        # With these, an older reading cannot overwrite the one that was taken under the fence.
        self._leases_lock = asyncio.Lock()
        self._accounts_lock = asyncio.Lock()
        self._quiet_index = 0
        self._accounts_checked_at = -math.inf
        self._accounts_copied_at = time.monotonic()

    async def run(self) -> None:
        await first_of(
            _repeat(self.copy_compaction), _repeat(self.copy_leases), _repeat(self._poll_accounts)
        )

    async def copy_compaction(self) -> None:
        """Leaves a compaction that is ahead of the copy for a later call."""
        local = self._local
        revision = await self._connection.compacted_beyond(local.revisions.compacted)
        if 0 < revision <= local.revision:
            await local.propose(commands.Compact(revision))

    async def copy_leases(self, *, all_ttls: bool = False) -> set[int]:
        """Returns the IDs of the source's leases."""
        async with self._leases_lock:
            # A lease that an event brings while the list is on its way must not count as ended.
            known = {lease.id for lease in self._local.store.leases}
            listed = await self._connection.lease_ids()
            rechecked = list(listed & known)
            if not all_ttls:
                rechecked = rng.sample(rechecked, min(len(rechecked), _RECHECKED_LEASES))
            ttls = await self._connection.granted_ttls([*(listed - known), *rechecked])
            await self._local.set_leases(ttls, known - listed)
            return listed

    async def has_same_accounts(self) -> bool | None:
        """Returns None if only a snapshot can tell."""
        connection = self._connection
        auth = self._local.store.auth
        if status := await connection.auth_status():
            return (status.enabled, status.authRevision) == (auth.enabled, auth.revision)
        await connection.header()
        revision = await connection.metric("etcd_debugging_auth_revision")
        # Enabling auth is the one change that leaves the revision alone. It needs the root user.
        if not auth.enabled and ROOT in auth.users and await connection.accepts_logins():
            return False
        return revision == auth.revision if revision else None

    async def copy_accounts(self) -> None:
        """Only a snapshot has the hashes of the passwords."""
        async with self._accounts_lock:
            if not await self.has_same_accounts():
                async with download(self._local, self._connection) as snapshot:
                    await self._local.propose(await asyncio.to_thread(snapshot.accounts))
                self._accounts_copied_at = time.monotonic()

    async def _poll_accounts(self) -> None:
        # etcd passes AuthStatus through its log, so an idle source is rarely asked.
        now = time.monotonic()
        is_idle = (await self._connection.status()).raftIndex == self._quiet_index
        if is_idle and now - self._accounts_checked_at < _IDLE_ACCOUNTS_SECONDS:
            return
        is_same = await self.has_same_accounts()
        if is_same is None:
            is_same = now - self._accounts_copied_at < _BLIND_ACCOUNTS_SECONDS
        if is_same:
            self._quiet_index = (await self._connection.status()).raftIndex
            self._accounts_checked_at = now
        else:
            await self.copy_accounts()


async def _repeat(step: Callable[[], Awaitable[object]]) -> None:
    while True:
        started = time.monotonic()
        await step()
        await asyncio.sleep(max(POLL_SECONDS, _REST_FACTOR * (time.monotonic() - started)))
