"""These tests check that Puts batched in one log entry behave like separate Puts."""

from __future__ import annotations

import random

import msgspec
import pytest

from tests.unit.v3.mvcc.rows import MemoryRows
from tests.unit.v3.mvcc.support import FakeWatchClient, create_watch
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import (
    KIND_ACCESS,
    KIND_PUTS,
    KIND_V3,
    encode_command,
    encode_user_command,
)
from vard_http.v3.mvcc.errors import NO_SPACE
from vard_http.v3.mvcc.put_batches import MAX_PUTS_PER_ENTRY, encode_puts, parse_simple_put
from vard_http.v3.mvcc.revisions import Put
from vard_http.v3.mvcc.watch_stream import WatchStream
from vard_http.v3.pb.messages import AlarmAction, AlarmRequest, AlarmType, PutRequest
from vard_http.v3.pb.messages import LeaseGrantRequest as Grant
from vard_http.v3.pb.protobuf import encode

KEYS = (b"a", b"ab", b"b" * 127, b"c")


def put(request: PutRequest) -> Put:
    """Returns the batched form of a simple Put."""
    parsed = parse_simple_put(encode(request))
    assert parsed is not None
    return "me", *parsed


@pytest.mark.parametrize("seed", range(20))
def test_batched_puts_produce_the_same_rows_and_events_as_single_puts(seed: int) -> None:
    rng = random.Random(seed)
    batched = V3Applier(MemoryRows())
    unbatched = V3Applier(MemoryRows())
    clients = FakeWatchClient(), FakeWatchClient()
    for applier, client in zip((batched, unbatched), clients, strict=True):
        applier.apply(1, KIND_V3, encode_command(Grant(ID=7, TTL=60), 1, ""))
        leased = PutRequest(key=b"a", value=b"1", lease=7)
        applier.apply(2, KIND_V3, encode_command(leased, 1, "me"))
        WatchStream(applier.hub, client, 1 << 20).receive(create_watch(b"a", b"c", prev_kv=True))
    for index in range(3, 20):
        size = rng.choice((1, 127, 128, 16_383))
        puts = [
            PutRequest(key=rng.choice(KEYS), value=rng.randbytes(size))
            for _ in range(rng.randint(1, 5))
        ]
        body = encode_puts([put(request) for request in puts], index)
        batched.check(KIND_PUTS, body)
        first = unbatched.store.revisions.revision + 1
        assert batched.apply(index, KIND_PUTS, body) == list(range(first, first + len(puts)))
        for request in puts:
            unbatched.apply(index, KIND_V3, encode_command(request, index, "me"))
            unbatched.store.applied = 0  # or it would skip the next Put
        unbatched.store.applied = index
    assert list(batched.store.revisions.since(0)) == list(unbatched.store.revisions.since(0))
    assert list(batched.digest())[-1] == list(unbatched.digest())[-1]
    assert clients[0].responses == clients[1].responses
    assert batched.store.leases.find(7).keys == unbatched.store.leases.find(7).keys


@pytest.mark.parametrize(
    "request_",
    [
        PutRequest(value=b"1"),
        PutRequest(key=b"k"),
        PutRequest(key=b"k", value=b"1", lease=7),
        PutRequest(key=b"k", value=b"1", prev_kv=True),
        PutRequest(key=b"k", ignore_value=True),
        PutRequest(key=b"k", value=b"1", ignore_lease=True),
    ],
)
def test_a_put_with_options_or_an_empty_field_is_not_batched(request_: PutRequest) -> None:
    assert parse_simple_put(encode(request_)) is None


@pytest.mark.parametrize("size", [1, 127, 128, 300, 16_383])
@pytest.mark.parametrize("key", [b"k", b"k" * 127])
def test_a_simple_put_is_parsed_without_decoding(key: bytes, size: int) -> None:
    request = PutRequest(key=key, value=b"v" * size)
    assert parse_simple_put(encode(request)) == (key, put(request)[2])


@pytest.mark.parametrize(
    "request_",
    [
        # The key's tag is "\n" and the value's tag is 0x12. These requests are truncated:
        b"",
        b"\n",
        b"\n\x01",
        b"\n\x01k",
        b"\n\x01k\x12",
        b"\n\x01k\x12\x00",  # an empty value
        b"\n\x00\x12\x01v",  # an empty key
        b"\n\x01k\x12\x02v",  # a truncated value
        b"\n\x01k\x12\x01v ",  # the tag of prev_kv without its value
        b"\n\x01k\x12\x01v \x01",  # prev_kv
        b"\n\x01k\x12\x81\x00v",  # a padded value length
        b"\n\x01k\x12\x01v\x12\x01w",  # two values
        b"\n\x01k\x1a\x01v",  # another field instead of the value
        b"\x12\x01v\n\x01k",  # the value before the key
        b"\n\x81\x00k\x12\x01v",  # a padded key length
        b"\n\x01k\x12\x80\x80\x01" + bytes(1 << 14),  # a value of 16 KiB
    ],
    ids=lambda request: request[:12].hex(),
)
def test_an_irregular_encoding_is_left_to_the_general_decoder(request_: bytes) -> None:
    assert parse_simple_put(request_) is None


@pytest.mark.parametrize(
    "puts",
    [
        [],
        # In a KeyValue suffix, "*" is the value's tag and "0" is the lease's tag.
        [("me", b"", b"*\x011")],
        [("me", b"k", b"")],
        [("me", bytes(128), b"*\x011")],
        [("me", bytes(300), b"*\x011")],
        [("me", b"k", b"*\x01")],
        [("me", b"k", b"*\x0112")],
        [("me", b"k", b"*\x81\x001")],
        [("me", b"k", b"*\x00")],
        [("me", b"k", b"0\x07")],
        [("me", b"k", b"*\x0110\x07")],
        [("me", b"k", b"*" + b"\xff" * 11)],
        [("me", b"k", b"*\x011")] * (MAX_PUTS_PER_ENTRY + 1),
    ],
    ids=str,
)
def test_a_malformed_batch_is_rejected_before_it_enters_the_log(puts: list[Put]) -> None:
    with pytest.raises((ValueError, msgspec.MsgspecError)):
        V3Applier(MemoryRows()).check(KIND_PUTS, encode_puts(puts, 1))


def test_an_alarm_rejects_the_whole_batch() -> None:
    applier = V3Applier(MemoryRows())
    alarm = AlarmRequest(action=AlarmAction.ACTIVATE, alarm=AlarmType.NOSPACE)
    applier.apply(1, KIND_ACCESS, encode_user_command("", encode_command(alarm, 1, "")))
    assert applier.apply(2, KIND_PUTS, encode_puts([("me", b"k", b"")], 1)).status == NO_SPACE
    assert applier.store.revisions.revision == 1
