"""Changes of users and roles, and permission checks, take no more work when there are many.

Work is counted in Python calls, which no load on the machine changes.
"""

from __future__ import annotations

import random
import sys
from collections.abc import Callable

import pytest

from tests.unit.v3.mvcc.test_auth_store import READ, READWRITE, WRITE, Member
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.messages import LeaseGrantRequest, PutRequest, RangeRequest


def protected() -> Member:
    """Auth is on, and user u has role r, which may use the keys from k to l."""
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
        done(member, change)
    return member


def grant(key: bytes, end: bytes = b"", kind: int = READWRITE):
    permission = pb.Permission(permType=kind, key=key, range_end=end)
    return pb.AuthRoleGrantPermissionRequest(name="r", perm=permission)


def done(member: Member, request, user: str = "root") -> None:
    assert not isinstance(member.do(request, user), StatusError)


def grant_permission(member: Member, number: int) -> None:
    done(member, grant(b"p%d" % number))


def grant_permission_and_use_it(member: Member, number: int) -> None:
    grant_permission(member, number)
    done(member, PutRequest(key=b"p%d" % number), "u")


def grant_two_permissions_and_revoke_one(member: Member, number: int) -> None:
    done(member, grant(b"p%d" % number))
    done(member, grant(b"q"))
    done(member, pb.AuthRoleRevokePermissionRequest(role="r", key=b"q"))


def grant_role(member: Member, number: int) -> None:
    done(member, pb.AuthRoleAddRequest(name=f"r{number}"))
    done(member, pb.AuthUserGrantRoleRequest(user="u", role=f"r{number}"))


def add_user_beside_a_large_role(member: Member, number: int) -> None:
    grant_permission(member, number)
    done(member, pb.AuthUserAddRequest(name=f"u{number}"))
    done(member, PutRequest(key=b"k"), "u")


def attach_key_to_lease(member: Member, number: int) -> None:
    done(member, PutRequest(key=b"k%d" % number, lease=1), "u")


def calls(work: Callable[[], None]) -> int:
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
    member = protected()
    costs = [calls(lambda number=number: step(member, number)) for number in range(400)]
    assert min(costs[-5:]) < 2 * min(costs[10:15])


def test_cached_rights_are_those_that_a_restarted_member_computes() -> None:
    chance, member = random.Random(1), protected()
    keys = [bytes((letter,)) for letter in b"abcdefgh"]
    for _ in range(600):
        key, end = chance.choice(keys), chance.choice((b"", b"", b"\0", *keys))
        changes = {
            20: grant(key, end, chance.choice((READ, WRITE, READWRITE))),
            60: pb.AuthRoleRevokePermissionRequest(role="r", key=key, range_end=end),
            8: pb.AuthUserGrantRoleRequest(user="u", role="r"),
            1: pb.AuthUserRevokeRoleRequest(name="u", role="r"),
            2: pb.AuthRoleDeleteRequest(role="r"),
            9: pb.AuthRoleAddRequest(name="r"),
        }
        member.do(chance.choices(list(changes.values()), list(changes))[0], "root")
        restarted = V3Applier(member.part.store.revisions.rows)
        assert restarted.store.auth.metadata() == member.part.store.auth.metadata()
        for key in keys:
            for request in (PutRequest(key=key), RangeRequest(key=key, range_end=b"e")):
                assert is_allowed(member.part, request) == is_allowed(restarted, request)


def is_allowed(part: V3Applier, request) -> bool:
    try:
        part.store.auth.check("u", request, part.store.leases)
    except StatusError:
        return False
    return True


def test_a_forbidden_key_between_allowed_ones_protects_its_lease() -> None:
    member = protected()
    done(member, grant(b"z"))
    for key in (b"k", b"z", b"k2"):
        done(member, PutRequest(key=key, lease=1), "u")
    done(member, PutRequest(key=b"m", lease=1))
    assert not is_allowed(member.part, PutRequest(key=b"k", lease=1))
