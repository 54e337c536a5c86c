"""Users and roles of v3: what they allow, and where they are kept (contract 6)."""

from __future__ import annotations

import pytest

from tests.unit.v3.mvcc.rows import MemoryRows
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import (
    KIND_ACCESS,
    KIND_V3,
    check_command,
    encode_command,
    encode_user_command,
)
from vard_http.v3.mvcc.errors import DENIED, USER_EMPTY, USER_NOT_FOUND, StatusError
from vard_http.v3.mvcc.permissions import RangeSet
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.administration import PermissionType
from vard_http.v3.pb.messages import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    LeaseRevokeRequest,
    LeaseTimeToLiveRequest,
    MemberListRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
)
from vard_http.v3.pb.protobuf import Message

READ, WRITE, READWRITE = PermissionType


class Member:
    """A member's part that applies what is asked for at once."""

    def __init__(self) -> None:
        self.part = V3Applier(MemoryRows())
        self._index = 0

    def do(self, request: Message, user: str | None = None, by: str = "me") -> object:
        """What comes of a request, of a user if one is given."""
        self._index += 1
        body = encode_command(request, 1, by)
        if user is None:
            return self.part.apply(self._index, KIND_V3, body)
        return self.part.apply(self._index, KIND_ACCESS, bytes(encode_user_command(user, body)))


@pytest.fixture
def member() -> Member:
    """Access is on; u may write a to b, read b to d, and write w."""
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
        assert not isinstance(member.do(change, ""), StatusError)
    member.do(LeaseGrantRequest(ID=1, TTL=60), "root")
    member.do(PutRequest(key=b"a", lease=1), "root")
    member.do(LeaseGrantRequest(ID=2, TTL=60), "root")
    member.do(PutRequest(key=b"z", lease=2), "root")
    return member


def nested(request: TxnRequest, depth: int) -> TxnRequest:
    """A transaction within others, of which nothing is carried out."""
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
        (PutRequest(key=b"a", lease=2), False),  # it would end with another's key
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
        (LeaseLeasesRequest(), True),
        (MemberListRequest(), True),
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
def test_what_a_user_may_do(member: Member, request_: Message, allowed: bool) -> None:
    store = member.part.store
    store.auth.check("root", request_, store.leases)
    for user, possible in (
        ("u", [None if allowed else DENIED]),
        ("", [USER_EMPTY]),
        ("x", [DENIED, USER_NOT_FOUND]),
    ):
        found = None
        try:
            store.auth.check(user, request_, store.leases)
        except StatusError as error:
            found = error.status
        assert found in possible, user


def test_that_there_is_no_such_lease_may_be_told_to_anybody(member: Member) -> None:
    store = member.part.store
    store.auth.check("", LeaseTimeToLiveRequest(ID=9, keys=True), store.leases)


def test_what_a_member_let_pass_that_was_behind_is_refused_when_applied(member: Member) -> None:
    """The log has an order; a member's knowledge when it was asked does not count."""
    assert member.do(PutRequest(key=b"a")).status == USER_EMPTY
    assert member.do(PutRequest(key=b"z"), "u").status == DENIED
    assert member.do(pb.AuthRoleAddRequest(name="x"), "u").status == DENIED
    assert not isinstance(member.do(LeaseRevokeRequest(ID=2), by=""), StatusError)  # it has ended


def test_users_are_kept_with_the_rows_and_travel_in_snapshots(member: Member) -> None:
    chunks = list(member.part.freeze())
    other = V3Applier(MemoryRows())
    other.restore(chunks)
    again = V3Applier(member.part.store.revisions.rows)
    for part in (other, again):
        access = part.store.auth
        assert access.metadata() == member.part.store.auth.metadata()
        assert (access.enabled, sorted(access.users)) == (True, ["root", "u", "v"])
        assert [*part.digest()][-1] == [*member.part.digest()][-1]


def test_commands_about_users_are_refused_as_those_of_older_versions() -> None:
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
def test_permissions_that_meet_count_as_one(key: bytes, end: bytes, covered: bool) -> None:
    spans = RangeSet([(b"l", b"m"), (b"a", b""), (b"k", b"l"), (b"x", b"\0"), (b"z", b"b")])
    assert spans.covers(key, end) == covered


def test_a_permission_without_a_key_allows_nothing() -> None:
    assert not RangeSet([(b"", b"\0"), (b"", b"z")]).covers(b"a", b"")
