"""Turns the source's watch into log entries, one at a time.

Only an event's own revision is trusted: during a catch-up, headers are ahead of the events. The
watch starts at the last revision that the copy has, because etcd omits the deletions of a watch's
first revision if that is the compacted one.
"""

import asyncio
from collections.abc import Iterable, Iterator
from itertools import chain, groupby
from operator import attrgetter
from typing import Final

from vard_http._dial.grpc import CallFailed, Code
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode
from vard_http._standby.errors import Diverged, Interrupted, SnapshotNeeded, WatchRevoked
from vard_http._standby.local import (
    ENTRY_BYTES,
    REPLACED,
    LocalCopy,
    change_of,
    cost_of,
    in_entries,
)
from vard_http._standby.source import SourceConnection
from vard_http._standby.spool import Spool
from vard_http._statemachine.mvcc.keys.stamps import is_deletion, revision_of
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.commands import Change

_ABSENT: Final = (0, 0)


class EventCopier:
    def __init__(self, local: LocalCopy, connection: SourceConnection) -> None:
        self.has_compared = asyncio.Event()
        """Set once the source has repeated the copy's last revision."""
        self._local = local
        self._connection = connection
        self._start = self._last = local.revision
        self._changes: list[Change] = []
        self._cost = 0
        self._unapplied: dict[bytes, tuple[int, int]] = {}
        """The create revision and version of the keys whose changes the store lacks so far."""

    async def run(self, watch: Spool) -> None:
        while True:
            response = await _receive(watch)
            kvs = (
                decode(pb.KeyValue, decode(pb.Event, each).kv or b"") for each in response.events
            )
            for revision, group in groupby(kvs, attrgetter("mod_revision")):
                entries = in_entries(change_of(kv, position) for position, kv in enumerate(group))
                if revision > self._start:
                    await self._add(revision, entries)
                elif revision == self._start:
                    await self._compare(entries)
            if response.events:
                self.has_compared.set()
            del response
            if not watch.has_response:
                await self._flush()

    async def _compare(self, entries: Iterable[list[Change]]) -> None:
        """Raises Diverged unless the copy has the changes of the watch's first revision.

        A restored source may have the same ID, and may have passed the copy's revision again.
        """
        for changes in entries:
            if self._start <= self._local.revisions.compacted:
                return
            if keys := [change.key for change in changes if not self._has(change)]:
                raise Diverged(f"{REPLACED}: its revision {self._start} is another one", keys)
            await asyncio.sleep(0)

    def _has(self, change: Change) -> bool:
        revisions = self._local.revisions
        item = revisions.get(change.key)
        return item is not None and any(
            revisions.kv(stamp) == change.kv if change.version else is_deletion(stamp)
            for stamp in (item.last, *item.older_stamps)
            if revision_of(stamp) == change.revision
        )

    async def _add(self, revision: int, entries: Iterator[list[Change]]) -> None:
        if revision != self._last + 1:
            # Before 3.4.31 and 3.5.13, a compaction can make a slow watch skip revisions.
            raise Interrupted(f"the watch went from revision {self._last} to {revision}")
        self._last = revision
        progress = self._local.progress
        progress.source_revision = max(progress.source_revision, revision)
        first = next(entries)
        if second := next(entries, None):
            await self._flush()
            await self._stage(revision, chain((first, second), entries))
            return
        self._check(first)
        self._changes += first
        self._cost += sum(map(cost_of, first))
        if self._cost >= ENTRY_BYTES:
            await self._flush()

    def _check(self, changes: Iterable[Change]) -> None:
        """Raises Diverged unless each change follows from the state of its key in the copy."""
        get_live = self._local.revisions.get_live
        for change in changes:
            item = get_live(change.key)
            stored = _ABSENT if item is None else (item.created, item.version)
            created, version = self._unapplied.get(change.key, stored)
            new = (change.created, change.version) if change.version else _ABSENT
            expected = (created or change.revision, version + 1)
            if new != expected if change.version else not version:
                reason = f"its revision {change.revision} does not follow from the standby's data"
                raise Diverged(f"{REPLACED}: {reason}", [change.key])
            if item is not None and item.lease and not change.version:
                self._local.progress.doubtful_leases.add(item.lease)
            # Sharing the index's key saves memory in a large deletion.
            self._unapplied[change.key if item is None else item.key] = new

    async def _flush(self) -> None:
        if changes := self._changes:
            await self._copy_new_leases(changes)
            after = changes[0].revision - 1
            at_ns = self._local.replica.change_time_ns()
            await self._local.propose(commands.Append(after, at_ns, changes, self._lag_ns(at_ns)))
            self._changes = []
            self._cost = 0
            self._unapplied.clear()

    def _lag_ns(self, now_ns: int) -> int:
        """Returns for how long the source can have had a change that the copy lacks, or 0."""
        reached_ns = self._local.progress.reached_ns
        return max(0, now_ns - reached_ns) if reached_ns else 0

    async def _stage(self, revision: int, entries: Iterable[list[Change]]) -> None:
        at_ns = self._local.replica.change_time_ns()
        lag_ns = self._lag_ns(at_ns)
        count = 0
        for changes in entries:
            self._check(changes)
            await self._copy_new_leases(changes)
            await self._local.propose(commands.Stage(revision - 1, count, at_ns, changes, lag_ns))
            count += len(changes)
        self._unapplied.clear()
        await self._local.commit(commands.Commit(revision - 1, count, revision))

    async def _copy_new_leases(self, changes: Iterable[Change]) -> None:
        leases = self._local.store.leases
        if new := {each.lease for each in changes if each.lease and not leases.get(each.lease)}:
            await self._local.set_leases(await self._connection.granted_ttls(sorted(new)))


async def _receive(watch: Spool) -> pb.WatchResponse:
    try:
        message = await watch.receive()
    except CallFailed as error:
        if error.code == Code.RESOURCE_EXHAUSTED and "larger than max" in str(error):
            raise SnapshotNeeded(str(error)) from None
        raise
    if message is None:
        raise Interrupted("the source ended the watch")
    if len(message) > ENTRY_BYTES:
        response = await asyncio.to_thread(decode, pb.WatchResponse, message)
    else:
        response = decode(pb.WatchResponse, message)
    if response.compact_revision:
        raise Interrupted(f"the source has compacted up to revision {response.compact_revision}")
    if response.canceled:
        kind = Interrupted if response.created else WatchRevoked
        raise kind(f"the source cancelled the watch: {response.cancel_reason}")
    return response
