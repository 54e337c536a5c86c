"""What v3 users may do, and that users and roles persist (v3 contract 6)."""

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.in_process.v3_store import READ, READWRITE, WRITE, Member
from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.auth.permissions import AnyUser, RangeSet, RootUser
from vard_http._statemachine.mvcc.errors import (
    DENIED,
    USER_EMPTY,
    USER_NOT_FOUND,
    StatusError,
)
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import (
    KIND_ACCESS,
    check_command,
    encode_command,
    encode_user_command,
)


@pytest.fixture
def member() -> Member:
    """Returns a member with auth enabled. User u may read [a, d), and write [a, b) and w."""
    member = Member()
    changes: list[Message] = [pb.AuthUserAddRequest(name=name) for name in ("root", "u", "v")]
    changes += [
        pb.AuthUserGrantRoleRequest(user="root", role="root"),
        pb.AuthRoleAddRequest(name="r"),
        pb.AuthUserGrantRoleRequest(user="u", role="r"),
    ]
    for kind, key, end in (
        (READWRITE, b"a", b"b"),
        (READ, b"b", b"d"),
        (WRITE, b"w", b""),
    ):
        permission = pb.Permission(permType=kind, key=key, range_end=end)
        changes.append(pb.AuthRoleGrantPermissionRequest(name="r", perm=permission))
    for change in (*changes, pb.AuthEnableRequest()):
        assert not isinstance(member.apply(change, ""), StatusError)
    member.apply(LeaseGrantRequest(ID=1, TTL=60), "root")
    member.apply(PutRequest(key=b"a", lease=1), "root")
    member.apply(LeaseGrantRequest(ID=2, TTL=60), "root")
    member.apply(PutRequest(key=b"z", lease=2), "root")
    return member


def nested(request: TxnRequest, depth: int) -> TxnRequest:
    """Wraps a Txn in `depth` others, in branches that are not executed."""
    for _ in range(depth):
        request = TxnRequest(failure=[RequestOp(request_txn=request)])
    return request


def puts(request: PutRequest) -> TxnRequest:
    return TxnRequest(success=[RequestOp(request_put=request)])


@pytest.mark.parametrize(
    ("request_", "allowed"),
    [
        (RangeRequest(key=b"a", range_end=b"d"), True),  # two permissions together
        (RangeRequest(key=b"a", range_end=b"d\0"), False),
        (RangeRequest(key=b"b", range_end=b"\0"), False),
        (RangeRequest(key=b"w"), False),
        (WatchCreateRequest(key=b"a", range_end=b"\0"), False),
        (WatchCreateRequest(range_end=b"\0"), False),
        (PutRequest(key=b"w"), True),
        (PutRequest(key=b"w", prev_kv=True), False),
        (PutRequest(key=b"b"), False),
        (PutRequest(key=b"a", lease=1), True),
        (PutRequest(key=b"a", lease=2), False),  # lease 2 holds a forbidden key
        (DeleteRangeRequest(key=b"a", range_end=b"b", prev_kv=True), True),
        (DeleteRangeRequest(key=b"a", range_end=b"c"), False),
        (puts(PutRequest(key=b"w")), True),
        (puts(PutRequest(key=b"w", prev_kv=True)), False),
        (puts(PutRequest(key=b"a", lease=2)), False),
        (nested(puts(PutRequest(key=b"a")), 3), True),
        (nested(puts(PutRequest(key=b"z")), 3), False),
        (nested(TxnRequest(compare=[Compare(key=b"z")]), 3), False),
        (LeaseRevokeRequest(ID=1), True),
        (LeaseRevokeRequest(ID=2), False),
        (LeaseKeepAliveRequest(ID=2), False),
        (LeaseTimeToLiveRequest(ID=2), True),
        (LeaseTimeToLiveRequest(ID=2, keys=True), False),
        (LeaseLeasesRequest(), False),
        (AnyUser(), True),
        (RootUser(), False),
        (CompactionRequest(revision=1), False),
        (pb.MemberRemoveRequest(), False),
        (pb.HashKVRequest(), False),
        (pb.AuthUserGetRequest(name="u"), True),
        (pb.AuthUserGetRequest(name="v"), False),
        (pb.AuthRoleGetRequest(role="r"), True),
        (pb.AuthRoleGetRequest(role="root"), False),
        (pb.AuthUserListRequest(), False),
    ],
)
def test_requests_are_authorized_by_the_users_permissions(
    member: Member, request_: Message, allowed: bool
) -> None:
    store = member.applier.store
    store.auth.check("root", request_, store.leases)
    for user, possible in (
        ("u", [None if allowed else DENIED]),
        ("", [USER_EMPTY]),
        ("x", [DENIED, USER_NOT_FOUND]),
    ):
        status = None
        try:
            store.auth.check(user, request_, store.leases)
        except StatusError as error:
            status = error.status
        assert status in possible, user


def test_an_anonymous_client_may_learn_that_a_lease_does_not_exist(member: Member) -> None:
    store = member.applier.store
    store.auth.check("", LeaseTimeToLiveRequest(ID=9, keys=True), store.leases)


def test_permissions_are_checked_again_when_an_entry_is_applied(member: Member) -> None:
    """The state at the entry's log position decides, not what the proposing member knew."""
    assert member.apply(PutRequest(key=b"a")).status == USER_EMPTY
    assert member.apply(PutRequest(key=b"z"), "u").status == DENIED
    assert member.apply(pb.AuthRoleAddRequest(name="x"), "u").status == DENIED
    assert not isinstance(member.apply(LeaseRevokeRequest(ID=2), by=""), StatusError)  # an expiry


def test_users_survive_a_restart_and_a_snapshot_restore(member: Member) -> None:
    chunks = list(member.applier.freeze())
    restored = V3Applier(MemoryRows())
    restored.restore(chunks)
    restarted = V3Applier(member.applier.store.revisions.rows)
    for applier in (restored, restarted):
        auth = applier.store.auth
        assert auth.metadata() == member.applier.store.auth.metadata()
        assert (auth.enabled, sorted(auth.users)) == (True, ["root", "u", "v"])
        assert [*applier.digest()][-1] == [*member.applier.digest()][-1]


def test_auth_requests_are_rejected_outside_a_valid_access_command() -> None:
    body = encode_command(pb.AuthEnableRequest(), 1, "me")
    check_command(encode_user_command("", body), KIND_ACCESS)
    with pytest.raises(ValueError, match="not allowed in this kind of command"):
        check_command(body)
    with pytest.raises(ValueError, match="user name is truncated"):
        check_command(b"\0\0\1\0", KIND_ACCESS)


@pytest.mark.parametrize(
    ("key", "end", "covered"),
    [
        (b"a", b"", True),
        (b"a", b"a\0", True),
        (b"a", b"a\0\0", False),
        (b"k", b"m", True),
        (b"k", b"\0", False),
        (b"x", b"\0", True),
        (b"y", b"x", True),
        (b"y", b"a", False),
    ],
)
def test_adjacent_permissions_are_merged(key: bytes, end: bytes, covered: bool) -> None:
    ranges = RangeSet([(b"l", b"m"), (b"a", b""), (b"k", b"l"), (b"x", b"\0"), (b"z", b"b")])
    assert ranges.covers(key, end) == covered


def test_a_permission_without_a_key_allows_nothing() -> None:
    assert not RangeSet([(b"", b"\0"), (b"", b"z")]).covers(b"a", b"")
