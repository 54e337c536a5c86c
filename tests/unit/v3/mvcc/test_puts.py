"""Puts that share an entry of the log are what they would be one after the other."""

from __future__ import annotations

import random

import msgspec
import pytest

from tests.unit.v3.mvcc.rows import MemoryRows
from tests.unit.v3.mvcc.test_watches import Client, create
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
    found = parse_simple_put(encode(request))
    assert found is not None
    return "me", *found


@pytest.mark.parametrize("seed", range(20))
def test_each_gets_a_revision_and_rows_as_if_it_had_come_alone(seed: int) -> None:
    chance = random.Random(seed)
    together, alone = V3Applier(MemoryRows()), V3Applier(MemoryRows())
    clients = Client(), Client()
    for part, client in zip((together, alone), clients, strict=True):
        part.apply(1, KIND_V3, encode_command(Grant(ID=7, TTL=60), 1, ""))
        leased = PutRequest(key=b"a", value=b"1", lease=7)
        part.apply(2, KIND_V3, encode_command(leased, 1, "me"))
        WatchStream(part.hub, client, 1 << 20).receive(create(b"a", b"c", prev_kv=True))
    for index in range(3, 20):
        size = chance.choice((1, 127, 128, 16_383))
        puts = [
            PutRequest(key=chance.choice(KEYS), value=chance.randbytes(size))
            for _ in range(chance.randint(1, 5))
        ]
        body = encode_puts([put(one) for one in puts], index)
        together.check(KIND_PUTS, body)
        first = alone.store.revisions.revision + 1
        assert together.apply(index, KIND_PUTS, body) == list(range(first, first + len(puts)))
        for one in puts:
            alone.apply(index, KIND_V3, encode_command(one, index, "me"))
            alone.store.applied = 0  # else it would pass over the next one
        alone.store.applied = index
    assert list(together.store.revisions.since(0)) == list(alone.store.revisions.since(0))
    assert list(together.digest())[-1] == list(alone.digest())[-1]
    assert clients[0].responses == clients[1].responses
    assert together.store.leases.find(7).keys == alone.store.leases.find(7).keys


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
def test_whoever_wants_more_than_a_value_has_an_entry_alone(request_: PutRequest) -> None:
    assert parse_simple_put(encode(request_)) is None


@pytest.mark.parametrize("size", [1, 127, 128, 300, 16_383])
@pytest.mark.parametrize("key", [b"k", b"k" * 127])
def test_the_usual_request_is_read_as_it_came(key: bytes, size: int) -> None:
    request = PutRequest(key=key, value=b"v" * size)
    assert parse_simple_put(encode(request)) == (key, put(request)[2])


@pytest.mark.parametrize(
    "request_",
    [
        b"",
        b"\n",
        b"\n\x01",
        b"\n\x01k",
        b"\n\x01k\x12",
        b"\n\x01k\x12\x00",
        b"\n\x00\x12\x01v",
        b"\n\x01k\x12\x02v",
        b"\n\x01k\x12\x01v ",
        b"\n\x01k\x12\x01v \x01",
        b"\n\x01k\x12\x81\x00v",
        b"\n\x01k\x12\x01v\x12\x01w",
        b"\n\x01k\x1a\x01v",
        b"\x12\x01v\n\x01k",
        b"\n\x81\x00k\x12\x01v",
        b"\n\x01k\x12\x80\x80\x01" + bytes(1 << 14),
    ],
    ids=lambda request: request[:12].hex(),
)
def test_any_other_request_is_decoded(request_: bytes) -> None:
    assert parse_simple_put(request_) is None


@pytest.mark.parametrize(
    "puts",
    [
        [],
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
def test_what_no_member_proposes_does_not_get_into_the_log(puts: list[Put]) -> None:
    with pytest.raises((ValueError, msgspec.MsgspecError)):
        V3Applier(MemoryRows()).check(KIND_PUTS, encode_puts(puts, 1))


def test_an_alarm_refuses_all_of_them() -> None:
    part = V3Applier(MemoryRows())
    alarm = AlarmRequest(action=AlarmAction.ACTIVATE, alarm=AlarmType.NOSPACE)
    part.apply(1, KIND_ACCESS, encode_user_command("", encode_command(alarm, 1, "")))
    assert part.apply(2, KIND_PUTS, encode_puts([("me", b"k", b"")], 1)).status == NO_SPACE
    assert part.store.revisions.revision == 1
