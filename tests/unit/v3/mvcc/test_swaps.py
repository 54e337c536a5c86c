"""Swaps that share an entry of the log are what they would be as transactions, one by one."""

import random

import pytest
from msgspec.structs import replace

from tests.simulation.nodes.oracle import batch_response
from tests.unit.v3.mvcc.outcomes import finished
from tests.unit.v3.mvcc.rows import MemoryRows
from tests.unit.v3.mvcc.test_watches import Client, create
from vard_http.v3.mvcc import commands, put_batches
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.watch_stream import WatchStream
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import Message, decode, encode

KEYS = (b"a", b"ab", b"b" * 100)


def swap(key: bytes, value: bytes, compare: pb.Compare, reads: bool) -> pb.TxnRequest:
    put = pb.RequestOp(request_put=pb.PutRequest(key=key, value=value))
    read = [pb.RequestOp(request_range=pb.RangeRequest(key=key))] if reads else []
    return pb.TxnRequest(compare=[compare], success=[put], failure=read)


def any_swap(chance: random.Random) -> pb.TxnRequest:
    compare = pb.Compare(key=chance.choice(KEYS), result=chance.randrange(5))
    compare.target = chance.randrange(5)
    operand = ("version", "create_revision", "mod_revision", "value", "lease")[compare.target]
    setattr(compare, operand, b"v" if operand == "value" else chance.randrange(8))
    value = b"v" * chance.choice((1, 120, 300))
    return swap(chance.choice(KEYS), value, compare, chance.random() < 0.5)


@pytest.mark.parametrize("seed", range(20))
def test_answers_rows_and_events_are_those_of_transactions(seed: int) -> None:
    chance = random.Random(seed)
    together, alone = V3Applier(MemoryRows()), V3Applier(MemoryRows())
    clients = Client(), Client()
    for part, client in zip((together, alone), clients, strict=True):
        WatchStream(part.hub, client, 1 << 20).receive(create(b"a", b"c", prev_kv=True))
    puts, conditions, expected = [], {}, []
    for place in range(30):
        request: Message = pb.PutRequest(key=chance.choice(KEYS), value=b"plain")
        put = encode(request)
        if chance.random() < 0.8:
            request = any_swap(chance)
            (compare,) = request.compare
            put = encode(request.success[0].request_put)
            conditions[place] = compare, bool(request.failure)
            # Only the logs of 0.4 and 0.5 have swaps that compare a value.
            found = None if compare.target == pb.CompareTarget.VALUE else (put, conditions[place])
            assert put_batches.parse_swap(encode(request)) == found
        puts.append((f"{place}", *(put_batches.parse_simple_put(put) or pytest.fail("no Put"))))
        body = commands.encode_command(request, 1, f"{place}")
        expected.append(finished(alone.apply(place + 1, commands.KIND_V3, body)))
    shared = put_batches.encode_puts(puts, 1, conditions)
    together.check(commands.KIND_SWAPS, shared)
    outcomes = finished(together.apply(1, commands.KIND_SWAPS, shared))
    assert isinstance(outcomes, list)
    assert [
        batch_response(one, swap=at in conditions) for at, one in enumerate(outcomes)
    ] == expected
    assert list(together.store.revisions.since(0)) == list(alone.store.revisions.since(0))
    assert together.store.counters == alone.store.counters
    assert clients[0].responses == clients[1].responses


USUAL = swap(b"k", b"v", pb.Compare(key=b"k"), True)
OTHERS = {
    "no compare": replace(USUAL, compare=[]),
    "two compares": replace(USUAL, compare=[*USUAL.compare] * 2),
    "a compare without a key": replace(USUAL, compare=[pb.Compare()]),
    "a compare of a range": replace(USUAL, compare=[pb.Compare(key=b"k", range_end=b"l")]),
    "two Puts": replace(USUAL, success=[*USUAL.success] * 2),
    "no Put": replace(USUAL, success=USUAL.failure),
    "a Put otherwise": replace(USUAL, failure=USUAL.success),
    "another key otherwise": replace(USUAL, failure=swap(b"l", b"", pb.Compare(), True).failure),
}


@pytest.mark.parametrize("other", OTHERS.values(), ids=list(OTHERS))
def test_other_transactions_are_no_swaps(other: pb.TxnRequest) -> None:
    assert put_batches.parse_swap(encode(other)) is None


def test_whatever_is_taken_for_a_swap_is_that_swap_to_the_decoder() -> None:
    whole, taken = encode(USUAL), 0
    places = range(len(whole))
    changed = [b"%b%c%b" % (whole[:at], to, whole[at + 1 :]) for at in places for to in range(256)]
    for data in (*changed, *(whole[:at] for at in places)):
        if (found := put_batches.parse_swap(data)) and put_batches.parse_simple_put(found[0]):
            put, taken = decode(pb.PutRequest, found[0]), taken + 1
            assert encode(decode(pb.TxnRequest, data)) == encode(
                swap(put.key, put.value, *found[1])
            )
    assert taken > 500


@pytest.mark.parametrize(("kind", "end"), [(commands.KIND_PUTS, b""), (commands.KIND_SWAPS, b"\0")])
def test_a_condition_that_no_member_proposes_is_refused(kind: str, end: bytes) -> None:
    condition = pb.Compare(key=b"k", range_end=end), False
    body = put_batches.encode_puts([("me", b"k", b"*\x011")], 1, {0: condition})
    with pytest.raises(ValueError, match="a condition that is not allowed"):
        V3Applier(MemoryRows()).check(kind, body)
