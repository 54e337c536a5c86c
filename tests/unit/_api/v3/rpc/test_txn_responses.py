"""Checks the responses of Txns that return many values."""

import pytest

from tests.harness.in_process.v3_rows import ColdRows
from tests.harness.in_process.v3_store import finished
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._protobuf import messages as pb
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc.keys.readers import Fetch
from vard_http._statemachine.mvcc.reads import ranges
from vard_http._statemachine.mvcc.store import MvccStore

KEYS = [b"%03d" % number for number in range(600)]
GETS = [pb.RequestOp(request_range=pb.RangeRequest(key=key)) for key in KEYS]
SWAPS = [pb.RequestOp(request_put=pb.PutRequest(key=key, prev_kv=True)) for key in KEYS]


@pytest.fixture
def store():
    """Has missing keys, a deleted one, and sizes on both sides of a varint's limits."""
    store = MvccStore(ColdRows())
    for key, size in zip(KEYS[1:], [*range(140), *range(16_350, 16_390)], strict=False):
        store.put(pb.PutRequest(key=key, value=bytes(size)))
    store.delete_range(pb.DeleteRangeRequest(key=KEYS[5]))
    return store


def joined(parts):
    return b"".join(part for part in parts if isinstance(part, bytes))


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"count_only": True},
        {"range_end": b"009"},
        {"range_end": b"009", "limit": 2},
        {"range_end": b"009", "limit": 2, "count_only": True},
        {"range_end": b"009", "revision": 7},
        {"range_end": b"099"},
        {"keys_only": True},
    ],
)
def test_many_ranges_have_the_response_of_the_general_path_despite_later_writes(
    store, options, monkeypatch
):
    last = pb.RequestOp(request_range=pb.RangeRequest(key=KEYS[1], **options))
    request = pb.TxnRequest(success=[*GETS, last])
    with monkeypatch.context() as patch:
        patch.setattr(ranges, "select_short", lambda *_: None)
        expected = finished(store.txn(request))
    pending = store.read_only_txn(request)
    pending.open()
    store.txn(pb.TxnRequest(success=SWAPS))
    list(pending.select())
    response = LargeResponse(pending, None)
    assert response.size == len(encode(expected))
    assert joined(response.protobuf(b"")) == encode(expected)
    assert joined(response.json()) == to_json(expected)
    list(pending.read())
    assert pending.message == expected


@pytest.mark.parametrize(
    ("execute", "operations"), [(MvccStore.read_only_txn, GETS), (MvccStore.txn, SWAPS)]
)
def test_the_operations_of_a_txn_share_one_fetch(store, execute, operations):
    pending = execute(store, pb.TxnRequest(success=operations[:128]))
    pending.open()
    assert [type(pause) for pause in (*pending.select(), *pending.read())] == [Fetch]
