"""The short way gives the bytes that the services give."""

import pytest

from tests.unit.httpapi.support import running_replica
from tests.unit.replica.support import until
from tests.unit.v3.mvcc.support import swap
from tests.unit.v3.services.test_batching import forget_puts
from tests.unit.v3.support import Client, FakeMember, NoFastPath, headers, server_of
from vard_http.net.hpack import Encoder
from vard_http.net.http2_frames import DATA, END_HEADERS, END_STREAM, HEADERS, frame
from vard_http.v3.pb.messages import Compare, PutRequest, RangeRequest
from vard_http.v3.pb.protobuf import encode
from vard_http.v3.rpc.grpc import GrpcServer

RANGES = {
    "linearizable": encode(RangeRequest(key=b"k")),
    "serializable": encode(RangeRequest(key=b"k", serializable=True)),
    "a missing key": encode(RangeRequest(key=b"missing")),
    "a key that ends like an option": encode(RangeRequest(key=b"k8\x01")),
    "a long key": encode(RangeRequest(key=b"k" * 128)),
    "one more option": encode(RangeRequest(key=b"k", serializable=True, keys_only=True)),
    "not serializable, and says so": b"\n\x01k8\0",
    "the option twice": b"\n\x01k8\x018\x01",
    "nothing": b"",
    "an empty key": b"\n\0",
    "cut short": b"\n\x05k",
}


async def answered(server: GrpcServer, method: str, request: bytes, times: int = 1) -> bytes:
    """All that a new client is sent; its first answer has fields that later ones refer to."""
    client = Client(server=server)
    block = Encoder(()).encode(tuple(headers(method)))
    body = len(request).to_bytes(5) + request
    for stream in range(1, 2 * times, 2):
        client.send(
            frame(HEADERS, END_HEADERS, stream, block), frame(DATA, END_STREAM, stream, body)
        )
        await until(lambda: not client.grpc.http2.output.streams)
    client.grpc.flush()
    return client.wire.written


@pytest.mark.parametrize("asked", RANGES.values(), ids=list(RANGES))
async def test_a_range_is_answered_as_the_services_answer_it(asked: bytes) -> None:
    async with running_replica() as node, server_of(node) as server:
        await answered(server, "KV/Put", encode(PutRequest(key=b"k", value=b"v" * 200)))
        assert node.v3.store.revisions.revision == 2
        slow = GrpcServer(server.methods, server.limits, NoFastPath(FakeMember()))
        expected = await answered(slow, "KV/Range", asked, times=3)
        assert await answered(server, "KV/Range", asked, times=3) == expected
        slow.close()


@pytest.mark.parametrize("reads", [False, True])
async def test_a_swap_is_answered_as_any_transaction_is(reads: bool) -> None:
    """The first one creates its key, so the second one fails."""
    asked, answers = encode(swap(b"k", b"v", Compare(key=b"k"), reads)), []
    for short in (True, False):
        async with running_replica() as node, server_of(node) as server:
            if not short:
                forget_puts(node)
            answers.append([await answered(server, "KV/Txn", asked) for _ in range(2)])
            assert node.v3.store.revisions.revision == 2
    assert answers[0] == answers[1]
