"""Checks that the writes of a batch behave as if each had its own log entry."""

import random

import msgspec
import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.in_process.v3_store import (
    batch_of,
    swap,
)
from tests.harness.tiers import first_in_smoke
from tests.unit._statemachine.mvcc.random_requests import (
    KEYS,
    WatchedMember,
    random_compare,
    random_request,
    visible,
)
from vard_http._protobuf import administration
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.log import batches
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH, TOO_COSTLY, WORK_BUDGET_KEYS
from vard_http._statemachine.mvcc.log.old_batches import KIND_PUTS, KIND_SWAPS

PUT = pb.PutRequest(b"k", b"v")


@pytest.mark.parametrize("seed", first_in_smoke(range(20)))
def test_a_batch_has_the_responses_rows_and_events_of_separate_entries(seed):
    rng = random.Random(seed)
    batched, unbatched = WatchedMember(), WatchedMember()
    for _ in range(5):
        requests = [random_request(rng) for _ in range(rng.randint(1, 20))]
        expected = [visible(unbatched.apply(request)) for request in requests]
        assert batched.apply_batch(batch_of(*requests)) == expected
    assert batched.state() == unbatched.state()


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
@pytest.mark.parametrize("kind", [KIND_PUTS, KIND_SWAPS])
def test_a_batch_of_an_earlier_version_has_the_effect_of_separate_entries(kind, seed):
    rng = random.Random(seed)
    batched, unbatched = WatchedMember(), WatchedMember()
    for member in (batched, unbatched):
        member.apply(pb.LeaseGrantRequest(60, 7))
        member.apply(pb.PutRequest(b"a", b"leased", lease=7))
    puts, conditions = [], {}
    for index in range(30):
        key, value = rng.choice(KEYS), b"v" * rng.choice((1, 127, 128, 16_383))
        puts.append(("me", key, encode(pb.KeyValue(value=value))))
        if kind == KIND_SWAPS and rng.random() < 0.8:
            conditions[index] = random_compare(rng), rng.random() < 0.5
            unbatched.apply(swap(key, value, *conditions[index]))
        else:
            unbatched.apply(pb.PutRequest(key, value))
    body = msgspec.msgpack.encode((1, puts, conditions) if conditions else (1, puts))
    batched.apply_batch(body, kind)
    assert batched.state() == unbatched.state()


def test_the_format_of_a_batch_is_fixed():
    txn = swap(b"k", b"v", pb.Compare(target=2, key=b"k", mod_revision=0), reads=False)
    assert msgspec.msgpack.decode(batch_of(PUT, txn, pb.LeaseRevokeRequest(7), user="u")) == [
        1,
        [
            [1, "me", b"u", {"key": b"k", "value": b"v"}],
            [3, "me", b"u", {
                "compare": [{"target": 2, "key": b"k", "mod_revision": 0}],
                "success": [{"request_put": {"key": b"k", "value": b"v"}}],
                "failure": [],
            }],
            [6, "me", b"u", {"ID": 7}],
        ],
    ]  # fmt: skip


def test_each_write_is_authorized_when_it_is_applied():
    member = WatchedMember()
    for request in (
        administration.AuthUserAddRequest(name="root"),
        administration.AuthUserAddRequest(name="guest"),
        administration.AuthUserGrantRoleRequest(user="root", role="root"),
        administration.AuthEnableRequest(),
    ):
        member.apply(request, "")
    writes = [batches.encode_write(PUT, "me", user) for user in ("guest", "root", "")]
    denied, allowed, anonymous = member.apply_batch(batches.encode_batch(writes, 1))
    assert (denied, allowed.header.revision, anonymous) == (errors.DENIED, 2, errors.USER_EMPTY)
    assert [row.by for row in rows_since(member.applier.store.revisions, 0)] == ["root@me"]


def test_an_alarm_rejects_only_the_writes_that_it_forbids():
    member = WatchedMember()
    member.apply(PUT)
    member.apply(pb.AlarmRequest(action=pb.AlarmAction.ACTIVATE, alarm=pb.AlarmType.NOSPACE), "")
    put, deletion = member.apply_batch(batch_of(PUT, pb.DeleteRangeRequest(b"k")))
    assert (put, deletion.deleted) == (errors.NO_SPACE, 1)


@pytest.fixture(scope="module")
def large_store():
    """Returns a member with a lease of many keys under "many/", and a large value in "large"."""
    member = WatchedMember()
    member.apply(pb.LeaseGrantRequest(60, 7))
    puts = [pb.PutRequest(b"many/%d" % number, lease=7) for number in range(WORK_BUDGET_KEYS + 1)]
    member.apply(pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts]))
    member.apply(pb.PutRequest(b"large", bytes(WORK_BUDGET_KEYS << 10)))
    return member


