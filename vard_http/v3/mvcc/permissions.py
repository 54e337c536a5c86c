"""What a user of v3 may read and write (contract 6.1 and 6.4).

Decided here for every request alike, on the member that is asked and again when the log is applied:
a member that has not heard of a change yet lets nobody do what is forbidden by then.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from vard_http.v3.mvcc.leases import Leases
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb import messages
from vard_http.v3.pb.protobuf import Message

UNRESTRICTED_REQUESTS: Final = (
    messages.LeaseGrantRequest,
    messages.LeaseLeasesRequest,
    messages.MemberListRequest,
    messages.StatusRequest,
)
"""Requests of any user that there is."""

_KV_REQUESTS = (
    messages.RangeRequest,
    messages.PutRequest,
    messages.DeleteRangeRequest,
    messages.TxnRequest,
)
_END_OF_KEYSPACE: Final = (1, b"")
"""Behind all keys; a key is (0, key) beside it."""

Bound = tuple[int, bytes]


class RangeAccess(NamedTuple):
    """A range that must be allowed to be written, or read."""

    write: bool
    key: bytes
    range_end: bytes = b""


class LeaseAccess(NamedTuple):
    """The keys of a lease, at least one, which must all be allowed to be written, or read."""

    write: bool
    keys: Collection[bytes]


def required_access(request: Message, leases: Leases) -> Iterator[RangeAccess | LeaseAccess] | None:
    """What a request takes; None for what is for role root only.

    In a transaction that of every comparison and operation, whichever are carried out.
    """
    if isinstance(request, _KV_REQUESTS):
        return _key_access(request, leases, set())
    match request:
        case messages.WatchCreateRequest():
            return iter((RangeAccess(False, request.key or b"\0", request.range_end),))
        case messages.LeaseRevokeRequest() | messages.LeaseKeepAliveRequest():
            return _lease_access(request.ID, leases, write=True)
        case messages.LeaseTimeToLiveRequest():
            return _lease_access(request.ID if request.keys else 0, leases, write=False)
        case messages.AlarmRequest(action=messages.AlarmAction.GET):
            return iter(())
    return iter(()) if isinstance(request, UNRESTRICTED_REQUESTS) else None


def _lease_access(lease: int, leases: Leases, *, write: bool) -> Iterator[LeaseAccess]:
    found = leases.get(lease)
    if found is not None and found.keys:
        yield LeaseAccess(write, found.keys)


def _key_access(
    request: Message | None, leases: Leases, seen_leases: set[int]
) -> Iterator[RangeAccess | LeaseAccess]:
    """Of an operation of a transaction, too; a lease counts once, however many Puts name it."""
    match request:
        case messages.RangeRequest():
            yield RangeAccess(False, request.key, request.range_end)
        case messages.PutRequest():
            yield RangeAccess(True, request.key)
            if request.prev_kv:
                yield RangeAccess(False, request.key)
            if request.lease and request.lease not in seen_leases:
                seen_leases.add(request.lease)
                yield from _lease_access(request.lease, leases, write=True)
        case messages.DeleteRangeRequest():
            yield RangeAccess(True, request.key, request.range_end)
            if request.prev_kv:
                yield RangeAccess(False, request.key, request.range_end)
        case messages.TxnRequest():
            for compare in request.compare:
                yield RangeAccess(False, compare.key, compare.range_end)
            for one in (*request.success, *request.failure):
                for name in one.ONEOF:
                    yield from _key_access(getattr(one, name), leases, seen_leases)


class RangeSet:
    """Ranges that may overlap, and what they cover together."""

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]]) -> None:
        """Each as `key` and `range_end` of a permission."""
        self._begins: list[Bound] = []
        self._ends: list[Bound] = []
        for key, range_end in sorted(ranges):
            self.add(key, range_end)

    def add(self, key: bytes, range_end: bytes) -> None:
        """Cover one more range, merged with those that it touches.

        One that ends where it begins is empty, and so is one without a key, as in etcd.
        """
        begin, end = _bounds(key, range_end)
        if not key or begin >= end:
            return
        first, stop = bisect_left(self._ends, begin), bisect_right(self._begins, end)
        if first < stop:
            begin, end = min(begin, self._begins[first]), max(end, self._ends[stop - 1])
        self._begins[first:stop] = [begin]
        self._ends[first:stop] = [end]

    def covers(self, key: bytes, range_end: bytes) -> bool:
        """Whether all of a range is covered; of one that is empty, both its ends."""
        begin, end = sorted(_bounds(key, range_end))
        at = bisect_right(self._begins, begin) - 1
        return at >= 0 and end <= self._ends[at]


def _bounds(key: bytes, range_end: bytes) -> tuple[Bound, Bound]:
    if range_end == b"\0":
        return (0, key), _END_OF_KEYSPACE
    return (0, key), (0, range_end or key + b"\0")


class UserPermissions:
    """Those of one user, of all roles together."""

    def __init__(self, permissions: Iterable[pb.Permission]) -> None:
        permissions = list(permissions)
        self._read, self._write = (
            RangeSet((p.key, p.range_end) for p in permissions if p.permType != other)
            for other in (pb.PermissionType.WRITE, pb.PermissionType.READ)
        )

    def add(self, permission: pb.Permission) -> None:
        """Allow what one more permission allows."""
        if permission.permType != pb.PermissionType.WRITE:
            self._read.add(permission.key, permission.range_end)
        if permission.permType != pb.PermissionType.READ:
            self._write.add(permission.key, permission.range_end)

    def allows(self, need: RangeAccess | LeaseAccess) -> bool:
        """Whether a range, or all keys of a lease, may be read or written."""
        spans = self._write if need.write else self._read
        if isinstance(need, RangeAccess):
            return spans.covers(need.key, need.range_end)
        # Usually one permission covers all keys of a lease, and one lookup shows that.
        if spans.covers(min(need.keys), max(need.keys) + b"\0"):
            return True
        return all(spans.covers(key, b"") for key in need.keys)
