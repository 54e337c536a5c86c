"""Decides whether a release of etcd applies or rejects a v3 entry of its log.

etcd checks alarms and permissions when it applies an entry, so its log also holds rejected
requests. Its rules are not ours, and have changed in patch releases. (Source: etcd at each tag from
v3.4.0 to v3.7.1, etcdserver/apply*.go, quota.go and auth/store.go.)
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from vard_http._backup.etcd.messages import Header
from vard_http._protobuf import administration
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.auth.auth_store import ROOT
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.store import MvccStore

Release = tuple[int, int, int]

# A change lists the first release of each series that has it. All later series have it too.
_Change = tuple[Release, ...]
_REJECTS_ALARM_NONE: Final = ((3, 5, 0),)
_COMBINES_ALARMS: Final = ((3, 6, 0),)
_REJECTS_EMPTY_RANGES: Final = ((3, 4, 25), (3, 5, 8))
_ROOT_SKIPS_LEASE_CHECK: Final = ((3, 4, 27), (3, 5, 10))
_AUTHORIZES_NESTED_TXNS: Final = ((3, 4, 42), (3, 5, 28), (3, 6, 9))
_AUTHORIZES_PUT_OPTIONS_IN_TXNS: Final = ((3, 4, 44), (3, 5, 30), (3, 6, 11))
_CHARGES_NESTED_PUTS: Final = ((3, 5, 33), (3, 6, 14), (3, 7, 1))
_CLOSES_OPEN_RPCS: Final = ((3, 4, 42), (3, 5, 28), (3, 6, 9))

OPEN_RPCS_WARNING: Final = (
    "etcd before 3.4.42, 3.5.28 and 3.6.9 serves MemberList and keepalives without a token, and"
    " vard_http does not: upgrade clients that rely on that first. Patroni 4.1.0 would lose its"
    " leader key; 4.1.5 does not"
)

_RELEASES_WITH_CHANGES: Final = (
    *_REJECTS_ALARM_NONE,
    *_COMBINES_ALARMS,
    *_REJECTS_EMPTY_RANGES,
    *_ROOT_SKIPS_LEASE_CHECK,
    *_AUTHORIZES_NESTED_TXNS,
    *_AUTHORIZES_PUT_OPTIONS_IN_TXNS,
    *_CHARGES_NESTED_PUTS,
)

DATA_WRITES: Final = (
    pb.PutRequest,
    pb.DeleteRangeRequest,
    pb.TxnRequest,
    pb.CompactionRequest,
    pb.LeaseGrantRequest,
    pb.LeaseRevokeRequest,
)
BLOCKING_ALARMS: Final = (pb.AlarmType.NOSPACE, pb.AlarmType.CORRUPT)


class AlarmSwitch(NamedTuple):
    """Says that the first alarm of a kind was raised, or that the last one was disarmed."""

    kind: int
    is_active: bool


def parse_release(text: str) -> Release:
    """Parses a version such as 3.5.21. Raises ValueError."""
    match = re.fullmatch(r"v?([0-9]+)\.([0-9]+)\.([0-9]+)([-+].*)?", text)
    if match is None:
        raise ValueError(f"{text!r} is not a version such as 3.5.21")
    return int(match[1]), int(match[2]), int(match[3])


def possible_releases(cluster_version: str) -> list[Release]:
    """Returns one release for each set of rules. A cluster version always has the patch 0."""
    try:
        first = parse_release(cluster_version)
    except ValueError:
        return [(3, 4, 0), *_RELEASES_WITH_CHANGES]
    return [first, *(release for release in _RELEASES_WITH_CHANGES if release[:2] == first[:2])]


def has_open_rpcs(release: tuple[int, ...]) -> bool:
    """Returns whether `OPEN_RPCS_WARNING` applies to a cluster of this release that has auth."""
    return not _has_change(release, _CLOSES_OPEN_RPCS)


def _has_change(release: tuple[int, ...], change: _Change) -> bool:
    return release >= change[-1] or any(
        release[:2] == first[:2] and release >= first for first in change
    )


class ApplyRules:
    """Follows one release from its start with the database in `store`."""

    def __init__(self, release: Release, store: MvccStore) -> None:
        self.release = release
        self._store = store
        self.restart()

    def restart(self) -> None:
        """Enforces all alarms and permissions, as etcd does after a start."""
        alarms = self._store.alarms
        self._enforced: set[int] = {kind for kind in BLOCKING_ALARMS if alarms.has(kind)}
        self._checks_auth = True

    def _has(self, change: _Change) -> bool:
        return _has_change(self.release, change)

    def switch_alarm(self, switch: AlarmSwitch) -> None:
        """Updates which alarms are enforced, as this release of etcd would."""
        kind, active = switch
        if self._has(_COMBINES_ALARMS):
            self._enforced = self._enforced | {kind} if active else self._enforced - {kind}
        elif kind in BLOCKING_ALARMS:
            # These releases replace all their checks, even that of permissions.
            self._enforced = {kind} if active else set()
            self._checks_auth = not active

    def accepts(self, header: Header, request: Message) -> bool:
        """Returns whether the request reaches the store, where it may still fail."""
        if pb.AlarmType.CORRUPT in self._enforced and isinstance(request, DATA_WRITES):
            return False
        if pb.AlarmType.NOSPACE in self._enforced and self._needs_space(request):
            return False
        if self._checks_auth and self._store.auth.enabled and not self._permits(header, request):
            return False
        match request:
            case pb.AlarmRequest(action=pb.AlarmAction.ACTIVATE, alarm=pb.AlarmType.NONE):
                return not self._has(_REJECTS_ALARM_NONE)
            case administration.AuthRoleGrantPermissionRequest(perm=grant) if grant is not None:
                is_valid = bool(grant.key) and not _is_empty(grant.key, grant.range_end)
                return is_valid or not self._has(_REJECTS_EMPTY_RANGES)
        return True

    def _needs_space(self, request: Message) -> bool:
        if isinstance(request, pb.TxnRequest):
            inner = requests_in(request, nested=self._has(_CHARGES_NESTED_PUTS))
            return any(isinstance(each, pb.PutRequest) for each in inner)
        return isinstance(request, pb.PutRequest | pb.LeaseGrantRequest)

    def _permits(self, header: Header, request: Message) -> bool:
        user = self._store.auth.users.get(header.username)
        is_root = user is not None and ROOT in user.roles
        match request:
            case pb.AlarmRequest() | pb.CompactionRequest() | pb.LeaseGrantRequest():
                return True
            case pb.PutRequest() | pb.DeleteRangeRequest():
                return self._permits_keys(header, request)
            case pb.TxnRequest():
                inner = requests_in(request, nested=self._has(_AUTHORIZES_NESTED_TXNS))
                if not self._has(_AUTHORIZES_PUT_OPTIONS_IN_TXNS):
                    inner = map(_without_put_options, inner)
                return all(self._permits_keys(header, each) for each in inner)
            case pb.LeaseRevokeRequest():
                lease = self._store.leases.get(request.ID)
                is_exempt = is_root and self._has(_ROOT_SKIPS_LEASE_CHECK)
                return (
                    is_exempt or not (lease and lease.keys) or self._permits_keys(header, request)
                )
        return is_root

    def _permits_keys(self, header: Header, request: Message) -> bool:
        store = self._store
        # etcd 3.0 logs no auth revision.
        if 0 < header.auth_revision < store.auth.revision:
            return False
        if isinstance(request, pb.RangeRequest | pb.DeleteRangeRequest) and _is_empty(
            request.key, request.range_end
        ):
            # etcd's interval tree contains an empty range if it contains its first key.
            request = replace(request, range_end=b"")
        try:
            store.auth.check(header.username, request, store.leases)
        except StatusError:
            return False
        return True


def _is_empty(key: bytes, range_end: bytes) -> bool:
    # No end means a single key, and a zero byte means all keys from `key` on.
    return range_end not in (b"", b"\0") and range_end <= key


def requests_in(txn: pb.TxnRequest, *, nested: bool) -> Iterator[Message]:
    """Yields a Range for each comparison, and the Ranges, Puts and deletions of both branches."""
    for compare in txn.compare:
        yield pb.RangeRequest(compare.key, compare.range_end)
    for operation in (*txn.success, *txn.failure):
        inner = operation.request_put or operation.request_range or operation.request_delete_range
        if inner is not None:
            yield inner
        elif nested and operation.request_txn is not None:
            yield from requests_in(operation.request_txn, nested=True)


def _without_put_options(request: Message) -> Message:
    return pb.PutRequest(request.key) if isinstance(request, pb.PutRequest) else request