DELETE_MANY = pb.DeleteRangeRequest(b"many/", b"many0")
TXN_DELETING_MANY = pb.TxnRequest(failure=[pb.RequestOp(request_delete_range=DELETE_MANY)])


@pytest.mark.parametrize(
    "costly",
    [
        DELETE_MANY,
        TXN_DELETING_MANY,
        pb.TxnRequest(success=[pb.RequestOp(request_txn=TXN_DELETING_MANY)]),
        pb.TxnRequest([pb.Compare(key=b"many/", range_end=b"many0")]),
        pb.TxnRequest([pb.Compare(key=b"large", target=pb.CompareTarget.VALUE)]),
        pb.PutRequest(b"large", ignore_value=True),
        pb.LeaseRevokeRequest(7),
    ],
)
def test_a_costly_write_is_skipped_and_the_others_are_applied(large_store, costly):
    revision = large_store.applier.store.revisions.revision
    before, skipped, after = large_store.apply_batch(batch_of(PUT, costly, PUT))
    assert skipped is TOO_COSTLY
    assert (before.header.revision, after.header.revision) == (revision + 1, revision + 2)


def test_the_writes_of_a_batch_share_one_budget(large_store):
    # This range has 1,111 keys.
    compare = pb.TxnRequest([pb.Compare(key=b"many/1", range_end=b"many/2")])
    outcomes = large_store.apply_batch(batch_of(*[compare] * 6))
    assert [outcome is TOO_COSTLY for outcome in outcomes] == [False] * 4 + [True] * 2


# The numbers in the next four tests are part of the log format, so they are literals. Each test
# has the largest write that fits the budget, and the smallest that does not.


def is_applied(request, puts):
    member = WatchedMember()
    store = member.applier.store
    store.grant(pb.LeaseGrantRequest(60, 7))
    for put in puts:
        store.put(put)
    store.changes = ()
    return member.apply_batch(batch_of(request)) != [TOO_COSTLY]


def leased_keys(count):
    return [pb.PutRequest(number.to_bytes(2), lease=7) for number in range(count)]


@pytest.mark.parametrize(("keys", "applied"), [(4991, True), (4992, False)])
def test_the_budget_is_5000_keys(keys, applied):
    # The bytes of these keys cost as much as 9 more keys.
    assert is_applied(pb.LeaseRevokeRequest(7), leased_keys(keys)) == applied


@pytest.mark.parametrize(("keys", "applied"), [(4975, True), (4976, False)])
def test_a_deleted_range_costs_16_keys_more(keys, applied):
    assert is_applied(pb.DeleteRangeRequest(b"\0", b"\0"), leased_keys(keys)) == applied


@pytest.mark.parametrize(("ranges", "applied"), [(312, True), (313, False)])
def test_a_range_that_is_read_costs_16_keys(ranges, applied):
    read = pb.RequestOp(request_range=pb.RangeRequest(b"a", b"b"))
    assert is_applied(pb.TxnRequest(success=[read] * ranges), []) == applied


@pytest.mark.parametrize(("size", "applied"), [(5_119_985, True), (5_119_986, False)])
def test_1024_copied_bytes_cost_one_key(size, applied):
    # The KeyValue has 14 bytes more than its value.
    copy = pb.PutRequest(b"k", ignore_value=True)
    assert is_applied(copy, [pb.PutRequest(b"k", bytes(size))]) == applied


def nested(depth):
    txn = pb.TxnRequest()
    for _ in range(depth):
        txn = pb.TxnRequest(success=[pb.RequestOp(request_txn=txn)])
    return txn


MALFORMED = {
    "no writes": batch_of(),
    "too many writes": batch_of(*[PUT] * (batches.MAX_WRITES + 1)),
    "an empty key": batch_of(PUT, pb.PutRequest()),
    "a lease ID beyond 64 bits": batch_of(pb.LeaseGrantRequest(60, 1 << 63)),
    "two members of a oneof": batch_of(
        pb.TxnRequest(success=[pb.RequestOp(request_put=PUT, request_txn=nested(0))])
    ),
    "deep nesting": batch_of(nested(150)),
    "a negative time": batches.encode_batch([batches.encode_write(PUT, "me", "")], -1),
    "a truncated body": batch_of(PUT)[:-1],
}


@pytest.mark.parametrize("body", MALFORMED.values(), ids=list(MALFORMED))
def test_a_malformed_batch_is_rejected_before_it_enters_the_log(body):
    with pytest.raises((ValueError, msgspec.MsgspecError)):
        V3Applier(MemoryRows()).check(KIND_BATCH, body)


def test_the_deepest_txn_that_a_client_can_send_is_applied():
    (response,) = WatchedMember().apply_batch(batch_of(nested(149)))
    assert response.succeeded
