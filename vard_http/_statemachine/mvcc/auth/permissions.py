"""Decides which keys a v3 user may read and write (v3 contract 6.1 and 6.4).

`required_access` lists the key ranges that a request touches, and UserPermissions checks them
against a user's roles. The same check runs on the member that receives the request and again when
the entry is applied, so a lagging member cannot let a write use a revoked permission.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

import msgspec

from vard_http._protobuf import administration as pb
from vard_http._protobuf import messages
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.keys.key_index import KeyRange
from vard_http._statemachine.mvcc.lease.leases import Lease, Leases


class AnyUser(Message):
    """Is authorized in place of a request that every existing user may make."""


class RootUser(Message):
    """Is authorized in place of a request that needs the root role."""


UNRESTRICTED_REQUESTS: Final = (AnyUser, messages.LeaseGrantRequest)
"""Every existing user may make these requests."""

_KV_REQUESTS: Final = (
    messages.RangeRequest,
    messages.PutRequest,
    messages.DeleteRangeRequest,
    messages.TxnRequest,
)

type Bound = tuple[int, bytes]
"""The bound of a range is (0, key), or _END_OF_KEYSPACE, which sorts after every key."""

_END_OF_KEYSPACE: Final = (1, b"")


class RangeAccess(msgspec.Struct, gc=False):
    """Describes a key range that a request needs to read or write."""

    write: bool
    key: bytes
    range_end: bytes = b""


class LeaseAccess(msgspec.Struct, gc=False):
    """Describes a lease's keys, at least one, all of which a request needs to read or write."""

    write: bool
    lease: Lease


Access = RangeAccess | LeaseAccess


def required_access(request: Message, leases: Leases) -> list[Access] | None:
    """Returns the access that a request needs, or None if it needs the root role.

    A transaction needs access for all its comparisons and for the operations of both branches.
    """
    if isinstance(request, _KV_REQUESTS):
        required: list[Access] = []
        _add_key_access(required, request, leases, set())
        return required
    match request:
        case messages.WatchCreateRequest():
            # An empty key stands for the smallest possible key.
            return [RangeAccess(False, request.key or b"\0", request.range_end)]
        case messages.LeaseRevokeRequest() | messages.LeaseKeepAliveRequest():
            return _lease_access(request.ID, leases, write=True)
        case messages.LeaseTimeToLiveRequest():
            # Only listing the keys needs a permission. No lease has the ID 0.
            return _lease_access(request.ID if request.keys else 0, leases, write=False)
        case messages.LeaseLeasesRequest():
            return [LeaseAccess(False, lease) for lease in leases if lease.keys]
        case messages.AlarmRequest(action=messages.AlarmAction.GET):
            return []
    return [] if isinstance(request, UNRESTRICTED_REQUESTS) else None


def _lease_access(lease_id: int, leases: Leases, *, write: bool) -> list[Access]:
    lease = leases.get(lease_id)
    return [LeaseAccess(write, lease)] if lease is not None and lease.keys else []


def _add_key_access(
    required: list[Access], request: Message | None, leases: Leases, seen_leases: set[int]
) -> None:
    """Appends the access of a KV request. A lease is added once, however many Puts name it."""
    if type(request) is messages.RangeRequest:
        required.append(RangeAccess(False, request.key, request.range_end))
    elif type(request) is messages.PutRequest:
        required.append(RangeAccess(True, request.key))
        if request.prev_kv:
            required.append(RangeAccess(False, request.key))
        if request.lease and request.lease not in seen_leases:
            seen_leases.add(request.lease)
            required += _lease_access(request.lease, leases, write=True)
    elif type(request) is messages.DeleteRangeRequest:
        required.append(RangeAccess(True, request.key, request.range_end))
        if request.prev_kv:
            required.append(RangeAccess(False, request.key, request.range_end))
    elif type(request) is messages.TxnRequest:
        for compare in request.compare:
            required.append(RangeAccess(False, compare.key, compare.range_end))
        for op in (*request.success, *request.failure):
            inner = op.request_put or op.request_range or op.request_delete_range or op.request_txn
            _add_key_access(required, inner, leases, seen_leases)


class RangeSet:
    """Holds the union of key ranges as sorted, disjoint intervals."""

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]]) -> None:
        """Builds the union of `ranges`, which are pairs of `key` and `range_end`."""
        self._begins: list[Bound] = []
        self._ends: list[Bound] = []
        for key, range_end in sorted(ranges):
            self.add(key, range_end)

    def add(self, key: bytes, range_end: bytes) -> None:
        """Adds a range and merges it with those that it overlaps or touches.

        As in etcd, a range is empty if it has no key or if it ends where it begins.
        """
        begin, end = _bounds(key, range_end)
        if not key or begin >= end:
            return
        first = bisect_left(self._ends, begin)
        stop = bisect_right(self._begins, end)
        if first < stop:
            begin = min(begin, self._begins[first])
            end = max(end, self._ends[stop - 1])
        self._begins[first:stop] = [begin]
        self._ends[first:stop] = [end]

    def covers(self, key: bytes, range_end: bytes) -> bool:
        """Returns whether the set contains a whole range, or both ends of an empty range."""
        if not range_end:
            # The smallest possible end after `key` is the end of its range.
            index = bisect_right(self._begins, (0, key)) - 1
            return index >= 0 and (0, key) < self._ends[index]
        begin, end = sorted(_bounds(key, range_end))
        index = bisect_right(self._begins, begin) - 1
        return index >= 0 and end <= self._ends[index]

    def within(self, first: bytes, end: bytes | None) -> list[KeyRange]:
        """Returns the parts of the set that lie in a half-open interval, in order."""
        limit = _END_OF_KEYSPACE if end is None else (0, end)
        parts: list[KeyRange] = []
        for own_begin, own_end in zip(self._begins, self._ends, strict=True):
            begin = max(own_begin, (0, first))
            stop = min(own_end, limit)
            if begin < stop:
                parts.append((begin[1], None if stop == _END_OF_KEYSPACE else stop[1]))
        return parts


def _bounds(key: bytes, range_end: bytes) -> tuple[Bound, Bound]:
    """Works like key_index.bounds, but returns bounds that can always be compared."""
    if range_end == b"\0":
        return (0, key), _END_OF_KEYSPACE
    return (0, key), (0, range_end or key + b"\0")


class UserPermissions:
    """Holds the readable and the writable keys of one user, merged over all the user's roles."""

    def __init__(self, permissions: Iterable[pb.Permission]) -> None:
        grants = list(permissions)
        self._read = RangeSet(
            (grant.key, grant.range_end)
            for grant in grants
            if grant.permType != pb.PermissionType.WRITE
        )
        self._write = RangeSet(
            (grant.key, grant.range_end)
            for grant in grants
            if grant.permType != pb.PermissionType.READ
        )

    def add(self, permission: pb.Permission) -> None:
        """Merges in one more permission."""
        if permission.permType != pb.PermissionType.WRITE:
            self._read.add(permission.key, permission.range_end)
        if permission.permType != pb.PermissionType.READ:
            self._write.add(permission.key, permission.range_end)

    def readable_within(self, first: bytes, end: bytes | None) -> list[KeyRange]:
        """Returns the parts of a half-open interval that the user may read, in order."""
        return self._read.within(first, end)

    def allows(self, access: Access) -> bool:
        """Returns whether the user may read or write a range, or all keys of a lease."""
        allowed = self._write if access.write else self._read
        if isinstance(access, RangeAccess):
            return allowed.covers(access.key, access.range_end)
        return access.lease.is_within(allowed)
