"""Txns with very many operations or keys get the same responses as from etcd."""

import pytest

from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.servers.processes import start_server
from tests.harness.servers.stable_clusters import STABLE_LEADER
from vard_http._protobuf import administration
from vard_http._protobuf import messages as pb

pytestmark = pytest.mark.etcd

FLAGS = ["--max-txn-ops=100000"]
KEYS = 100_001
ALL = (b"k", b"l")


def put(key, value=b"", **options):
    return pb.RequestOp(request_put=pb.PutRequest(key, value, **options))


def read(*key_range, **options):
    return pb.RequestOp(request_range=pb.RangeRequest(*key_range, **options))


def requests():
    puts = [put(b"k%06d" % number, b"v") for number in range(KEYS)]
    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(*ALL))
    unchanged = pb.Compare(key=b"k", range_end=b"l", version=1)
    nested = [pb.TxnRequest(success=puts[at : at + 1000]) for at in range(20_000, KEYS, 1000)]
    large = bytes(1 << 20)
    same_value = pb.Compare(key=b"large", target=pb.CompareTarget.VALUE, value=b"", result=1)
    yield pb.TxnRequest(success=puts[:20_000])
    yield pb.TxnRequest(success=[pb.RequestOp(request_txn=txn) for txn in nested])
    yield pb.TxnRequest([unchanged], [read(*ALL, limit=1), read(*ALL, count_only=True)])
    yield pb.TxnRequest(success=[read(b"k%06d" % number) for number in range(2000)])
    yield pb.TxnRequest(success=[put(b"large", large), read(*ALL, count_only=True)])
    yield pb.TxnRequest([same_value] * 70, [put(b"a")], [delete])
    yield pb.TxnRequest([unchanged], [delete, read(*ALL)])


def results_of(kind, flags):
    with start_server(kind, flags) as server, Rpc(server) as rpc:
        responses = [rpc.call("KV/Txn", request, pb.TxnResponse) for request in requests()]
        results = [(each.header.revision, each.succeeded, each.responses) for each in responses]
        puts = [{"request_put": {"key": to_base64(f"j{n}"), "value": ""}} for n in range(26_000)]
        results.append(post_v3(server, "kv/txn", success=puts)["responses"])
        for last in (puts[0], {"request_put": {"key": 1}}):
            rejection = post_v3(server, "kv/txn", success=[*puts[:5000], last])
            results.append(rejection["code"])
        request = administration.HashKVRequest()
        results.append(rpc.call("Maintenance/HashKV", request, administration.HashKVResponse).hash)
        return results


def test_large_txns_are_served_as_by_etcd():
    # A longer election timeout also gives a write more time on a loaded machine.
    flags = [*FLAGS, STABLE_LEADER]
    pairs = zip(results_of("vard", flags), results_of("etcd", flags), strict=True)
    assert [number for number, (ours, etcds) in enumerate(pairs) if ours != etcds] == []
