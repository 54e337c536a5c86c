"""Checks that auth changes and permission checks scale to many users and roles.

Work is counted in Python calls, which do not depend on the load of the machine.
"""

import random
import sys
from collections.abc import Callable

import pytest

from tests.harness.in_process.v3_store import READ, READWRITE, WRITE, Member
from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import (
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    LeaseLeasesRequest,
    PutRequest,
    RangeRequest,
)
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.log.apply import V3Applier


def member_with_auth() -> Member:
    """Returns a member with auth enabled. User u has role r, which may read and write [k, l)."""
    member = Member()
    for change in (
        pb.AuthUserAddRequest(name="root"),
        pb.AuthUserAddRequest(name="u"),
        pb.AuthRoleAddRequest(name="r"),
        pb.AuthUserGrantRoleRequest(user="root", role="root"),
        pb.AuthUserGrantRoleRequest(user="u", role="r"),
        grant(b"k", b"l"),
        pb.AuthEnableRequest(),
        LeaseGrantRequest(ID=1, TTL=60),
    ):
        apply_ok(member, change)
    return member


def grant(key: bytes, end: bytes = b"", kind: int = READWRITE):
    permission = pb.Permission(permType=kind, key=key, range_end=end)
    return pb.AuthRoleGrantPermissionRequest(name="r", perm=permission)


def apply_ok(member: Member, request, user: str = "root") -> None:
    assert not isinstance(member.apply(request, user), StatusError)


def grant_permission(member: Member, number: int) -> None:
    apply_ok(member, grant(b"p%d" % number))


def grant_permission_and_use_it(member: Member, number: int) -> None:
    grant_permission(member, number)
    apply_ok(member, PutRequest(key=b"p%d" % number), "u")


def grant_two_permissions_and_revoke_one(member: Member, number: int) -> None:
    apply_ok(member, grant(b"p%d" % number))
    apply_ok(member, grant(b"q"))
    apply_ok(member, pb.AuthRoleRevokePermissionRequest(role="r", key=b"q"))


def grant_role(member: Member, number: int) -> None:
    apply_ok(member, pb.AuthRoleAddRequest(name=f"r{number}"))
    apply_ok(member, pb.AuthUserGrantRoleRequest(user="u", role=f"r{number}"))


def add_user_beside_a_large_role(member: Member, number: int) -> None:
    grant_permission(member, number)
    apply_ok(member, pb.AuthUserAddRequest(name=f"u{number}"))
    apply_ok(member, PutRequest(key=b"k"), "u")


def attach_key_to_lease(member: Member, number: int) -> None:
    apply_ok(member, PutRequest(key=b"k%d" % number, lease=1), "u")


def count_calls(work: Callable[[], None]) -> int:
    """Returns the number of Python and C calls that `work` makes."""
    events = []
    before = sys.getprofile()
    sys.setprofile(lambda _frame, event, _argument: events.append(event))
    try:
        work()
    finally:
        sys.setprofile(before)
    return events.count("call") + events.count("c_call")


@pytest.mark.parametrize(
    "step",
    [
        grant_permission,
        grant_permission_and_use_it,
        grant_two_permissions_and_revoke_one,
        grant_role,
        add_user_beside_a_large_role,
        attach_key_to_lease,
    ],
)
def test_the_400th_step_costs_no_more_than_twice_the_10th(step) -> None:
    member = member_with_auth()
    costs = [count_calls(lambda number=number: step(member, number)) for number in range(400)]
    assert min(costs[-5:]) < 2 * min(costs[10:15])


def test_cached_permissions_match_those_of_a_restarted_member() -> None:
    rng = random.Random(1)
    member = member_with_auth()
    keys = [bytes((letter,)) for letter in b"abcdefgh"]
    for _ in range(600):
        key = rng.choice(keys)
        end = rng.choice((b"", b"", b"\0", *keys))
        requests_by_weight = {
            20: grant(key, end, rng.choice((READ, WRITE, READWRITE))),
            60: pb.AuthRoleRevokePermissionRequest(role="r", key=key, range_end=end),
            8: pb.AuthUserGrantRoleRequest(user="u", role="r"),
            1: pb.AuthUserRevokeRoleRequest(name="u", role="r"),
            2: pb.AuthRoleDeleteRequest(role="r"),
            9: pb.AuthRoleAddRequest(name="r"),
        }
        member.apply(
            rng.choices(list(requests_by_weight.values()), list(requests_by_weight))[0], "root"
        )
        restarted = V3Applier(member.applier.store.revisions.rows)
        assert restarted.store.auth.metadata() == member.applier.store.auth.metadata()
        for key in keys:
            for request in (PutRequest(key=key), RangeRequest(key=key, range_end=b"e")):
                assert is_allowed(member.applier, request) == is_allowed(restarted, request)


def is_allowed(applier: V3Applier, request) -> bool:
    try:
        applier.store.auth.check("u", request, applier.store.leases)
    except StatusError:
        return False
    return True


def test_a_forbidden_key_between_allowed_ones_protects_its_lease() -> None:
    member = member_with_auth()
    apply_ok(member, grant(b"z"))
    for key in (b"k", b"z", b"k2"):
        apply_ok(member, PutRequest(key=key, lease=1), "u")
    apply_ok(member, PutRequest(key=b"m", lease=1))
    assert not is_allowed(member.applier, PutRequest(key=b"k", lease=1))


def test_listing_leases_needs_permission_to_read_every_leased_key():
    member = member_with_auth()
    apply_ok(member, PutRequest(key=b"k", lease=1))
    assert is_allowed(member.applier, LeaseLeasesRequest())
    apply_ok(member, LeaseGrantRequest(ID=2, TTL=60))
    apply_ok(member, PutRequest(key=b"z", lease=2))
    apply_ok(member, grant(b"z", kind=WRITE))
    assert not is_allowed(member.applier, LeaseLeasesRequest())
    apply_ok(member, grant(b"z", kind=READ))
    assert is_allowed(member.applier, LeaseLeasesRequest())


class UnlistableKeys(set):
    def __iter__(self):
        raise AssertionError("the lease's keys were visited")


def test_using_a_large_lease_again_visits_none_of_its_keys():
    member = member_with_auth()
    for number in range(50):
        attach_key_to_lease(member, number)
    lease = member.applier.store.leases.find(1)
    lease.keys = UnlistableKeys(lease.keys)
    attach_key_to_lease(member, 50)
    assert is_allowed(member.applier, LeaseKeepAliveRequest(1))
    apply_ok(member, PutRequest(key=b"z", lease=1))
    assert not is_allowed(member.applier, LeaseKeepAliveRequest(1))


def test_a_lease_may_be_used_exactly_while_each_of_its_keys_may_be_written():
    rng = random.Random(1)
    member = member_with_auth()
    for number in range(20):
        attach_key_to_lease(member, number)
    keys = member.applier.store.leases.find(1).keys
    for _ in range(1000):
        key = rng.choice((b"a", b"m", b"z"))
        changes = (
            PutRequest(key=key, lease=1),
            PutRequest(key=key),
            grant(key, kind=rng.choice((READ, WRITE))),
            pb.AuthRoleRevokePermissionRequest(role="r", key=key),
        )
        member.apply(rng.choice(changes), "root")
        expected = all(is_allowed(member.applier, PutRequest(key=each)) for each in keys)
        assert is_allowed(member.applier, LeaseKeepAliveRequest(1)) == expected
