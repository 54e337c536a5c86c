"""Checks that one gRPC client cannot use unbounded memory or starve others."""

import itertools
import sys

import pytest

from tests.harness.in_process.v3_api import Client, call, head, message, run_loop
from tests.harness.waiting import until
from vard_http._api.v3.rpc.grpc_call import MAX_FIELDS, MAX_MESSAGES_PER_BURST
from vard_http._api.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES
from vard_http._listener import http2_connection
from vard_http._listener.http2_connection import MAX_UNSENT_BYTES
from vard_http._listener.http2_frames import DATA, MAX_FRAME_BYTES, WINDOW_UPDATE, frame
from vard_http._protobuf.messages import (
    DeleteRangeRequest,
    PutRequest,
    PutResponse,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from vard_http._protobuf.protobuf import DecodeError, decode
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._statemachine.mvcc.validation import check_txn

CREATE_WATCH = message(WatchRequest(create_request=WatchCreateRequest(key=b"a")))


@pytest.fixture
async def client():
    client = Client()
    yield client
    client.close()


async def test_incomplete_requests_stay_within_the_memory_budget():
    client = Client(memory_limit=8 << 20)
    # Each stream announces a message of 1 MiB, and sends only its first frame.
    start = (1 << 20).to_bytes(MESSAGE_PREFIX_BYTES).ljust(MAX_FRAME_BYTES, b"\0")
    for stream in range(1, 2000, 2):
        client.send(head(stream, "KV/Put"), frame(DATA, 0, stream, start))
        await run_loop(3)
        assert client.memory.used_bytes < 5 << 20
    assert b"too many requests" in client.transport.written
    assert not client.transport.closed
    client.close()
    assert client.memory.used_bytes == 0


async def test_memory_is_released_after_the_response(client):
    client.send(call(1, "KV/Put", PutRequest(key=b"a", value=bytes(16_000))))
    assert client.memory.used_bytes > 16_000
    await run_loop(5)
    assert client.memory.used_bytes == 0


async def test_a_burst_of_calls_yields_to_the_event_loop(client, monkeypatch):
    monkeypatch.setattr(http2_connection, "BURST_SECONDS", 0)
    client.send(*(call(2 * n + 1, "KV/Put", PutRequest(key=b"a")) for n in range(1000)))
    assert len(client.grpc.calls) <= 1
    assert not client.transport.reading
    await until(lambda: client.transport.reading)
    await run_loop(3)
    assert client.member.store.revisions.revision == 1001


async def test_a_burst_of_messages_on_one_stream_yields_to_the_event_loop(client, monkeypatch):
    monkeypatch.setattr(http2_connection, "BURST_SECONDS", 0)
    client.send(head(1, "Watch/Watch"))
    client.send(frame(DATA, 0, 1, CREATE_WATCH * 1000))
    assert len(client.member.hub) == MAX_MESSAGES_PER_BURST
    assert not client.transport.reading
    await until(lambda: client.transport.reading)
    assert len(client.member.hub) == 1000


async def test_requests_are_postponed_not_rejected_while_the_window_is_closed(client):
    client.send(call(1, "KV/Put", PutRequest(key=b"a", value=bytes(16_000))))
    await run_loop(5)
    streams = range(3, 2003, 2)
    for stream in streams:
        client.send(call(stream, "KV/Range", RangeRequest(key=b"a", serializable=True)))
    assert client.grpc.http2.output.unsent_bytes < 1.2 * MAX_UNSENT_BYTES
    assert len(client.transport.written) < 100_000
    client.send(frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4)))
    await until(lambda: not client.grpc.calls)
    await until(lambda: len(client.transport.written) > len(streams) * 16_000)


async def test_the_server_stops_reading_from_a_client_that_is_far_behind(client):
    client.grpc.pause_writing()
    assert client.transport.reading, "a large response must not block other calls"
    client.transport.write(bytes(MAX_UNSENT_BYTES + 1))
    client.send(call(1, "KV/Range", RangeRequest(key=b"a")))
    assert not client.transport.reading
    client.grpc.resume_writing()
    assert client.transport.reading


@pytest.mark.parametrize(
    "invalid", [b"\0\0\0\0\1\xff", b"\1\0\0\0\0"], ids=["truncated protobuf", "compressed"]
)
async def test_messages_after_a_rejected_one_are_not_executed(client, invalid):
    client.send(head(1, "Watch/Watch"), frame(DATA, 0, 1, invalid + CREATE_WATCH))
    await run_loop(3)
    assert len(client.member.hub) == 0


@pytest.mark.parametrize(
    "field",
    [
        pytest.param(b"\x12\x00", id="empty operations"),
        pytest.param(b"\x12\x02\x22\x00", id="empty nested transactions"),
        pytest.param(b"\x78\x00", id="unknown fields"),
        pytest.param(b"\x0a\x00", id="empty comparisons"),
    ],
)
def test_decoding_a_megabyte_of_tiny_fields_stops_at_the_limit(field):
    with pytest.raises(DecodeError, match="too many fields"):
        decode(TxnRequest, field * (1_000_000 // len(field)), MAX_FIELDS)


def nested_deletes(widths):
    """Returns nested Txns with `widths` operations at each level, and deletes at the bottom."""
    numbers = itertools.count()

    def operation(remaining):
        if not remaining:
            return RequestOp(request_delete_range=DeleteRangeRequest(key=b"%06d" % next(numbers)))
        branch = [operation(remaining[1:]) for _ in range(remaining[0])]
        return RequestOp(request_txn=TxnRequest(success=branch))

    return operation(widths).request_txn


def count_calls(function, argument):
    """Returns how many calls and returns `function(argument)` causes, including built-ins."""
    events = itertools.count()
    previous = sys.getprofile()
    sys.setprofile(lambda *_: next(events))
    try:
        function(argument)
    finally:
        sys.setprofile(previous)
    return next(events)


def test_validation_does_not_revisit_operations_at_each_nesting_level():
    shallow = count_calls(check_txn, nested_deletes([12, 12, 12]))
    deep = count_calls(check_txn, nested_deletes([1] * 60 + [12, 12, 12]))
    assert deep < 2 * shallow


async def test_a_failure_to_send_an_event_ends_the_watch_but_not_the_write(client, monkeypatch):
    client.send(head(1, "Watch/Watch"), frame(DATA, 0, 1, CREATE_WATCH * 2))
    await until(lambda: len(client.member.hub) == 2)
    monkeypatch.setattr(client.grpc.http2.output, "send_data", None)
    put = encode_command(PutRequest(key=b"a"), 1, "")
    assert isinstance(client.member.applier.apply(1, KIND_V3, put), PutResponse)
    await run_loop(2)
    assert len(client.member.hub) == 0
