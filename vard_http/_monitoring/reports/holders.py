"""Describes the locks and leases that locks.py has found: who holds them, and since when.

Its generators yield True after each slice of work. The store may change in between, but must be
pinned, because each queue is read as of one revision.
"""

from collections.abc import Generator, Iterator
from heapq import nsmallest
from itertools import batched, chain
from typing import Final

from vard_http._api.common.accounting.prefixes import end_of
from vard_http._monitoring.reports.access import is_within
from vard_http._monitoring.reports.messages import (
    MAX_ROWS,
    Contender,
    LeaseDetails,
    LockQueue,
    LocksReport,
)
from vard_http._statemachine.key_history import HistoryRules
from vard_http._statemachine.mvcc.keys.key_index import Item, KeyRange
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.past import changes_of, is_hidden
from vard_http._statemachine.mvcc.keys.stamps import is_deletion, revision_of, start_of
from vard_http._statemachine.mvcc.lease.leases import Lease
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

MAX_LIST_BYTES: Final = 2 << 20
"""The queues end once their keys and values have this size, and so do the details of leases."""

_LISTED_KEYS: Final = 3
_VALUE_BYTES: Final = 500
_KEYS_PER_SLICE: Final = 2000

type _Slices[T] = Generator[bool, None, T]


class Holders:
    """Adds the queues and the details to a report, from the keys in `ranges`."""

    def __init__(self, store: MvccStore, rules: HistoryRules, ranges: list[KeyRange]) -> None:
        self._store = store
        self._rules = rules
        self._ranges = ranges

    def run(self, report: LocksReport, limit: int) -> Iterator[bool]:
        """Lists at most `limit` contenders of each lock, and MAX_ROWS waiters of all."""
        size = waiters = 0
        for name in report.locks:
            if size < MAX_LIST_BYTES and self._may_read_all(name + b"/"):
                wanted = min(limit, 1 + MAX_ROWS - waiters)
                queue = yield from self._queue(name, wanted, MAX_LIST_BYTES - size)
                if queue.contenders:
                    report.queues.append(queue)
                    waiters += len(queue.contenders) - 1
                    size += sum(map(_size_of, queue.contenders))
        size = 0
        for id in report.leases:
            if size < MAX_LIST_BYTES and (lease := self._store.leases.get(int(id))):
                details = yield from self._details(lease)
                report.details.append(details)
                size += sum(map(len, details.keys))

    def _may_read_all(self, prefix: bytes) -> bool:
        end = end_of(prefix)
        assert end is not None  # The prefix ends in a slash.
        return any(first <= prefix and (last or end) >= end for first, last in self._ranges)

    def _items(self, prefix: bytes, bound: int) -> Iterator[list[Item]]:
        """Yields in slices the keys with a prefix that may exist as of the stamp `bound`."""
        revisions = self._store.revisions
        first: bytes | None = prefix
        while first is not None:
            items, first = revisions.visit(first, end_of(prefix), bound, _KEYS_PER_SLICE)
            yield items

    def _queue(self, name: bytes, limit: int, max_bytes: int) -> _Slices[LockQueue]:
        """Orders the keys below a lock's name as etcd's clients do: the oldest holds the lock."""
        queue = LockQueue(name, 0, [])
        bound = self._store.revisions.committed_end
        oldest: list[tuple[int, bytes, int]] = []
        for items in self._items(name + b"/", bound):
            stamps = ((item, item.before(bound)) for item in items)
            live = [
                (self._created(item, stamp), item.key, stamp)
                for item, stamp in stamps
                if not is_deletion(stamp)
            ]
            queue.count += len(live)
            oldest = nsmallest(limit, oldest + live)
            yield True
        for created, key, stamp in oldest:
            if max_bytes <= 0:
                break
            contender = self._contender(key, stamp)
            if contender.since and not queue.contenders:
                handover = yield from self._handover(name + b"/", created)
                contender.since = max(contender.since, handover)
            queue.contenders.append(contender)
            max_bytes -= _size_of(contender)
            yield True
        return queue

    def _created(self, item: Item, stamp: int) -> int:
        """Returns the create revision of a key's put. Only that of the latest is in the index."""
        if stamp == item.last:
            return item.created
        return fields_of(self._store.revisions.kv(stamp)).created

    def _contender(self, key: bytes, stamp: int) -> Contender:
        fields = fields_of(self._store.revisions.kv(stamp))
        lease = str(fields.lease) if fields.lease else None
        author = self._author(key, fields.created)
        return Contender(key, fields.value[:_VALUE_BYTES], len(fields.value), lease, *author)

    def _handover(self, prefix: bytes, created: int) -> _Slices[int]:
        """Returns when the last key left that was ahead of the one from `created`, or 0."""
        joined = start_of(created + 1)
        last = (0, b"")
        for items in self._items(prefix, joined):
            for item in items:
                if item.last >= joined and not is_deletion(item.before(joined)):
                    # A contender that has left may have queued again under the same key.
                    later = (
                        each for each in chain(item.older_stamps, [item.last]) if each >= joined
                    )
                    left = revision_of(next(filter(is_deletion, later), 0))
                    last = max(last, (left, item.key))
            yield True
        revision, key = last
        return self._author(key, revision)[1]

    def _details(self, lease: Lease) -> _Slices[LeaseDetails]:
        all_keys = list(lease.keys)
        first: list[bytes] = []
        count = 0
        for keys in batched(all_keys, _KEYS_PER_SLICE, strict=False):
            readable = [key for key in keys if is_within(key, self._ranges)]
            count += len(readable)
            first = nsmallest(_LISTED_KEYS, first + readable)
            yield True
        item = self._store.revisions.get_live(first[0]) if first else None
        by, since = self._author(item.key, item.created) if item else ("", 0)
        return LeaseDetails(str(lease.id), first, count, count < len(all_keys), by, since)

    def _author(self, key: bytes, revision: int) -> tuple[str, int]:
        """Returns the client and the milliseconds of a key's change, if the history has it."""
        revisions = self._store.revisions
        row = next(changes_of(revisions, key, revision + 1), None)
        if row is None or row.revision != revision:
            return "", 0
        if is_hidden(revisions, row, revisions.compacted, self._rules):
            return "", 0
        return row.by, row.at // NANOSECONDS_PER_MILLISECOND


def _size_of(contender: Contender) -> int:
    return len(contender.key) + len(contender.value)


def lease_ids(report: LocksReport) -> set[int]:
    """Returns the leases that the queues and the details name."""
    ids = [each.lease for queue in report.queues for each in queue.contenders]
    return {int(id) for id in (*ids, *(each.id for each in report.details)) if id}
