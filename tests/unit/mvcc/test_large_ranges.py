"""Ranges of many keys: others have to wait for them, so they are bounded or go in slices."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.unit.mvcc.rows import MemoryRows
from vard_http.etcdpb.messages import (
    CompactionRequest,
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    SortOrder,
    SortTarget,
    TxnRequest,
)
from vard_http.etcdpb.protobuf import Message
from vard_http.mvcc import ranges
from vard_http.mvcc import store as store_module
from vard_http.mvcc.commands import KIND, encode_command
from vard_http.mvcc.errors import COMPACTED, TOO_MANY_KEYS, StatusError
from vard_http.mvcc.part import V3
from vard_http.mvcc.ranges import Pause
from vard_http.mvcc.store import MvccStore

ALL = b"\0"


class UnreadRows(MemoryRows):
    def kv(self, number: int) -> bytes:
        raise AssertionError("a row was read")


def store_of(keys: int, rows: MemoryRows) -> MvccStore:
    store = MvccStore(rows)
    for number in range(keys):
        store.put(PutRequest(key=b"%04d" % number))
    return store


def within(request: TxnRequest) -> TxnRequest:
    return TxnRequest(success=[RequestOp(request_txn=request)])


ONE = Compare(key=ALL, range_end=ALL, target=CompareTarget.VERSION, version=1)
READ = RequestOp(request_range=RangeRequest(key=ALL, range_end=ALL, limit=1))
DELETE = RequestOp(request_delete_range=DeleteRangeRequest(key=ALL, range_end=ALL))


@pytest.mark.parametrize(
    "request_",
    [
        TxnRequest(compare=[ONE, ONE]),
        within(TxnRequest(compare=[ONE, ONE])),
        TxnRequest(success=[READ], failure=[DELETE]),
        within(within(TxnRequest(compare=[ONE], success=[DELETE]))),
    ],
)
def test_a_transaction_whose_ranges_have_too_many_keys_changes_nothing(
    request_: TxnRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_module, "MAX_KEYS", 150)
    store = store_of(100, MemoryRows())
    with pytest.raises(StatusError) as refused:
        store.txn(request_)
    assert refused.value.status == TOO_MANY_KEYS
    assert store.revisions.count(ALL, ALL) == 100


@pytest.mark.parametrize(
    "target", [CompareTarget.VERSION, CompareTarget.CREATE, CompareTarget.MOD, CompareTarget.LEASE]
)
def test_only_comparisons_of_values_read_rows(target: CompareTarget) -> None:
    store = store_of(3, UnreadRows())
    store.txn(TxnRequest(compare=[Compare(key=ALL, range_end=ALL, target=target, result=3)]))


REQUESTS = [
    RangeRequest(key=ALL, range_end=ALL, **more)
    for more in (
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
def test_a_range_read_in_slices_is_that_of_its_beginning(
    request_: RangeRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = MvccStore(MemoryRows())
    for number in range(100):
        store.put(PutRequest(key=b"%04d" % number, value=b"%d" % (number * 7 % 10)))
    store.delete_range(DeleteRangeRequest(key=b"0010", range_end=b"0015"))
    whole = store.range(request_)
    monkeypatch.setattr(ranges, "SLICE", 10)
    pauses = 0
    for step in store.range_in_slices(request_):
        if step is Pause.SLICE:
            pauses += 1
            store.put(PutRequest(key=b"%04d" % (pauses * 9), value=b"new"))
            store.put(PutRequest(key=b"%04d+" % (pauses * 11)))
            store.delete_range(DeleteRangeRequest(key=b"%04d" % (pauses * 9 + 1)))
    assert step == whole
    assert pauses > 1


def test_a_range_of_the_newest_begins_anew_if_its_revision_is_compacted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(ranges, "SLICE", 10)
    store = store_of(30, MemoryRows())
    newest = store.range_in_slices(RangeRequest(key=ALL, range_end=ALL))
    old = store.range_in_slices(RangeRequest(key=ALL, range_end=ALL, revision=31))
    assert [next(newest), next(old)] == [Pause.SLICE] * 2
    revision = store.put(PutRequest(key=b"z")).header.revision  # type: ignore[union-attr]
    store.compact(CompactionRequest(revision=revision))
    *_, answer = newest
    assert isinstance(answer, RangeResponse)
    assert answer.count == 31
    with pytest.raises(StatusError) as refused:
        next(old)
    assert refused.value.status == COMPACTED


def one_answer(steps: Iterator[RangeResponse | Pause]) -> RangeResponse:
    """What a read gives that does not have to wait."""
    (answer,) = (step for step in steps if step is not Pause.SLICE)
    assert isinstance(answer, RangeResponse)
    return answer


@pytest.mark.parametrize("by_lease", [False, True])
def test_a_large_deletion_goes_in_slices_which_nobody_sees(
    by_lease: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_module, "DELETED_AT_ONCE", 10)
    monkeypatch.setattr(ranges, "SLICE", 7)
    part = V3(MemoryRows())
    store = part.store
    store.grant(LeaseGrantRequest(ID=1, TTL=60))
    for number in range(35):
        store.put(PutRequest(key=b"%04d" % number, lease=1))
    store.applied = 1
    begun = store.range_in_slices(RangeRequest(key=ALL, range_end=ALL))
    assert next(begun) is Pause.SLICE
    before, revision = "".join(part.digest()), store.revisions.revision
    request: Message = DeleteRangeRequest(key=ALL, range_end=ALL, prev_kv=True)
    if by_lease:
        request = LeaseRevokeRequest(ID=1)
    command = encode_command(request, 1, "")

    slices = 0
    while (outcome := part.apply(2, KIND, command)) is None:
        slices += 1
        assert "".join(part.digest()) == before
        waits = store.range_in_slices(RangeRequest(key=ALL, range_end=ALL))
        assert next(waits) is Pause.BUSY
        assert next(store.txn_when_free(TxnRequest(success=[READ]))) is Pause.BUSY
    assert slices == 3
    assert one_answer(begun).count == 35
    assert store.revisions.revision == revision + 1
    assert one_answer(waits).count == 0
    if isinstance(outcome, DeleteRangeResponse):
        assert outcome.deleted == len(set(outcome.prev_kvs)) == 35
