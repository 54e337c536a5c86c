"""These tests cover single-key Ranges on the fast path: confirmation and the response cache."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable

import pytest

from tests.unit.httpapi.support import running_replica
from tests.unit.replica.support import until
from tests.unit.v3.support import Client, call, headers, message, server_of
from vard_http.net.hpack import Encoder
from vard_http.net.http2_frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RST_STREAM,
    SETTINGS,
    frame,
)
from vard_http.replica import ServerReplica
from vard_http.v3.mvcc.errors import LEADER_CHANGED, StatusError
from vard_http.v3.pb.messages import DeleteRangeRequest, PutRequest, RangeRequest
from vard_http.v3.pb.protobuf import Message, encode
from vard_http.v3.rpc.grpc import GrpcServer
from vard_http.v3.services import fastpath

LINEARIZABLE = RangeRequest(key=b"k")
SERIALIZABLE = RangeRequest(key=b"k", serializable=True)


class Reader(Client):
    """Is a client whose linearizable reads are confirmed only when the test calls back."""

    def __init__(self, server: GrpcServer, memory_limit: int = 1 << 30) -> None:
        super().__init__(server=server, memory_limit=memory_limit)
        self.confirmations: list[Callable[[StatusError | None], None]] = []
        server.ranges.confirm = self.confirmations.append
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

    @property
    def open_streams(self) -> int:
        return len(self.grpc.http2.output.streams)


@pytest.fixture
async def replica() -> AsyncIterator[ServerReplica]:
    async with running_replica() as running:
        yield running


@pytest.fixture
async def reader(replica: ServerReplica) -> AsyncIterator[Reader]:
    """Yields a client that has set the key to "first" and read it, which fills the cache."""
    async with server_of(replica) as server:
        reader = Reader(server, memory_limit=1 << 20)
        await reader.round_trip("KV/Put", PutRequest(key=b"k", value=b"first"))
        assert b"first" in await reader.round_trip("KV/Range", SERIALIZABLE)
        yield reader


async def test_ranges_that_arrive_together_share_one_confirmation(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", LINEARIZABLE, 3), reader.calls("KV/Range", SERIALIZABLE))
    assert (reader.open_streams, len(reader.confirmations)) == (3, 1)
    reader.confirmations.pop()(None)
    assert reader.open_streams == reader.grpc.held_bytes == 0


async def test_a_cached_response_still_needs_a_confirmation(reader: Reader) -> None:
    for _ in range(2):
        reader.send(reader.calls("KV/Range", LINEARIZABLE))
        assert reader.open_streams == 1
        reader.confirmations.pop()(None)


async def test_a_write_before_the_confirmation_is_in_the_response(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", LINEARIZABLE))
    reader.send(reader.calls("KV/Put", PutRequest(key=b"k", value=b"second")))
    await until(lambda: reader.open_streams == 1)
    reader.confirmations.pop()(None)
    assert b"second" in reader.transport.written


@pytest.mark.parametrize(
    ("method", "change"),
    [
        ("KV/Put", PutRequest(key=b"k", value=b"second")),
        ("KV/DeleteRange", DeleteRangeRequest(key=b"k")),
    ],
)
async def test_a_write_invalidates_the_cache(reader: Reader, method: str, change: Message) -> None:
    await reader.round_trip(method, change)
    assert b"first" not in await reader.round_trip("KV/Range", SERIALIZABLE)


async def test_a_new_term_invalidates_the_cache(reader: Reader, replica: ServerReplica) -> None:
    before = reader.server.ranges.range_response(message(SERIALIZABLE))
    replica.raft.state.current_term += 1
    assert reader.server.ranges.range_response(message(SERIALIZABLE)) != before
    replica.raft.state.current_term -= 1


async def test_the_cache_limits_the_number_and_size_of_responses(reader: Reader) -> None:
    ranges = reader.server.ranges
    assert isinstance(ranges, fastpath.FastPath)
    await reader.round_trip(
        "KV/Put", PutRequest(key=b"k", value=bytes(fastpath.MAX_CACHED_RESPONSE_BYTES))
    )
    await reader.round_trip("KV/Range", SERIALIZABLE)
    assert not ranges._range_cache
    for number in range(fastpath.RANGE_CACHE_ENTRIES + 1):
        assert ranges.range_response(message(RangeRequest(key=b"%d" % number)))
    assert len(ranges._range_cache) == fastpath.RANGE_CACHE_ENTRIES


async def test_a_failed_confirmation_fails_every_range_of_the_batch(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", LINEARIZABLE, 3))
    reader.confirmations.pop()(LEADER_CHANGED.error())
    assert reader.transport.written.count(b"etcdserver: leader changed") == 3


async def test_a_deadline_ends_its_own_call_only(reader: Reader, replica: ServerReplica) -> None:
    # The other Range starts over on the general path, whose confirmation is held back too.
    replica.read = reader.confirmations.append
    block = Encoder(()).encode((*headers("KV/Range"), (b"grpc-timeout", b"1m")))
    with_deadline = frame(HEADERS, END_HEADERS, 9, block) + frame(
        DATA, END_STREAM, 9, message(LINEARIZABLE)
    )
    reader.send(call(7, "KV/Range", LINEARIZABLE), with_deadline)
    await until(lambda: len(reader.confirmations) == 2)
    assert list(reader.grpc.http2.output.streams) == [7]
    assert b"deadline exceeded" in reader.transport.written
    reader.transport.take()
    for confirm in reader.confirmations:
        confirm(None)
    await until(lambda: b"first" in reader.transport.written)


async def test_a_range_cancelled_before_its_confirmation_gets_no_response(reader: Reader) -> None:
    reader.send(
        reader.calls("KV/Range", LINEARIZABLE), frame(RST_STREAM, 0, reader.stream, bytes(4))
    )
    reader.transport.take()
    reader.confirmations.pop()(None)
    assert reader.transport.written == b""
    assert not reader.grpc.calls


async def test_unconfirmed_ranges_stay_within_the_memory_budget(reader: Reader) -> None:
    while not reader.transport.closed:
        reader.send(
            reader.calls("KV/Range", LINEARIZABLE), frame(RST_STREAM, 0, reader.stream, bytes(4))
        )
        assert len(reader.confirmations) < 600
    reader.grpc.connection_lost(None)
    assert reader.grpc.held_bytes == 0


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
    assert counters.started == counters.handled[0] == replica.v3.store.counters.ranges == 2
    assert counters.received_bytes == 2 * len(encode(SERIALIZABLE))
