"""A request's lane is found without decoding it."""

from itertools import product
from random import Random

import pytest

from vard_http._api.v3.rpc.lanes import txn_lane
from vard_http._listener.fairness.lanes import LOCAL_READ, QUORUM_READ, WRITE
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode

BY_PRECEDENCE = (LOCAL_READ, QUORUM_READ, WRITE)

OPERATIONS = [
    (pb.RequestOp(request_range=pb.RangeRequest(b"k" * 200, serializable=True)), LOCAL_READ),
    (pb.RequestOp(request_range=pb.RangeRequest(b"k")), QUORUM_READ),
    (pb.RequestOp(request_put=pb.PutRequest(b"k")), WRITE),
    (pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(b"k")), WRITE),
    (pb.RequestOp(request_txn=pb.TxnRequest()), WRITE),
]


@pytest.mark.parametrize("compares", [[], [pb.Compare(key=b"k" * 200)] * 2])
def test_a_txn_takes_the_lane_of_its_slowest_operation(compares):
    for chosen, split in product(product(OPERATIONS, repeat=3), range(4)):
        operations = [operation for operation, _ in chosen]
        txn = pb.TxnRequest(compares, operations[:split], operations[split:])
        assert txn_lane(encode(txn)) == max((lane for _, lane in chosen), key=BY_PRECEDENCE.index)


def test_a_malformed_txn_gets_a_lane_too():
    rng = Random(0)
    tags_and_lengths = [0, 1, 2, 0x0A, 0x12, 0x80, 0xFF]
    for _ in range(2000):
        assert txn_lane(bytes(rng.choices(tags_and_lengths, k=rng.randrange(16)))) in BY_PRECEDENCE
