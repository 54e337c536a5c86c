"""Finds the v3 locks and leases that a user may read.

As in etcd's clients, each contender for the lock or election NAME has the key NAME/LEASE_ID.
"""

from collections.abc import Iterable, Iterator
from heapq import nsmallest
from typing import Final

from vard_http._monitoring.reports.access import is_within
from vard_http._monitoring.reports.messages import LocksQuery, LocksReport
from vard_http._statemachine.mvcc.keys.key_index import KeyRange
from vard_http._statemachine.mvcc.lease.leases import Lease

_KEYS_PER_SLICE: Final = 2000

_ID_MASK: Final = (1 << 64) - 1
"""An ID is signed in keys and in JSON, but users see it unsigned."""


class LockSearch:
    """Collects the locks and leases that match a query, among the keys in `ranges`.

    If these are `partial`, a lease counts only through a key in them.
    """

    def __init__(self, query: LocksQuery, ranges: list[KeyRange], *, partial: bool) -> None:
        self._query = query
        self._digits = query.contains.lower().removeprefix(b"0x")
        self._ranges = ranges
        self._partial = partial
        self._locks: set[bytes] = set()
        self._leases: set[int] = set()

    def run(self, leases: Iterable[Lease]) -> Iterator[bool]:
        """Yields True after each slice of work. The leases may change in between."""
        visited = 0
        for lease in list(leases):
            is_named = self._names(lease.id)
            if is_named and not self._partial:
                self._leases.add(lease.id)
            suffix = b"/%x" % lease.id
            # A lease without keys is work too. No key is empty.
            for key in list(lease.keys) or [b""]:
                if key and (is_named or self._query.contains in key) and self._may_read(key):
                    self._leases.add(lease.id)
                    if key.endswith(suffix):
                        self._locks.add(key.removesuffix(suffix))
                visited += 1
                if visited % _KEYS_PER_SLICE == 0:
                    yield True

    def _names(self, id: int) -> bool:
        """Returns whether the query is a part of an ID in hexadecimal, or the whole signed ID."""
        return (
            self._digits in b"%016x" % (id & _ID_MASK)
            or (id < 0 and self._digits in (b"%x" % id, b"%016x" % id))
            or self._digits == b"%d" % id
        )

    def _may_read(self, key: bytes) -> bool:
        return not self._partial or is_within(key, self._ranges)

    def report(self) -> LocksReport:
        limit = self._query.limit
        return LocksReport(
            locks=nsmallest(limit, self._locks),
            lock_count=len(self._locks),
            leases=list(map(str, nsmallest(limit, self._leases))),
            lease_count=len(self._leases),
            partial=self._partial,
        )
