"""Tests of single-key Ranges over gRPC, from their confirmation to the response."""

from collections.abc import AsyncIterator

import pytest

from tests.harness.in_process.http_api import running_replica
from tests.harness.in_process.v3_api import Client, call, headers, message, server_of
from tests.harness.waiting import until
from vard_http._api.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http._listener.hpack import Encoder
from vard_http._listener.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RST_STREAM,
    SETTINGS,
    frame,
)
from vard_http._protobuf.messages import PutRequest, RangeRequest
from vard_http._protobuf.protobuf import Message, encode
from vard_http._replica import ServerReplica
from vard_http._replica.requests.reads import ReadCallback
from vard_http._statemachine.mvcc.errors import INVALID_ARGUMENT

LINEARIZABLE = RangeRequest(key=b"k")
SERIALIZABLE = RangeRequest(key=b"k", serializable=True)


class Reader(Client):
    """Is a client whose linearizable reads are confirmed only when the test calls back."""

    def __init__(self, server: GrpcServer, replica: ServerReplica) -> None:
        super().__init__(server=server)
        self.confirmations: list[ReadCallback] = []
        self.real_read = replica.requests.read
        replica.requests.read = lambda done, **_: self.confirmations.append(done)
        self.stream = -1

    def calls(self, method: str, request: Message, count: int = 1) -> bytes:
        """Returns the frames of `count` calls on new streams."""
        first = self.stream + 2
        self.stream += 2 * count
        return b"".join(call(n, method, request) for n in range(first, self.stream + 1, 2))

    async def round_trip(self, method: str, request: Message) -> bytes:
        """Makes a call, and returns what the server writes until it has responded."""
        self.transport.take()
        self.send(self.calls(method, request))
        await until(lambda: not self.grpc.http2.output.streams)
        self.grpc.flush()
        return self.transport.take()

    def confirm(self) -> None:
        """Confirms all reads so far, and lets the server write its responses."""
        while self.confirmations:
            self.confirmations.pop(0)(None)
        self.grpc.flush()

    @property
    def open_streams(self) -> int:
        return len(self.grpc.http2.output.streams)


@pytest.fixture
async def replica() -> AsyncIterator[ServerReplica]:
    async with running_replica() as running:
        yield running


@pytest.fixture
async def reader(replica: ServerReplica) -> AsyncIterator[Reader]:
    """Yields a client that has set the key to "first" and read it."""
    async with server_of(replica) as server:
        reader = Reader(server, replica)
        await reader.round_trip("KV/Put", PutRequest(key=b"k", value=b"first"))
        assert b"first" in await reader.round_trip("KV/Range", SERIALIZABLE)
        yield reader


async def test_the_observer_learns_of_each_call_when_it_ends(reader: Reader) -> None:
    ended = []
    server = GrpcServer(
        reader.server.methods,
        GrpcLimits(),
        lambda path: lambda call, code, _: ended.append((path, call, code)),
    )
    client = Client(server=server)
    client.send(call(1, "KV/Range", SERIALIZABLE), call(3, "KV/Put", PutRequest()))
    client.close()
    (path, read, code), (_, _, failure_code) = ended
    assert (path, code, failure_code) == (b"/etcdserverpb.KV/Range", 0, INVALID_ARGUMENT)
    trace = read.trace
    assert (trace.request, trace.request_bytes) == (SERIALIZABLE, len(encode(SERIALIZABLE)))
    assert trace.response_bytes > len(b"first")
    assert 0 < trace.started_at <= trace.decided_at <= trace.responded_at


async def test_a_write_before_the_confirmation_is_in_the_response(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", LINEARIZABLE))
    reader.send(reader.calls("KV/Put", PutRequest(key=b"k", value=b"second")))
    await until(lambda: reader.open_streams == 1)
    reader.confirm()
    assert b"second" in reader.transport.written


async def test_a_leader_change_fails_every_unconfirmed_range(
    reader: Reader, replica: ServerReplica
) -> None:
    replica.requests.read = reader.real_read
    reader.send(reader.calls("KV/Range", LINEARIZABLE, 3))
    v2_errors = []
    replica.requests.read(v2_errors.append)
    replica.leadership.record_change()
    await replica.requests.read_barrier()
    assert v2_errors == [None]
    reader.confirm()
    assert reader.transport.written.count(b"etcdserver: leader changed") == 3


async def test_a_deadline_ends_its_own_call_only(reader: Reader) -> None:
    block = Encoder(()).encode((*headers("KV/Range"), (b"grpc-timeout", b"1m")))
    with_deadline = frame(HEADERS, END_HEADERS, 9, block) + frame(
        DATA, END_STREAM, 9, message(LINEARIZABLE)
    )
    reader.send(call(7, "KV/Range", LINEARIZABLE), with_deadline)
    await until(lambda: b"deadline exceeded" in reader.transport.written)
    assert list(reader.grpc.http2.output.streams) == [7]
    reader.confirm()
    assert b"first" in reader.transport.written


async def test_a_range_cancelled_before_its_confirmation_gets_no_response(reader: Reader) -> None:
    reader.send(
        reader.calls("KV/Range", LINEARIZABLE), frame(RST_STREAM, 0, reader.stream, bytes(4))
    )
    reader.transport.take()
    reader.confirm()
    assert reader.transport.written == b""
    assert not reader.grpc.calls


async def test_a_client_that_disables_the_hpack_table_gets_literal_headers(reader: Reader) -> None:
    assert b"grpc-status" not in await reader.round_trip("KV/Range", SERIALIZABLE)
    header_table_size = (1).to_bytes(2)
    reader.send(frame(SETTINGS, 0, 0, header_table_size + (0).to_bytes(4)))
    assert b"grpc-status" in await reader.round_trip("KV/Range", SERIALIZABLE)


async def test_each_range_is_counted_once_in_the_metrics(
    reader: Reader, replica: ServerReplica
) -> None:
    await reader.round_trip("KV/Range", SERIALIZABLE)
    counters = reader.server.counters[b"/etcdserverpb.KV/Range"]
    assert (
        counters.started["unknown"] == counters.handled[0] == replica.v3.store.counters.ranges == 2
    )
    assert counters.received_bytes == 2 * len(encode(SERIALIZABLE))
