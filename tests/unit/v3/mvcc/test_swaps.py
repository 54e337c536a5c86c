"""These tests check that compare-and-swap Txns batched in one entry behave like separate Txns."""

import random

import pytest
from msgspec.structs import replace

from tests.simulation.nodes.oracle import batch_response
from tests.unit.v3.mvcc.outcomes import finished
from tests.unit.v3.mvcc.rows import MemoryRows
from tests.unit.v3.mvcc.support import FakeWatchClient, create_watch, swap
from vard_http.v3.mvcc import commands, put_batches
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.watch_stream import WatchStream
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import Message, decode, encode

KEYS = (b"a", b"ab", b"b" * 100)


def random_swap(rng: random.Random) -> pb.TxnRequest:
    compare = pb.Compare(key=rng.choice(KEYS), result=rng.randrange(5))
    compare.target = rng.randrange(5)
    operand = ("version", "create_revision", "mod_revision", "value", "lease")[compare.target]
    setattr(compare, operand, b"v" if operand == "value" else rng.randrange(8))
    value = b"v" * rng.choice((1, 120, 300))
    return swap(rng.choice(KEYS), value, compare, rng.random() < 0.5)


@pytest.mark.parametrize("seed", range(20))
def test_batched_swaps_produce_the_same_responses_rows_and_events_as_txns(seed: int) -> None:
    rng = random.Random(seed)
    batched = V3Applier(MemoryRows())
    unbatched = V3Applier(MemoryRows())
    clients = FakeWatchClient(), FakeWatchClient()
    for applier, client in zip((batched, unbatched), clients, strict=True):
        WatchStream(applier.hub, client, 1 << 20).receive(create_watch(b"a", b"c", prev_kv=True))
    puts = []
    conditions = {}
    expected = []
    for place in range(30):
        request: Message = pb.PutRequest(key=rng.choice(KEYS), value=b"plain")
        put = encode(request)
        if rng.random() < 0.8:
            request = random_swap(rng)
            (compare,) = request.compare
            put = encode(request.success[0].request_put)
            conditions[place] = compare, bool(request.failure)
            # Only the logs of 0.4 and 0.5 have swaps that compare a value.
            parsed = None if compare.target == pb.CompareTarget.VALUE else (put, conditions[place])
            assert put_batches.parse_swap(encode(request)) == parsed
        puts.append((f"{place}", *(put_batches.parse_simple_put(put) or pytest.fail("no Put"))))
        body = commands.encode_command(request, 1, f"{place}")
        expected.append(finished(unbatched.apply(place + 1, commands.KIND_V3, body)))
    shared = put_batches.encode_puts(puts, 1, conditions)
    batched.check(commands.KIND_SWAPS, shared)
    outcomes = finished(batched.apply(1, commands.KIND_SWAPS, shared))
    assert isinstance(outcomes, list)
    assert [
        batch_response(outcome, swap=at in conditions) for at, outcome in enumerate(outcomes)
    ] == expected
    assert list(batched.store.revisions.since(0)) == list(unbatched.store.revisions.since(0))
    assert batched.store.counters == unbatched.store.counters
    assert clients[0].responses == clients[1].responses


SWAP = swap(b"k", b"v", pb.Compare(key=b"k"), True)
OTHERS = {
    "no compare": replace(SWAP, compare=[]),
    "two compares": replace(SWAP, compare=[*SWAP.compare] * 2),
    "a compare without a key": replace(SWAP, compare=[pb.Compare()]),
    "a compare of a range": replace(SWAP, compare=[pb.Compare(key=b"k", range_end=b"l")]),
    "two Puts": replace(SWAP, success=[*SWAP.success] * 2),
    "no Put": replace(SWAP, success=SWAP.failure),
    "a Put on failure": replace(SWAP, failure=SWAP.success),
    "another key on failure": replace(SWAP, failure=swap(b"l", b"", pb.Compare(), True).failure),
}


@pytest.mark.parametrize("other", OTHERS.values(), ids=list(OTHERS))
def test_other_transactions_are_not_parsed_as_swaps(other: pb.TxnRequest) -> None:
    assert put_batches.parse_swap(encode(other)) is None


def test_the_swap_parser_agrees_with_the_decoder_on_mutated_input() -> None:
    encoded = encode(SWAP)
    accepted = 0
    positions = range(len(encoded))
    changed = [
        b"%b%c%b" % (encoded[:at], to, encoded[at + 1 :]) for at in positions for to in range(256)
    ]
    for data in (*changed, *(encoded[:at] for at in positions)):
        if (parsed := put_batches.parse_swap(data)) and put_batches.parse_simple_put(parsed[0]):
            put = decode(pb.PutRequest, parsed[0])
            accepted = accepted + 1
            assert encode(decode(pb.TxnRequest, data)) == encode(
                swap(put.key, put.value, *parsed[1])
            )
    assert accepted > 500


@pytest.mark.parametrize(("kind", "end"), [(commands.KIND_PUTS, b""), (commands.KIND_SWAPS, b"\0")])
def test_a_batch_with_an_invalid_condition_is_rejected(kind: str, end: bytes) -> None:
    condition = pb.Compare(key=b"k", range_end=end), False
    body = put_batches.encode_puts([("me", b"k", b"*\x011")], 1, {0: condition})
    with pytest.raises(ValueError, match="a condition that is not allowed"):
        V3Applier(MemoryRows()).check(kind, body)
