"""Cases of etcd's log that the comparison with one real etcd cannot show."""

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.etcd_files import replay_log
from vard_http._backup import TransferError
from vard_http._backup.etcd.messages import EtcdEntry, Header, InternalRequest
from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import AuthUserAddRequest
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import Store

INNER = pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(b"k"))])
NESTED_PUT_WITHOUT_SPACE = (
    InternalRequest(alarm=pb.AlarmRequest(pb.AlarmAction.ACTIVATE, 7, pb.AlarmType.NOSPACE)),
    InternalRequest(txn=pb.TxnRequest(success=[pb.RequestOp(request_txn=INNER)])),
)


def log_of(requests):
    return [EtcdEntry(index=at, data=encode(each)) for at, each in enumerate(requests, 1)]


def replayed(*requests, **version):
    applier = V3Applier(MemoryRows())
    assert replay_log(Store(), applier, log_of(requests), **version) == []
    return applier.store


@pytest.mark.parametrize(
    ("release", "revision"), [((3, 5, 32), 2), ((3, 5, 33), 1), ((3, 7, 0), 2), ((3, 7, 1), 1)]
)
def test_an_entry_is_applied_as_by_the_given_release(release, revision):
    assert replayed(*NESTED_PUT_WITHOUT_SPACE, release=release).revisions.revision == revision


def test_there_is_no_warning_if_the_releases_of_the_cluster_version_agree():
    assert replayed(*NESTED_PUT_WITHOUT_SPACE, stored_version="3.4.0").revisions.revision == 2


def test_a_write_that_only_later_releases_reject_needs_the_release():
    with pytest.raises(TransferError, match=r"3\.5\.33 .* entry 2 .* --etcd-version"):
        replayed(*NESTED_PUT_WITHOUT_SPACE, stored_version="3.5.0")


def test_the_import_of_each_member_gives_a_logged_password_the_same_hash():
    request = InternalRequest(user_add=AuthUserAddRequest(name="u", password="long" * 30))
    assert replayed(request).auth.users["u"] == replayed(request).auth.users["u"]


def test_a_lease_without_a_ttl_gets_the_minimum():
    store = replayed(InternalRequest(lease_grant=pb.LeaseGrantRequest(0, 7)))
    assert store.leases.find(7).ttl == 2


@pytest.mark.parametrize(
    ("version", "proposer", "revision"), [("3.6.0", 8, 2), ("3.6.0", 7, 1), ("3.7.0", 8, 1)]
)
def test_before_3_7_a_range_fails_a_txn_only_where_it_was_proposed(version, proposer, revision):
    future = pb.RequestOp(request_range=pb.RangeRequest(b"k", revision=99))
    txn = pb.TxnRequest(success=[*INNER.success, future])
    request = InternalRequest(txn=txn, header=Header(proposer << 48))
    assert replayed(request, stored_version=version).revisions.revision == revision
