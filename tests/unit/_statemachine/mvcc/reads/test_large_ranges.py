"""Checks that work on many keys is bounded or sliced, so it cannot block a member."""

import pytest

from tests.harness.in_process.v3_outcomes import finished, steps_of
from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._protobuf.messages import (
    CompactionRequest,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc import store as store_module
from vard_http._statemachine.mvcc.errors import (
    REVISION_GONE,
    TOO_MANY_KEYS,
    TOO_MANY_REQUESTS,
    TOO_MANY_VALUES,
    StatusError,
)
from vard_http._statemachine.mvcc.keys import readers
from vard_http._statemachine.mvcc.keys.sweeping import sweep_rows
from vard_http._statemachine.mvcc.log import old_limits
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.commands import (
    KIND_BOUNDED,
    KIND_V3,
    apply_command,
    encode_command,
    encode_user_command,
)
from vard_http._statemachine.mvcc.reads import ranges
from vard_http._statemachine.mvcc.store import MvccStore

ALL = b"\0"


class UnreadRows(MemoryRows):
    """Fails the test if a value is read."""

    def kv(self, number: int) -> bytes:
        raise AssertionError("a row was read")


def store_of(keys: int, rows: MemoryRows) -> MvccStore:
    store = MvccStore(rows)
    for number in range(keys):
        store.put(PutRequest(key=b"%04d" % number))
    return store


def nested(request: TxnRequest) -> TxnRequest:
    return TxnRequest(success=[RequestOp(request_txn=request)])


ONE = Compare(key=ALL, range_end=ALL, target=CompareTarget.VERSION, version=1)
READ = RequestOp(request_range=RangeRequest(key=ALL, range_end=ALL, limit=1))
DELETE = RequestOp(request_delete_range=DeleteRangeRequest(key=ALL, range_end=ALL))


@pytest.mark.parametrize(
    "request_",
    [
        TxnRequest(compare=[ONE, ONE]),
        nested(TxnRequest(compare=[ONE, ONE])),
        TxnRequest(success=[READ], failure=[DELETE]),
        nested(nested(TxnRequest(compare=[ONE], success=[DELETE]))),
    ],
)
def test_an_old_entry_whose_ranges_have_too_many_keys_changes_nothing(
    request_: TxnRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(old_limits, "MAX_KEYS", 150)
    store = store_of(100, MemoryRows())
    assert apply_command(store, encode_command(request_, 1, "")).status == TOO_MANY_KEYS
    assert store.revisions.count(ALL, ALL) == 100


@pytest.mark.parametrize(
    "target", [CompareTarget.VERSION, CompareTarget.CREATE, CompareTarget.MOD, CompareTarget.LEASE]
)
def test_only_comparisons_of_values_read_rows(target: CompareTarget) -> None:
    store = store_of(3, UnreadRows())
    store.txn(TxnRequest(compare=[Compare(key=ALL, range_end=ALL, target=target, result=3)]))


REQUESTS = [
    RangeRequest(key=ALL, range_end=ALL, **options)
    for options in (
        {},
        {"limit": 25},
        {"limit": 25, "revision": 60},
        {"count_only": True, "revision": 60},
        {"keys_only": True, "revision": 60},
        {"sort_target": SortTarget.VALUE, "sort_order": SortOrder.DESCEND, "limit": 35},
        {"sort_target": SortTarget.VALUE, "sort_order": SortOrder.ASCEND},
        {"sort_target": SortTarget.KEY, "sort_order": SortOrder.DESCEND, "limit": 35},
        {"min_mod_revision": 20, "max_create_revision": 70, "limit": 15},
    )
]


@pytest.mark.parametrize("request_", REQUESTS)
def test_writes_between_the_slices_of_a_range_do_not_change_its_result(
    request_: RangeRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = MvccStore(MemoryRows())
    for number in range(100):
        store.put(PutRequest(key=b"%04d" % number, value=b"%d" % (number * 7 % 10)))
    store.delete_range(DeleteRangeRequest(key=b"0010", range_end=b"0015"))
    expected = finished(store.range(request_))
    monkeypatch.setattr(ranges, "KEYS_PER_SLICE", 10)
    monkeypatch.setattr(ranges, "_COUNTS_PER_SLICE", 10)
    pending = store.range(request_)
    pauses = 0
    for pauses, _ in enumerate(steps_of(pending), 1):
        store.put(PutRequest(key=b"%04d" % (pauses * 9), value=b"new"))
        store.put(PutRequest(key=b"%04d+" % (pauses * 11)))
        store.delete_range(DeleteRangeRequest(key=b"%04d" % (pauses * 9 + 1)))
        store.compact(CompactionRequest(revision=store.revisions.revision))
        sweep_rows(store.revisions, 1000)
    assert pending.message == expected
    assert pauses > 1


def test_a_range_is_complete_despite_a_put_a_compaction_and_a_sliced_delete(monkeypatch):
    monkeypatch.setattr(ranges, "KEYS_PER_SLICE", 10)
    monkeypatch.setattr(store_module, "DELETE_SLICE_KEYS", 5)
    store = store_of(60, MemoryRows())
    pending = store.range(RangeRequest(key=ALL, range_end=ALL))
    steps = steps_of(pending)
    next(steps)
    store.compact(CompactionRequest(revision=store.put(PutRequest(key=b"z")).header.revision))
    for _ in steps:
        store.delete_range(DeleteRangeRequest(key=ALL, range_end=ALL))
    assert len(pending.message.kvs) == pending.message.count == 60


def test_an_evicted_read_fails_with_a_status(monkeypatch):
    monkeypatch.setattr(ranges, "KEYS_PER_SLICE", 10)
    store = store_of(30, MemoryRows())
    steps = steps_of(store.range(RangeRequest(key=ALL, range_end=ALL)))
    next(steps)
    store.revisions.readers.close_before(100)
    with pytest.raises(StatusError) as raised:
        next(steps)
    assert raised.value.status == REVISION_GONE


def test_a_large_read_is_rejected_while_other_reads_hold_the_memory(monkeypatch):
    monkeypatch.setattr(readers, "GUARANTEED_MEMORY_BYTES", 1000)
    monkeypatch.setattr(readers, "MAX_MEMORY_BYTES", 10_000)
    store = MvccStore(MemoryRows())
    for number in range(10):
        store.put(PutRequest(key=b"%d" % number, value=bytes(5000)))
    by_value = RangeRequest(key=ALL, range_end=ALL, sort_target=SortTarget.VALUE)
    first = store.range(by_value)
    first.open()
    list(first.select())
    with pytest.raises(StatusError) as raised:
        finished(store.range(by_value))
    assert raised.value.status == TOO_MANY_REQUESTS
    assert finished(store.range(RangeRequest(key=ALL, range_end=ALL))).count == 10
    first.close()
    assert finished(store.range(by_value)).count == 10


ALL_KEYS = RequestOp(request_range=RangeRequest(key=ALL, range_end=ALL))
WITH_PREVIOUS = DeleteRangeRequest(key=ALL, range_end=ALL, prev_kv=True)


@pytest.mark.parametrize(
    "request_",
    [
        nested(TxnRequest(success=[ALL_KEYS] * 100)),
        TxnRequest(success=[RequestOp(request_delete_range=WITH_PREVIOUS)]),
        WITH_PREVIOUS,
        PutRequest(key=b"0001", prev_kv=True),
    ],
)
def test_applying_an_entry_reads_no_value_for_its_response(request_):
    applier = V3Applier(UnreadRows())
    for number in range(80):
        applier.store.put(PutRequest(key=b"%04d" % number))
    assert applier.apply(1, KIND_V3, encode_command(request_, 1, "")).message.header.revision >= 81


def test_each_range_of_a_transaction_sees_the_operations_before_it_only():
    store = store_of(3, MemoryRows())
    put = RequestOp(request_put=PutRequest(key=b"new"))
    delete = RequestOp(request_delete_range=DeleteRangeRequest(key=b"0", range_end=b"1"))
    pending = store.txn(TxnRequest(success=[ALL_KEYS, put, ALL_KEYS, delete, ALL_KEYS]))
    store.put(PutRequest(key=b"later"))
    responses = [response.response_range for response in finished(pending).responses[::2]]
    assert [(response.count, len(response.kvs)) for response in responses] == [
        (3, 3),
        (4, 4),
        (1, 1),
    ]


BY_VALUE = Compare(key=ALL, range_end=ALL, target=CompareTarget.VALUE, result=CompareResult.GREATER)
COPIES = [RequestOp(request_put=PutRequest(key=b"%d" % n, ignore_value=True)) for n in range(4)]


@pytest.mark.parametrize(
    "request_", [nested(TxnRequest(compare=[BY_VALUE])), nested(TxnRequest(success=COPIES))]
)
def test_the_values_that_a_transaction_compares_or_copies_are_bounded(request_, monkeypatch):
    monkeypatch.setattr(old_limits, "MAX_VALUE_BYTES", 3500)
    rejecting = V3Applier(UnreadRows())
    replaying = V3Applier(MemoryRows())
    for applier in (rejecting, replaying):
        for number in range(4):
            applier.store.put(PutRequest(key=b"%d" % number, value=bytes(1000)))
    command = encode_command(request_, 1, "")
    assert (
        rejecting.apply(1, KIND_BOUNDED, encode_user_command("", command)).status == TOO_MANY_VALUES
    )
    assert replaying.apply(1, KIND_V3, command).succeeded, "the entries of 0.5 keep their meaning"


def test_a_delete_of_large_keys_is_sliced_by_bytes(monkeypatch):
    monkeypatch.setattr(store_module, "DELETE_SLICE_BYTES", 2500)
    store = MvccStore(MemoryRows())
    for number in range(6):
        store.put(PutRequest(key=b"%d" % number * 1000))
    outcomes = [store.delete_range(DeleteRangeRequest(key=ALL, range_end=ALL)) for _ in range(3)]
    assert outcomes[:2] == [None, None]
    assert outcomes[2].deleted == 6


@pytest.mark.parametrize("by_lease", [False, True])
def test_a_sliced_delete_is_invisible_until_its_last_slice(
    by_lease: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_module, "DELETE_SLICE_KEYS", 10)
    monkeypatch.setattr(ranges, "KEYS_PER_SLICE", 7)
    applier = V3Applier(MemoryRows())
    store = applier.store
    store.grant(LeaseGrantRequest(ID=1, TTL=60))
    for number in range(35):
        store.put(PutRequest(key=b"%04d" % number, lease=1))
    store.applied = 1
    before = "".join(applier.digest())
    revision = store.revisions.revision
    request: Message = DeleteRangeRequest(key=ALL, range_end=ALL, prev_kv=True)
    if by_lease:
        request = LeaseRevokeRequest(ID=1)
    command = encode_command(request, 1, "")

    slices = 0
    while (outcome := applier.apply(2, KIND_V3, command)) is None:
        slices += 1
        assert "".join(applier.digest()) == before
        seen = finished(store.range(RangeRequest(key=ALL, range_end=ALL, limit=30)))
        assert (seen.header.revision, seen.count, len(seen.kvs)) == (revision, 35, 30)
        read = finished(store.read_only_txn(TxnRequest([ONE], [READ])))
        assert read.responses[0].response_range.count == 35
    assert slices == 3
    assert store.revisions.revision == revision + 1
    assert finished(store.range(RangeRequest(key=ALL, range_end=ALL))).count == 0
    if not by_lease:
        response = finished(outcome)
        assert response.deleted == len(set(response.prev_kvs)) == 35


def test_a_txn_that_is_evicted_before_its_first_slice_compares_nothing():
    store = MvccStore(MemoryRows())
    store.put(PutRequest(key=b"a"))
    exists = Compare(key=b"a", target=CompareTarget.VERSION, result=CompareResult.GREATER)
    pending = store.read_only_txn(TxnRequest([exists]))
    pending.open()
    store.put(PutRequest(key=b"a"))
    store.compact(CompactionRequest(revision=3))
    store.revisions.readers.close_before(3)
    with pytest.raises(StatusError):
        list(pending.select())
