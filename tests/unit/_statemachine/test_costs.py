"""Checks that a command costs the same beside ten times as much that it does not concern.

It counts the lines of Python that run, so the result does not depend on the machine.
"""

import sys
from typing import get_args

import pytest

from tests.harness.in_process.v3_store import FakeWatchClient, Member, create_watch
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.auth.auth_store import AUTH_WRITE_REQUESTS
from vard_http._statemachine.mvcc.watch.watch_stream import WatchStream
from vard_http._statemachine.v2 import Store
from vard_http._statemachine.v2 import command as v2

FEW = 50
MAX_GROWTH = 1.25
"""This allows for the logarithm of a search. A scan adds at least 450 lines."""

V2_COMMANDS = (
    v2.Set(1, b"/1/job/a/b", b"1"),
    v2.Create(1, b"/1/job/empty", b"", directory=True, expires=5 * 10**18),
    v2.Create(1, b"/1/job/queue", b"1", in_order=True),
    v2.Update(1, b"/1/job/a/b", b"2"),
    v2.CompareAndSwap(1, b"/1/job/a/b", b"3", prev_value=b"2"),
    v2.QuorumGet(1, b"/1/job/a/b"),
    v2.CompareAndDelete(1, b"/1/job/a/b", prev_value=b"3"),
    v2.Sync(5 * 10**18),
    v2.Delete(1, b"/1/job", recursive=True),
)

PUT = pb.PutRequest(b"job/a", b"1", lease=1)
V3_REQUESTS = (
    pb.LeaseGrantRequest(TTL=60, ID=1),
    PUT,
    pb.TxnRequest(success=[pb.RequestOp(request_put=PUT)]),
    pb.DeleteRangeRequest(b"job/", b"job0"),
    PUT,
    pb.LeaseRevokeRequest(ID=1),
    pb.CompactionRequest(revision=2),
    admin.AuthUserAddRequest(name="job", hashedPassword="old"),
    admin.AuthUserChangePasswordRequest(name="job", hashedPassword="new"),
    admin.AuthRoleAddRequest(name="job"),
    admin.AuthUserGrantRoleRequest(user="job", role="job"),
    admin.AuthRoleGrantPermissionRequest(name="job", perm=admin.Permission(key=b"job")),
    admin.AuthRoleRevokePermissionRequest(role="job", key=b"job"),
    admin.AuthUserRevokeRoleRequest(name="job", role="job"),
    admin.AuthRoleDeleteRequest(role="job"),
    admin.AuthEnableRequest(),
    admin.Session(name="job", hashedPassword=b"new", token="t"),
    admin.AuthDisableRequest(),
    admin.AuthUserDeleteRequest(name="job"),
)


def lines_of(apply, command):
    lines = 0

    def trace(frame, event, argument):
        nonlocal lines
        lines += 1
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        outcome = apply(command)
    finally:
        sys.settrace(previous)
    assert not isinstance(outcome, Exception), command
    return lines


def v2_costs(others):
    store = Store()
    for number in range(others):
        for path in (b"/1/%d" % number, b"/2/users/%d" % number, b"/2/roles/%d" % number):
            v2.apply(store, v2.Set(1, path, b"", expires=6 * 10**18))
            store.watch(path, recursive=True, deliver=lambda _: True)
    return [lines_of(lambda each: v2.apply(store, each), command) for command in V2_COMMANDS]


def v3_costs(others):
    member = Member()
    for number, name in enumerate(("root", *map(str, range(others))), 2):
        member.apply(pb.LeaseGrantRequest(TTL=60, ID=number))
        member.apply(pb.PutRequest(name.encode(), lease=number))
        member.apply(admin.AuthRoleAddRequest(name=name))
        member.apply(admin.AuthUserAddRequest(name=name))
        member.apply(admin.AuthUserGrantRoleRequest(user=name, role=name))
        member.applier.store.auth.permissions_of_user(name)
        for watch in (create_watch(name.encode()), create_watch(b"%d/" % number, b"%d0" % number)):
            WatchStream(member.applier.hub, FakeWatchClient(), 1 << 20).receive(watch)
    return [lines_of(lambda each: member.apply(each, "root"), request) for request in V3_REQUESTS]


@pytest.mark.parametrize(("commands", "costs"), [(V2_COMMANDS, v2_costs), (V3_REQUESTS, v3_costs)])
def test_no_command_scans_unrelated_keys_watchers_leases_users_or_roles(commands, costs):
    measured = zip(commands, costs(FEW), costs(10 * FEW), strict=True)
    assert [
        (command, few, many) for command, few, many in measured if many > MAX_GROWTH * few
    ] == []


def test_every_command_of_v2_and_of_auth_is_measured():
    assert set(map(type, V2_COMMANDS)) == set(get_args(v2.Command.__value__))
    assert set(map(type, V3_REQUESTS)) >= set(AUTH_WRITE_REQUESTS.values())
