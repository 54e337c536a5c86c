"""gRPC clients that take all they can get: it is bounded, and others have their turns."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable

import pytest

from tests.unit.v3.support import Client, call, head, message
from vard_http.net.http2_frames import DATA, MAX_FRAME_BYTES, WINDOW_UPDATE, frame
from vard_http.v3.mvcc.commands import KIND_V3, encode_command
from vard_http.v3.mvcc.validation import check_txn
from vard_http.v3.pb.messages import (
    DeleteRangeRequest,
    PutRequest,
    PutResponse,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from vard_http.v3.pb.protobuf import DecodeError, decode
from vard_http.v3.rpc import grpc_connection
from vard_http.v3.rpc.grpc_call import MAX_MESSAGES_PER_BURST
from vard_http.v3.rpc.grpc_connection import MAX_UNSENT_BYTES

Story = Callable[[], Awaitable[None]]


def run(story: Story) -> None:
    async def whole() -> None:
        async with asyncio.timeout(30):
            await story()

    asyncio.run(whole())


async def turns(number: int) -> None:
    for _ in range(number):
        await asyncio.sleep(0)


def test_bodies_that_never_end_take_no_more_memory_than_all_clients_may() -> None:
    async def story() -> None:
        client = Client(held=8 << 20)
        part = b"\0" + (1 << 20).to_bytes(4, "big") + bytes(MAX_FRAME_BYTES - 5)
        for stream in range(1, 2000, 2):
            client.send(head(stream, "KV/Put"), frame(DATA, 0, stream, part))
            await turns(3)
            assert client.crowd.memory.used_bytes < 5 << 20
        assert b"too many requests" in client.wire.written
        assert not client.wire.closed
        client.close()
        assert client.crowd.memory.used_bytes == 0

    run(story)


def test_a_client_that_was_answered_holds_nothing() -> None:
    async def story() -> None:
        client = Client()
        client.send(call(1, "KV/Put", PutRequest(key=b"a", value=bytes(16_000))))
        assert client.crowd.memory.used_bytes > 16_000
        await turns(5)
        assert client.crowd.memory.used_bytes == 0
        client.close()

    run(story)


def test_many_requests_at_once_leave_others_their_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        client = Client()
        client.send(*(call(2 * n + 1, "KV/Put", PutRequest(key=b"a")) for n in range(1000)))
        assert len(client.grpc.calls) <= 1
        assert not client.wire.reads
        while not client.wire.reads:
            await turns(1)
        await turns(3)
        assert client.member.store.revisions.revision == 1001
        client.close()

    monkeypatch.setattr(grpc_connection, "BURST_SECONDS", 0)
    run(story)


def test_many_messages_of_one_stream_leave_others_their_turns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story() -> None:
        client = Client()
        create = message(WatchRequest(create_request=WatchCreateRequest(key=b"a")))
        client.send(head(1, "Watch/Watch"))
        client.send(frame(DATA, 0, 1, create * 1000))
        assert len(client.member.hub) == MAX_MESSAGES_PER_BURST
        assert not client.wire.reads
        while not client.wire.reads:
            await turns(1)
        assert len(client.member.hub) == 1000
        client.close()

    monkeypatch.setattr(grpc_connection, "BURST_SECONDS", 0)
    run(story)


def test_requests_wait_while_their_client_takes_no_answers_and_none_is_refused() -> None:
    async def story() -> None:
        client = Client()
        client.send(call(1, "KV/Put", PutRequest(key=b"a", value=bytes(16_000))))
        await turns(5)
        asked = RangeRequest(key=b"a", serializable=True)
        streams = range(3, 2003, 2)
        for stream in streams:
            client.send(call(stream, "KV/Range", asked))
        assert client.grpc.http2.output.unsent_bytes < 1.2 * MAX_UNSENT_BYTES
        assert len(client.wire.written) < 100_000
        credit = (1 << 30).to_bytes(4, "big")
        client.send(frame(WINDOW_UPDATE, 0, 0, credit))
        await turns(5)
        assert not client.grpc.calls
        assert len(client.wire.written) > len(streams) * 16_000
        client.close()

    run(story)


def test_a_client_that_is_far_behind_with_reading_is_not_read_from() -> None:
    async def story() -> None:
        client = Client()
        client.grpc.pause_writing()
        assert client.wire.reads, "a large response must not keep other calls out"
        client.wire.written = bytes(MAX_UNSENT_BYTES + 1)
        client.send(call(1, "KV/Range", RangeRequest(key=b"a")))
        assert not client.wire.reads
        client.grpc.resume_writing()
        assert client.wire.reads
        client.close()

    run(story)


@pytest.mark.parametrize("wrong", [b"\0\0\0\0\1\xff", b"\1\0\0\0\0"])
def test_nothing_behind_a_refused_message_is_carried_out(wrong: bytes) -> None:
    async def story() -> None:
        client = Client()
        create = message(WatchRequest(create_request=WatchCreateRequest(key=b"a")))
        client.send(head(1, "Watch/Watch"), frame(DATA, 0, 1, wrong + create))
        await turns(3)
        assert len(client.member.hub) == 0
        client.close()

    run(story)


@pytest.mark.parametrize(
    "request_bytes",
    [b"\x12\x00", b"\x12\x02\x22\x00", b"\x78\x00", b"\x0a\x00"],
    ids=["operations", "transactions", "unknown fields", "the same field"],
)
def test_a_message_of_a_million_tiny_fields_is_refused_half_way(request_bytes: bytes) -> None:
    with pytest.raises(DecodeError, match="too many fields"):
        decode(TxnRequest, request_bytes * (1_000_000 // len(request_bytes)))


def test_what_is_far_within_a_transaction_is_not_looked_at_once_a_level() -> None:
    number = itertools.count()

    def within(widths: list[int]) -> RequestOp:
        if not widths:
            key = b"%06d" % next(number)
            return RequestOp(request_delete_range=DeleteRangeRequest(key=key))
        branch = [within(widths[1:]) for _ in range(widths[0])]
        return RequestOp(request_txn=TxnRequest(success=branch))

    request = within([1] * 60 + [22, 22, 22]).request_txn
    assert request is not None
    began = time.process_time()
    check_txn(request)
    assert time.process_time() - began < 0.3


def test_a_watch_that_cannot_be_told_ends_and_the_write_does_not_fail(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story() -> None:
        client = Client()
        create = message(WatchRequest(create_request=WatchCreateRequest(key=b"a")))
        client.send(head(1, "Watch/Watch"), frame(DATA, 0, 1, create * 2))
        monkeypatch.setattr(client.grpc.http2.output, "send_data", None)
        changes = client.member.part.apply(1, KIND_V3, encode_command(PutRequest(key=b"a"), 1, ""))
        assert isinstance(changes, PutResponse)
        await turns(2)
        assert len(client.member.hub) == 0
        client.close()

    run(story)
