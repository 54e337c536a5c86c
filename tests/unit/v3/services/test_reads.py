"""Ranges of one key that wait for their confirmation, and answers that are kept."""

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
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.rpc.grpc import GrpcServer
from vard_http.v3.services import fastpath

READ = RangeRequest(key=b"k")
LOCAL = RangeRequest(key=b"k", serializable=True)


class Reader(Client):
    """The client of a member whose confirmations come when the test says so."""

    def __init__(self, server: GrpcServer, held: int = 1 << 30) -> None:
        super().__init__(server=server, held=held)
        self.confirmations: list[Callable[[StatusError | None], None]] = []
        server.ranges.confirm = self.confirmations.append  # type: ignore[method-assign, assignment]
        self.stream = -1

    def calls(self, method: str, request: Message, count: int = 1) -> bytes:
        first, self.stream = self.stream + 2, self.stream + 2 * count
        return b"".join(call(n, method, request) for n in range(first, self.stream + 1, 2))

    async def ask(self, method: str, request: Message) -> bytes:
        """What is written until it is answered."""
        self.wire.written = b""
        self.send(self.calls(method, request))
        await until(lambda: not self.grpc.http2.output.streams)
        self.grpc.flush()
        return self.wire.written

    @property
    def unanswered(self) -> int:
        return len(self.grpc.http2.output.streams)


@pytest.fixture
async def node() -> AsyncIterator[ServerReplica]:
    async with running_replica() as running:
        yield running


@pytest.fixture
async def reader(node: ServerReplica) -> AsyncIterator[Reader]:
    """Its key has the value `first`, and it has read that."""
    async with server_of(node) as server:
        reader = Reader(server, held=1 << 20)
        await reader.ask("KV/Put", PutRequest(key=b"k", value=b"first"))
        assert b"first" in await reader.ask("KV/Range", LOCAL)
        yield reader


async def test_those_that_come_together_wait_for_one_confirmation(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", READ, 3), reader.calls("KV/Range", LOCAL))
    assert (reader.unanswered, len(reader.confirmations)) == (3, 1)
    reader.confirmations.pop()(None)
    assert reader.unanswered == reader.grpc.held_bytes == 0


async def test_an_answer_that_is_kept_is_no_confirmation(reader: Reader) -> None:
    for _ in range(2):
        reader.send(reader.calls("KV/Range", READ))
        assert reader.unanswered == 1
        reader.confirmations.pop()(None)


async def test_what_is_written_before_the_confirmation_is_in_the_answer(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", READ))
    reader.send(reader.calls("KV/Put", PutRequest(key=b"k", value=b"second")))
    await until(lambda: reader.unanswered == 1)
    reader.confirmations.pop()(None)
    assert b"second" in reader.wire.written


@pytest.mark.parametrize(
    ("method", "change"),
    [
        ("KV/Put", PutRequest(key=b"k", value=b"second")),
        ("KV/DeleteRange", DeleteRangeRequest(key=b"k")),
    ],
)
async def test_no_answer_outlasts_a_change(reader: Reader, method: str, change: Message) -> None:
    await reader.ask(method, change)
    assert b"first" not in await reader.ask("KV/Range", LOCAL)


async def test_no_answer_outlasts_its_term(reader: Reader, node: ServerReplica) -> None:
    before = reader.server.ranges.range_response(message(LOCAL))
    node.raft.state.current_term += 1
    assert reader.server.ranges.range_response(message(LOCAL)) != before
    node.raft.state.current_term -= 1


async def test_answers_are_kept_up_to_a_number_and_a_size(reader: Reader) -> None:
    ranges = reader.server.ranges
    assert isinstance(ranges, fastpath.FastPath)
    await reader.ask("KV/Put", PutRequest(key=b"k", value=bytes(fastpath.KNOWN_BYTES)))
    await reader.ask("KV/Range", LOCAL)
    assert not ranges._known
    for number in range(fastpath.KNOWN + 1):
        assert ranges.range_response(message(RangeRequest(key=b"%d" % number)))
    assert len(ranges._known) == fastpath.KNOWN


async def test_a_failed_confirmation_is_told_to_each(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", READ, 3))
    reader.confirmations.pop()(LEADER_CHANGED.error())
    assert reader.wire.written.count(b"etcdserver: leader changed") == 3


async def test_a_deadline_ends_its_own_call_only(reader: Reader) -> None:
    block = Encoder(()).encode((*headers("KV/Range"), (b"grpc-timeout", b"1m")))
    hurried = frame(HEADERS, END_HEADERS, 9, block) + frame(DATA, END_STREAM, 9, message(READ))
    reader.send(call(7, "KV/Range", READ), hurried)
    await until(lambda: len(reader.confirmations) == 2)
    assert list(reader.grpc.http2.output.streams) == [7]
    assert b"deadline exceeded" in reader.wire.written
    reader.wire.written = b""
    for confirm in reader.confirmations:
        confirm(None)
    await until(lambda: b"first" in reader.wire.written)


async def test_one_that_was_cancelled_meanwhile_is_sent_nothing(reader: Reader) -> None:
    reader.send(reader.calls("KV/Range", READ), frame(RST_STREAM, 0, reader.stream, bytes(4)))
    reader.wire.written = b""
    reader.confirmations.pop()(None)
    assert reader.wire.written == b""
    assert not reader.grpc.calls


async def test_reads_that_wait_take_no_more_memory_than_all_clients_may(reader: Reader) -> None:
    while not reader.wire.closed:
        reader.send(reader.calls("KV/Range", READ), frame(RST_STREAM, 0, reader.stream, bytes(4)))
        assert len(reader.confirmations) < 600
    reader.grpc.connection_lost(None)
    assert reader.grpc.held_bytes == 0


async def test_a_client_that_gives_up_its_table_is_sent_whole_fields(reader: Reader) -> None:
    assert b"grpc-status" not in await reader.ask("KV/Range", LOCAL)
    reader.send(frame(SETTINGS, 0, 0, b"\0\1" + bytes(4)))
    assert b"grpc-status" in await reader.ask("KV/Range", LOCAL)


async def test_each_is_counted_once(reader: Reader, node: ServerReplica) -> None:
    await reader.ask("KV/Range", LOCAL)
    counted = reader.server.counters[b"/etcdserverpb.KV/Range"]
    assert counted.started == counted.handled[0] == node.v3.store.counters.ranges == 2
    assert counted.received_bytes == 2 * len(message(LOCAL)[5:])
