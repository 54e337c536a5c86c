"""Metadata of any size crosses a snapshot in bounded chunks, unless a member is too old."""

import pytest

from tests.harness.in_process.v3_store import Member
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc import snapshot

CHUNK_BYTES = 200


@pytest.fixture
def member(monkeypatch):
    monkeypatch.setattr(snapshot, "METADATA_CHUNK_BYTES", CHUNK_BYTES)
    member = Member()
    for lease in range(1, 100):
        member.apply(pb.LeaseGrantRequest(60, lease))
    member.apply(pb.PutRequest(b"k", lease=99))
    member.apply(admin.AuthRoleAddRequest("r"), "")
    permission = admin.Permission(key=bytes(range(256)) * 10)
    member.apply(admin.AuthRoleGrantPermissionRequest("r", permission), "")
    member.apply(pb.AlarmRequest(pb.AlarmAction.ACTIVATE, 1, pb.AlarmType.NOSPACE), "")
    return member


def test_split_metadata_restores_the_state_at_the_time_of_the_snapshot(member):
    digest = "".join(member.applier.digest())
    frozen = member.applier.freeze()
    member.apply(pb.LeaseRevokeRequest(99))
    chunks = list(frozen)
    assert max(map(len, chunks)) < 3 * CHUNK_BYTES
    copy = Member().applier
    copy.restore(chunks)
    assert "".join(copy.digest()) == digest


def test_an_earlier_version_gets_all_metadata_in_the_header(member):
    member.applier.register_support_check(lambda _: False)
    assert len(list(member.applier.freeze())) == 2
