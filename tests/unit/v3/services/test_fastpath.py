"""These tests check that the fast path sends exactly the bytes that the general path sends."""

import pytest

from tests.unit.httpapi.support import running_replica
from tests.unit.replica.support import until
from tests.unit.v3.mvcc.support import swap
from tests.unit.v3.services.support import drop_batch_support
from tests.unit.v3.support import Client, FakeMember, NoFastPath, head, server_of
from vard_http.net.http2_frames import DATA, END_STREAM, frame
from vard_http.v3.pb.fast import RANGE_KEY_TAG, RANGE_SERIALIZABLE_TAG
from vard_http.v3.pb.messages import Compare, PutRequest, RangeRequest
from vard_http.v3.pb.protobuf import encode
from vard_http.v3.rpc.grpc import GrpcServer
from vard_http.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES

KEY_FIELD = encode(RangeRequest(key=b"k"))
SERIALIZABLE_FIELD = encode(RangeRequest(serializable=True))

RANGES = {
    "linearizable": KEY_FIELD,
    "serializable": KEY_FIELD + SERIALIZABLE_FIELD,
    "missing key": encode(RangeRequest(key=b"missing")),
    "key that ends like an option": encode(RangeRequest(key=b"k" + SERIALIZABLE_FIELD)),
    "long key": encode(RangeRequest(key=b"k" * 128)),
    "another option": encode(RangeRequest(key=b"k", serializable=True, keys_only=True)),
    "explicitly not serializable": KEY_FIELD + RANGE_SERIALIZABLE_TAG + bytes([False]),
    "repeated option": KEY_FIELD + SERIALIZABLE_FIELD + SERIALIZABLE_FIELD,
    "empty request": b"",
    "empty key": RANGE_KEY_TAG + bytes([0]),
    "truncated key": RANGE_KEY_TAG + bytes([5]) + b"k",
}


async def response_bytes(server, method, request, times=1):
    """Sends an encoded request on a new connection, and returns all that the server writes.

    Repeating it matters, because later responses refer to the HPACK table that the first one fills.
    """
    client = Client(server=server)
    body = len(request).to_bytes(MESSAGE_PREFIX_BYTES) + request
    for stream in range(1, 2 * times, 2):
        client.send(head(stream, method), frame(DATA, END_STREAM, stream, body))
        await until(lambda: not client.grpc.http2.output.streams)
    client.grpc.flush()
    return client.transport.take()


@pytest.mark.parametrize("encoded", RANGES.values(), ids=list(RANGES))
async def test_a_range_gets_the_same_response_on_both_paths(encoded):
    async with running_replica() as replica, server_of(replica) as server:
        await response_bytes(server, "KV/Put", encode(PutRequest(key=b"k", value=b"v" * 200)))
        assert replica.v3.store.revisions.revision == 2
        general = GrpcServer(server.methods, server.limits, NoFastPath(FakeMember()))
        expected = await response_bytes(general, "KV/Range", encoded, times=3)
        assert await response_bytes(server, "KV/Range", encoded, times=3) == expected
        general.close()


@pytest.mark.parametrize("reads_on_failure", [False, True])
async def test_a_compare_and_swap_gets_the_same_response_on_both_paths(reads_on_failure):
    txn = encode(swap(b"k", b"v", Compare(key=b"k"), reads_on_failure))

    async def responses(*, fast):
        async with running_replica() as replica, server_of(replica) as server:
            if not fast:
                drop_batch_support(replica)
            # The first Txn creates the key, so the second one fails.
            succeeded = await response_bytes(server, "KV/Txn", txn)
            failed = await response_bytes(server, "KV/Txn", txn)
            assert replica.v3.store.revisions.revision == 2
            return succeeded, failed

    assert await responses(fast=True) == await responses(fast=False)
